//! The requirements on a server: it must have a supported version, must not be a replica, and must not lose acknowledged writes.

use std::collections::HashMap;

const SERVER_VERSION_MIN: u32 = 7;

/// The settings that determine whether acknowledged writes are durable, each with its required value. `no-appendfsync-on-rewrite` would
/// suspend syncs while the append-only file is rewritten, and policies other than `noeviction` drop keys.
pub(crate) const DURABILITY_SETTINGS: [(&str, &str); 4] = [
    ("appendonly", "yes"),
    ("appendfsync", "always"),
    ("no-appendfsync-on-rewrite", "no"),
    ("maxmemory-policy", "noeviction"),
];

/// A replica reports to its master each second. One that has been silent for longer than this is not waited for.
const REPLICA_LAG_S_MAX: u32 = 2;

pub(crate) fn is_replica(info: &str) -> bool {
    !info.lines().any(|line| line == "role:master")
}

/// Returns the number of replicas that keep up, from lines such as `slave0:ip=10.0.0.5,port=6379,state=online,offset=14,lag=0`.
pub(crate) fn live_replicas(info: &str) -> u16 {
    let lag = |line: &str| line.split(',').find_map(|field| field.strip_prefix("lag=")?.parse::<u32>().ok());
    let online = info.lines().filter(|line| line.starts_with("slave") && line.contains("state=online"));
    online.filter(|line| lag(line).is_some_and(|lag| lag <= REPLICA_LAG_S_MAX)).count() as u16
}

/// Returns the reason why a server can't be used, or None. `info` is its response to INFO and CLUSTER INFO, and `config` its response to
/// CONFIG GET, which some servers refuse.
pub(crate) fn rejection_reason(
    info: &str,
    config: Option<&HashMap<String, String>>,
    relaxed: bool,
) -> Option<String> {
    let info_field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let version = info_field("redis_version").unwrap_or("unknown");
    if version
        .split('.')
        .next()
        .and_then(|major| major.parse().ok())
        .is_none_or(|major: u32| major < SERVER_VERSION_MIN)
    {
        return Some(format!(
            "its version is {version}; Klamm needs Redis {SERVER_VERSION_MIN} or later, or Valkey"
        ));
    }
    if is_replica(info) {
        let master = info_field("master_host").unwrap_or("another server");
        return Some(format!(
            "it is a replica, which takes no writes of its own; name its master, {master}, in the URL"
        ));
    }
    // The size is 0 at first, until a new cluster has formed.
    if let Some(nodes) = info_field("cluster_size").filter(|nodes| !["0", "1"].contains(nodes)) {
        return Some(format!(
            "it is one of {nodes} servers of a cluster, which have some of the keys each; name a server that has all, or a \
             proxy that finds them"
        ));
    }
    let configured = config.and_then(|config| config.get("maxmemory-policy")).map(String::as_str);
    // `volatile-` policies evict only keys that expire. Those are unfinished blobs, whose loss a put detects.
    if let Some(policy) =
        info_field("maxmemory_policy").or(configured).filter(|policy| policy.starts_with("allkeys"))
    {
        return Some(format!(
            "its policy {policy} evicts whole journals when memory is short; run CONFIG SET maxmemory-policy noeviction and \
             CONFIG REWRITE, or set that at your provider"
        ));
    }
    if relaxed {
        return None;
    }
    let Some(config) = config else {
        return Some(
            "it does not report its settings, so it may lose acknowledged records; allow the user \
             CONFIG GET, or add relaxed=true to the URL if that may happen, or if you know that the \
             server keeps them"
                .to_owned(),
        );
    };
    let unsafe_settings = DURABILITY_SETTINGS
        .iter()
        .filter(|(name, value)| config.get(*name).is_none_or(|found| found != value));
    let remedy: Vec<_> = unsafe_settings.map(|(name, value)| format!("CONFIG SET {name} {value}")).collect();
    (!remedy.is_empty()).then(|| {
        let remedy = remedy.join(", ");
        format!(
            "it may lose acknowledged records; run {remedy} and CONFIG REWRITE, or add relaxed=true to the URL if \
             that may happen"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const INFO: &str = "# Server\r\nredis_version:7.0.15\r\n# Replication\r\nrole:master\r\n";

    fn config(changed: &[(&str, &str)]) -> HashMap<String, String> {
        DURABILITY_SETTINGS
            .iter()
            .chain(changed)
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn each_way_to_lose_records_is_refused() {
        assert_eq!(rejection_reason(INFO, Some(&config(&[])), false), None);
        for (name, value, expected) in [
            ("appendonly", "no", "SET appendonly yes and"),
            ("appendfsync", "everysec", "SET appendfsync always and"),
            ("no-appendfsync-on-rewrite", "yes", "SET no-appendfsync-on-rewrite no and"),
            ("maxmemory-policy", "volatile-lru", "SET maxmemory-policy noeviction and"),
        ] {
            let config = config(&[(name, value)]);
            let reason = rejection_reason(INFO, Some(&config), false).expect(name);
            assert!(reason.contains(expected), "{reason}");
            assert_eq!(rejection_reason(INFO, Some(&config), true), None, "relaxed takes {name} {value}");
        }
        let both =
            rejection_reason(INFO, Some(&config(&[("appendonly", "no"), ("appendfsync", "no")])), false);
        assert!(
            both.is_some_and(
                |reason| reason.contains("SET appendonly yes, CONFIG SET appendfsync always and")
            )
        );
    }

    #[test]
    fn eviction_is_refused_even_when_relaxed() {
        let info = format!("{INFO}maxmemory_policy:allkeys-lfu\r\n");
        assert!(rejection_reason(&info, None, true).is_some_and(|reason| reason.contains("allkeys-lfu")));
        assert!(
            rejection_reason(INFO, Some(&config(&[("maxmemory-policy", "allkeys-lru")])), true).is_some()
        );
        assert_eq!(rejection_reason(&info.replace("allkeys", "volatile"), None, true), None);
    }

    #[test]
    fn refuses_a_server_that_hides_its_settings() {
        assert!(rejection_reason(INFO, None, false).is_some_and(|reason| reason.contains("CONFIG GET")));
        assert_eq!(rejection_reason(INFO, None, true), None);
    }

    #[test]
    fn relaxed_still_refuses_unusable_servers() {
        let replica = INFO.replace("master", "slave") + "master_host:10.0.0.5\r\n";
        assert!(rejection_reason(&replica, None, true).is_some_and(|reason| reason.contains("10.0.0.5")));
        let one_of_three = format!("{INFO}cluster_state:ok\r\ncluster_size:3\r\n");
        assert!(
            rejection_reason(&one_of_three, None, true).is_some_and(|reason| reason.contains("one of 3"))
        );
        let old = INFO.replace("7.0.15", "6.2.1");
        assert!(rejection_reason(&old, None, true).is_some_and(|reason| reason.contains("6.2.1")));
    }
}
