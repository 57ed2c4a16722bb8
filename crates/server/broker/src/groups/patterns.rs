//! Subscriptions by regular expression (KIP-848), in RE2's syntax. A pattern must match a whole topic name, and matches only topics that
//! its subscriber may describe. The matching names are cached until the cluster's metadata changes; permissions are checked on each
//! request.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak},
};

use klamm_cluster::Cluster;
use klamm_env::{Clock, offload};
use klamm_group::{Pattern, TopicNames};
use parking_lot::Mutex;
use regex::bytes::Regex;

use crate::{
    CoordinatorService,
    auth::authorizer::{Operation, Resource},
    offsets_topic,
    request::{context::Routed, matching},
};

/// The memory limit of a compiled expression. It also bounds the time to match a name, which is at most proportional to that size.
const COMPILED_REGEX_BYTES_MAX: usize = 256 << 10;
/// The maximum number of expressions whose matching topic names are cached.
const CACHED_PATTERNS_MAX: usize = 1024;

/// The topic names that each expression matches in one image of the cluster's metadata.
#[derive(Default)]
struct TopicMatchCache {
    cluster: Weak<Cluster>,
    names: HashMap<Arc<str>, TopicNames>,
}

/// Resolves regular expressions to topic names, with a cache.
#[derive(Default)]
pub(crate) struct PatternResolver(Mutex<TopicMatchCache>);

impl PatternResolver {
    /// Returns the subscription pattern for the request's client, and the matching topics that this client may describe.
    pub(crate) async fn resolve(
        &self,
        incoming: &Routed<'_, CoordinatorService>,
        regex: &Arc<str>,
    ) -> Result<(Pattern, TopicNames), regex::Error> {
        let all = self
            .matching_topics(&*incoming.service.env.clock, incoming.service.local_shards.image.load(), regex)
            .await?;
        let may_describe = |name: &&Arc<str>| incoming.may(Operation::Describe, Resource::Topic(name));
        let regex = Arc::clone(regex);
        if all.iter().all(|name| may_describe(&name)) {
            return Ok((Pattern { regex, subscriber: "".into() }, all));
        }
        // ACLs may also depend on the principal's groups and on the client's host, so the subscriber's identity includes them.
        let subscriber =
            format!("{}@{}", incoming.principal.to_text(), incoming.peer.ip().to_canonical()).into();
        Ok((Pattern { regex, subscriber }, Arc::new(all.iter().filter(may_describe).cloned().collect())))
    }

    async fn matching_topics(
        &self,
        clock: &dyn Clock,
        cluster: Arc<Cluster>,
        regex: &Arc<str>,
    ) -> Result<TopicNames, regex::Error> {
        if let Some(names) = self.with_cache(&cluster, |names| names.get(regex).cloned()) {
            return Ok(names);
        }
        let compiled = offload(|| compile(regex)).await?;
        let derived = offsets_topic::derived(&cluster);
        let all: Vec<_> = cluster.topics().chain(&derived).map(|topic| topic.name.clone()).collect();
        let names =
            matching::filter_offloaded(clock, all, |name| compiled.is_match(name.as_str().as_bytes())).await;
        let names: Arc<BTreeSet<_>> = Arc::new(names.iter().map(|name| name.as_str().into()).collect());
        self.with_cache(&cluster, |cached| {
            if cached.len() < CACHED_PATTERNS_MAX {
                cached.insert(Arc::clone(regex), Arc::clone(&names));
            }
        });
        Ok(names)
    }

    /// Calls `action` with the cache for this image of the cluster. A cache for any other image is cleared first.
    fn with_cache<T>(
        &self,
        cluster: &Arc<Cluster>,
        action: impl FnOnce(&mut HashMap<Arc<str>, TopicNames>) -> T,
    ) -> T {
        let mut cache = self.0.lock();
        if cache.cluster.as_ptr() != Arc::as_ptr(cluster) {
            *cache = TopicMatchCache { cluster: Arc::downgrade(cluster), names: HashMap::new() };
        }
        action(&mut cache.names)
    }
}

fn compile(regex: &str) -> Result<Regex, regex::Error> {
    matching::compile_re2(regex, matching::Alphabet::Ascii, COMPILED_REGEX_BYTES_MAX)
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
        assert_eq!(matched(r"orders[\w-.]{1,249}"), "orders.eu orders-eu");
        assert_eq!(matched(r"\pL+|ä|{env}\.orders|\<old-orders"), "orders");
        assert_eq!(matched(r"(?x) old - orders"), "old-orders");
    }

    #[test]
    fn invalid_and_huge_patterns_are_refused() {
        for regex in ["[", "a)(b", "(?=a)", r"(a)\1", "a\\", "((a{100}){100}){100}"] {
            assert!(compile(regex).is_err(), "{regex}");
        }
    }
}
