//! Subscriptions by regular expression (KIP-848), in RE2's syntax. A pattern must match a whole name, and matches only topics that
//! its subscriber may describe. Results are cached until the cluster's state changes.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak},
    time::Duration,
};

use klamm_cluster::Cluster;
use klamm_group::{Pattern, TopicNames};
use parking_lot::Mutex;
use regex::bytes::{Regex, RegexBuilder};

use crate::{
    auth::authorizer::{Operation, Resource},
    request::context::Incoming,
};

/// The most memory of a compiled expression. The time to match a name is at most in proportion to it.
const COMPILED_BYTES_MAX: usize = 256 << 10;
/// How many results are cached.
const CACHED_MAX: usize = 1024;
/// An authorizer of an embedding program may change its mind without a change of the cluster's state.
const CACHED_FOR: Duration = Duration::from_secs(600);

struct Cached {
    names: TopicNames,
    cluster: Weak<Cluster>,
    at: Duration,
}

/// The topics that patterns matched lately.
#[derive(Default)]
pub(crate) struct Patterns(Mutex<HashMap<(Arc<str>, Arc<str>), Cached>>);

impl Patterns {
    /// The topics that a pattern of the request's principal matches.
    pub(crate) async fn matches(
        &self,
        incoming: &Incoming,
        pattern: &Pattern,
    ) -> Result<TopicNames, regex::Error> {
        let (cluster, now) = (incoming.broker.parts.image.load(), incoming.broker.env.clock.monotonic());
        let key = (Arc::clone(&pattern.regex), Arc::clone(&pattern.principal));
        let is_fresh = |cached: &&Cached| {
            cached.cluster.as_ptr() == Arc::as_ptr(&cluster) && now < cached.at + CACHED_FOR
        };
        let cached = self.0.lock().get(&key).filter(is_fresh).map(|cached| Arc::clone(&cached.names));
        if let Some(names) = cached {
            return Ok(names);
        }
        let regex = compile(&pattern.regex)?;
        let all: Vec<_> = cluster.topics().map(|topic| topic.name.clone()).collect();
        let mut names = BTreeSet::new();
        for name in all {
            let name = name.as_str();
            if regex.is_match(name.as_bytes()) && incoming.may(Operation::Describe, Resource::Topic(name)) {
                names.insert(name.into());
            }
            tokio::task::coop::consume_budget().await;
        }
        let names = Arc::new(names);
        let mut cache = self.0.lock();
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        cache.insert(key, Cached { names: Arc::clone(&names), cluster: Arc::downgrade(&cluster), at: now });
        Ok(names)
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
