//! Subscriptions by regular expression (KIP-848), in RE2's syntax. A pattern must match a whole name, and matches only topics that
//! its subscriber may describe. The names are cached until the cluster's state changes; the rights are checked each time.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak},
};

use klamm_cluster::Cluster;
use klamm_env::{Clock, offload};
use klamm_group::{Pattern, TopicNames};
use parking_lot::Mutex;
use regex::bytes::{Regex, RegexBuilder};

use crate::{
    auth::authorizer::{Operation, Resource},
    offsets_topic,
    request::{context::Incoming, matching},
};

/// The most memory of a compiled expression. The time to match a name is at most in proportion to it.
const COMPILED_BYTES_MAX: usize = 256 << 10;
/// How many expressions have their names cached.
const CACHED_MAX: usize = 1024;

/// The names that expressions match in one state of the cluster.
#[derive(Default)]
struct Cache {
    cluster: Weak<Cluster>,
    names: HashMap<Arc<str>, TopicNames>,
}

/// Resolves regular expressions.
#[derive(Default)]
pub(crate) struct Patterns(Mutex<Cache>);

impl Patterns {
    /// The pattern of the request's client, and the topics that it matches.
    pub(crate) async fn resolve(
        &self,
        incoming: &Incoming,
        regex: &Arc<str>,
    ) -> Result<(Pattern, TopicNames), regex::Error> {
        let all =
            self.matching(&*incoming.broker.env.clock, incoming.broker.local_shards.image.load(), regex).await?;
        let may = |name: &&Arc<str>| incoming.may(Operation::Describe, Resource::Topic(name));
        let regex = Arc::clone(regex);
        if all.iter().all(|name| may(&name)) {
            return Ok((Pattern { regex, subscriber: "".into() }, all));
        }
        // ACLs may depend on the groups and the host, too.
        let subscriber =
            format!("{}@{}", incoming.principal.to_text(), incoming.peer.ip().to_canonical()).into();
        Ok((Pattern { regex, subscriber }, Arc::new(all.iter().filter(may).cloned().collect())))
    }

    async fn matching(
        &self,
        clock: &dyn Clock,
        cluster: Arc<Cluster>,
        regex: &Arc<str>,
    ) -> Result<TopicNames, regex::Error> {
        if let Some(names) = self.cached(&cluster, |names| names.get(regex).cloned()) {
            return Ok(names);
        }
        let compiled = offload(|| compile(regex)).await?;
        let derived = offsets_topic::derived(&cluster);
        let all: Vec<_> = cluster.topics().chain(&derived).map(|topic| topic.name.clone()).collect();
        let names = matching::select(clock, all, |name| compiled.is_match(name.as_str().as_bytes())).await;
        let names: Arc<BTreeSet<_>> = Arc::new(names.iter().map(|name| name.as_str().into()).collect());
        self.cached(&cluster, |cached| {
            if cached.len() < CACHED_MAX {
                cached.insert(Arc::clone(regex), Arc::clone(&names));
            }
        });
        Ok(names)
    }

    /// Uses the cache of a state of the cluster, and drops that of any other.
    fn cached<T>(
        &self,
        cluster: &Arc<Cluster>,
        with: impl FnOnce(&mut HashMap<Arc<str>, TopicNames>) -> T,
    ) -> T {
        let mut cache = self.0.lock();
        if cache.cluster.as_ptr() != Arc::as_ptr(cluster) {
            *cache = Cache { cluster: Arc::downgrade(cluster), names: HashMap::new() };
        }
        with(&mut cache.names)
    }
}

/// Names of topics are ASCII, and so are RE2's classes such as `\w`.
fn compile(regex: &str) -> Result<Regex, regex::Error> {
    let build = |regex: &str| RegexBuilder::new(regex).unicode(false).size_limit(COMPILED_BYTES_MAX).build();
    let regex = unquote(regex);
    // Checked alone, because `a)(b` would be valid between parentheses.
    build(&regex)?;
    build(&format!("^(?:{regex})$"))
}

/// Replaces `\Q…\E`, which Java's `Pattern.quote` writes, by escapes.
fn unquote(mut regex: &str) -> String {
    let mut plain = String::with_capacity(regex.len());
    while let Some((before, escaped)) = regex.split_once('\\') {
        plain.push_str(before);
        if let Some(quoted) = escaped.strip_prefix('Q') {
            let (literal, rest) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            plain.push_str(&regex::escape(literal));
            regex = rest;
        } else {
            let mut rest = escaped.chars();
            plain.push('\\');
            plain.extend(rest.next());
            regex = rest.as_str();
        }
    }
    plain + regex
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        let matched = |regex: &str| {
            let regex = compile(regex).unwrap();
            let names = ["orders", "orders.eu", "orders-eu", "old-orders"].into_iter();
            names.filter(|name| regex.is_match(name.as_bytes())).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(matched("^orders"), "orders");
        assert_eq!(matched("orders|old"), "orders");
        assert_eq!(matched(r"(^orders\.\w+)|(^old.*)"), "orders.eu old-orders");
        assert_eq!(matched(r"\Qorders.\E.*"), "orders.eu");
        assert_eq!(matched(r"orders\\Q|(?i)ORDERS"), "orders");
    }

    #[test]
    fn invalid_and_huge_patterns_are_refused() {
        for regex in ["[", "a)(b", "(?=a)", r"(a)\1", "a\\", "((a{100}){100}){100}"] {
            assert!(compile(regex).is_err(), "{regex}");
        }
    }
}
