//! Values of Kafka's keys that Klamm can't honor, and that would change client-visible behavior, durability or limits if ignored.
//! `security.rs` handles security settings, and `cluster.rs` the settings that depend on the cluster.

use crate::config::overrides;

/// If the value is blocking, returns a description of the accepted values. Returns `None` if the value is harmless.
pub(super) fn accepted_values_if_blocking(key: &str, value: &str) -> Option<&'static str> {
    let is = |word: &str| value.eq_ignore_ascii_case(word);
    let lists = |word: &str| value.split(',').any(|item| item.trim().eq_ignore_ascii_case(word));
    let is_above = |max: i64| value.parse::<i64>().is_ok_and(|number| number > max);
    let is_below = |min: i64| value.parse::<i64>().is_ok_and(|number| number < min);
    let is_limit = is_below(i32::MAX.into());
    let is_foreign_class = !value.is_empty() && !value.starts_with("org.apache.kafka.");
    let is_listener_key = key.starts_with("listener.name.") && overrides::split(key).is_none();
    let (blocks, expected) = match key {
        "client.quota.callback.class" => {
            (!value.is_empty(), "no Java class, which Klamm can't load; set quotas with `klamm quota`")
        }
        "group.share.persister.class.name" | "group.share.dlq.manager.class.name" => {
            (is_foreign_class, "Kafka's own class, because Klamm can't load others")
        }
        "group.share.assignors" => {
            (is_foreign_class && !is("simple"), "simple, because Klamm can't load Java classes")
        }
        "max.connections.per.ip.overrides" => {
            (!value.is_empty(), "no value; max.connections.per.ip is one limit for all addresses")
        }
        _ if key.ends_with("max.connection.creation.rate") => {
            (is_limit, "no value; limit connections with max.connections and max.connections.per.ip")
        }
        _ if is_listener_key && key.ends_with(".max.connections") => {
            (is_limit, "no value; max.connections is one limit for all listeners")
        }
        "telemetry.max.bytes" => (!is("1048576"), "1048576, the fixed limit of a push of client metrics"),
        "cordoned.log.dirs" => (
            !value.is_empty(),
            "no value; leave the directory out of log.dirs, or use `klamm cluster drain` for a whole broker",
        ),
        "log.cleaner.enable" => (
            is("false"),
            "true, because compacted topics are always compacted; give topics that must keep all records cleanup.policy=delete",
        ),
        "log.flush.interval.messages" => (
            is("1"),
            "no value, because a response to acks=1 does not wait for the sync; produce with acks=all, which always does",
        ),
        "log.message.timestamp.difference.max.ms" => (
            is_below(i64::MAX),
            "log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms instead, as in Kafka 4",
        ),
        "offsets.topic.replication.factor"
        | "transaction.state.log.replication.factor"
        | "share.coordinator.state.topic.replication.factor" => {
            (is_above(3), "at most 3, the number of replicas that groups and transactions have")
        }
        "transaction.state.log.min.isr" | "share.coordinator.state.topic.min.isr" => {
            (is_above(2), "at most 2, because groups and transactions are written to two of three replicas")
        }
        "group.coordinator.rebalance.protocols" => (
            !lists("classic") || !lists("consumer"),
            "a list with classic and consumer; the feature group.version turns the latter off: docs/use/groups.md",
        ),
        "errors.deadletterqueue.auto.create.topics.enable" => {
            (is("true"), "false; create the dead-letter topics first: docs/use/share-groups.md")
        }
        "transaction.two.phase.commit.enable" => {
            (is("true"), "false, because two-phase commits (KIP-939) are not served")
        }
        _ => return None,
    };
    blocks.then_some(expected)
}

/// Whether Kafka would substitute part of the value from one of the `config.providers`.
pub(super) fn uses_config_provider(value: &str, providers: &str) -> bool {
    providers.split(',').map(str::trim).any(|name| !name.is_empty() && value.contains(&format!("${{{name}:")))
}
