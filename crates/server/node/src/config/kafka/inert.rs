//! The keys that Kafka changes at run time and that Klamm lacks. Clients may set them, as they may a topic's `segment.bytes`: the value is
//! validated, stored and described, but has no effect.
//!
//! Invariant: a value that demands a limit, a guarantee or a check of clients is refused, as it is in a `server.properties` file.

use klamm_broker::ConfigType::{self, Boolean, Double, Int, List, Long, String as Text};

use super::{
    Fate, fate,
    sasl::kerberos::{TICKET_RENEWAL_REASON, is_ticket_renewal_key},
};

/// A dynamic key of Kafka that has no effect in Klamm.
pub(crate) struct InertKey {
    pub(crate) name: &'static str,
    pub(crate) kind: ConfigType,
    /// Kafka's default. Empty if there is none, or if it names a class, program or mechanism that Klamm lacks.
    pub(crate) default: &'static str,
    /// The minimum of an integer value.
    min: i64,
}

const fn key(name: &'static str, kind: ConfigType, default: &'static str) -> InertKey {
    InertKey { name, kind, default, min: i64::MIN }
}

/// Those keys of Kafka 4.4's `DynamicBrokerConfig` that Klamm lacks, except for `sasl.jaas.config`, whose secret must not be stored.
pub(crate) const INERT_KEYS: &[InertKey] = &[
    key("background.threads", Int, "10").at_least(1),
    key("config.providers", List, ""),
    key("cordoned.log.dirs", List, ""),
    key("errors.deadletterqueue.auto.create.topics.enable", Boolean, "false"),
    key("follower.fetch.last.tiered.offset.enable", Boolean, "false"),
    key("group.consumer.assignor.offload.enable", Boolean, "true"),
    key("group.coordinator.cached.buffer.max.bytes", Int, "1048588").at_least(524_288),
    key("group.share.assignment.interval.ms", Int, "1000").at_least(0),
    key("group.share.assignor.offload.enable", Boolean, "true"),
    key("group.streams.assignor.offload.enable", Boolean, "true"),
    key("log.cleaner.io.buffer.load.factor", Double, "0.9"),
    key("log.cleaner.io.buffer.size", Int, "524288").at_least(0),
    key("log.cleaner.io.max.bytes.per.second", Double, "1.7976931348623157E308"),
    key("log.cleaner.threads", Int, "1").at_least(0),
    key("log.flush.interval.messages", Long, "9223372036854775807").at_least(1),
    key("log.flush.interval.ms", Long, ""),
    key("log.index.interval.bytes", Int, "4096").at_least(0),
    key("log.index.size.max.bytes", Int, "10485760").at_least(4),
    key("log.preallocate", Boolean, "false"),
    key("log.remote.copy.lag.bytes", Long, "-1").at_least(-1),
    key("log.remote.copy.lag.ms", Long, "0").at_least(-1),
    key("log.roll.jitter.ms", Long, ""),
    key("log.roll.ms", Long, ""),
    key("log.segment.bytes", Int, "1073741824").at_least(1_048_576),
    key("log.segment.delete.delay.ms", Long, "60000").at_least(0),
    key("max.connection.creation.rate", Int, "2147483647").at_least(0),
    key("max.connections.per.ip.overrides", Text, ""),
    key("metric.reporters", List, ""),
    key("num.io.threads", Int, "8").at_least(1),
    key("num.network.threads", Int, "3").at_least(1),
    key("num.recovery.threads.per.data.dir", Int, "2").at_least(1),
    key("num.replica.fetchers", Int, "1").at_least(1),
    key("principal.builder.class", Text, ""),
    key("remote.fetch.max.wait.ms", Int, "500").at_least(1),
    key("remote.list.offsets.request.timeout.ms", Long, "30000").at_least(1),
    key("remote.log.index.file.cache.total.size.bytes", Long, "1073741824").at_least(1),
    key("remote.log.manager.copier.thread.pool.size", Int, "10").at_least(1),
    key("remote.log.manager.copy.max.bytes.per.second", Long, "9223372036854775807").at_least(1),
    key("remote.log.manager.expiration.thread.pool.size", Int, "10").at_least(1),
    key("remote.log.manager.fetch.max.bytes.per.second", Long, "9223372036854775807").at_least(1),
    key("remote.log.manager.follower.thread.pool.size", Int, "2").at_least(1),
    key("remote.log.reader.threads", Int, "10").at_least(1),
    key("sasl.kerberos.kinit.cmd", Text, ""),
    key("sasl.kerberos.min.time.before.relogin", Long, "60000"),
    key("sasl.kerberos.ticket.renew.jitter", Double, "0.05"),
    key("sasl.kerberos.ticket.renew.window.factor", Double, "0.8"),
    key("sasl.login.refresh.buffer.seconds", Int, "300"),
    key("sasl.login.refresh.min.period.seconds", Int, "60"),
    key("sasl.login.refresh.window.factor", Double, "0.8"),
    key("sasl.login.refresh.window.jitter", Double, "0.05"),
    key("sasl.mechanism.inter.broker.protocol", Text, ""),
    key("share.coordinator.cached.buffer.max.bytes", Int, "1048588").at_least(524_288),
    key("ssl.endpoint.identification.algorithm", Text, ""),
    key("ssl.engine.factory.class", Text, ""),
    key("ssl.keymanager.algorithm", Text, ""),
    key("ssl.protocol", Text, ""),
    key("ssl.provider", Text, ""),
    key("ssl.secure.random.implementation", Text, ""),
    key("ssl.trustmanager.algorithm", Text, ""),
    key("transaction.partition.verification.enable", Boolean, "true"),
    key("unclean.leader.election.enable", Boolean, "false"),
];

/// The reason why a value of an [`InertKey`] is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InertValueError {
    #[error("{name} is {value:?}; expected {expected}")]
    Malformed { name: &'static str, value: String, expected: String },
    /// The value demands a behaviour that Klamm lacks, so it must not be ignored.
    #[error("Klamm can't honour this value of {name}; expected {expected}")]
    Unsupported { name: &'static str, expected: String },
    #[error("set {klamm_key} in place of {name}")]
    OtherKey { name: &'static str, klamm_key: String },
}

impl InertKey {
    const fn at_least(self, min: i64) -> Self {
        Self { min, ..self }
    }

    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        INERT_KEYS.iter().find(|key| key.name == name)
    }

    /// Validates a value, and returns the reason why it has no effect.
    pub(crate) fn check(&self, value: &str) -> Result<&'static str, InertValueError> {
        let (name, value) = (self.name, value.trim());
        let is_at_most =
            |max: i64| value.parse::<i64>().is_ok_and(|number| (self.min..=max).contains(&number));
        let (is_valid, expected) = match self.kind {
            Boolean => (value.to_ascii_lowercase().parse::<bool>().is_ok(), "true or false"),
            Int => (is_at_most(i32::MAX.into()), "a 32-bit integer"),
            Long => (is_at_most(i64::MAX), "a 64-bit integer"),
            Double => (value.parse::<f64>().is_ok(), "a number"),
            Text | List | ConfigType::Unknown => (true, "a string"),
        };
        if !is_valid {
            let bound =
                if self.min == i64::MIN { String::new() } else { format!(" of at least {}", self.min) };
            return Err(InertValueError::Malformed {
                name,
                value: value.to_owned(),
                expected: format!("{expected}{bound}"),
            });
        }
        if is_ticket_renewal_key(name) {
            return Ok(TICKET_RENEWAL_REASON);
        }
        match fate(name, value) {
            Fate::Ignored(reason) => Ok(reason),
            Fate::Unfit { expected } => Err(InertValueError::Unsupported { name, expected }),
            Fate::Applies { key, .. } => Err(InertValueError::OtherKey { name, klamm_key: key }),
        }
    }
}
