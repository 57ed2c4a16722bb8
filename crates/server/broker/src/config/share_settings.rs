//! The effective settings of a share group, from its own configuration and the broker's.

use std::sync::Arc;

use klamm_cluster::topic_config::Configs;
use klamm_group::{DeliveryRules, RetryBackoff};

use super::group_keys::{
    DEAD_LETTER_COPY_RECORD, DEAD_LETTER_OWNER_KEY, DEAD_LETTER_TOPIC, SHARE_DELIVERY_COUNT_LIMIT,
    SHARE_HEARTBEAT_INTERVAL, SHARE_ISOLATION_LEVEL, SHARE_LOCK_DURATION, SHARE_MEMBERS_MAX,
    SHARE_OFFSET_RESET, SHARE_RECORD_LOCKS_MAX, SHARE_RENEW_ENABLE, SHARE_RETRY_BACKOFF,
    SHARE_RETRY_BACKOFF_MAX, SHARE_SESSION_TIMEOUT, SHARE_SESSIONS_MAX, setting,
};
use crate::{AccessService, ConfigService, Operation, Owner, Resource};

/// The first level of `share.version` that supports dead-letter topics.
const DEAD_LETTERS_SHARE_VERSION_MIN: i16 = 2;

/// The offset at which a share group starts in a partition (`share.auto.offset.reset`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OffsetReset {
    Earliest,
    Latest,
    /// Start at the first record that is at most `ms` milliseconds old.
    ByDuration {
        ms: i64,
    },
}

pub(crate) struct DeadLetterTopic {
    pub(crate) name: String,
    /// The prefix that the broker requires for the names of dead-letter topics.
    pub(crate) prefix: String,
    pub(crate) copies_records: bool,
    /// The group's configuration, which names the owner of the dead letters.
    pub(crate) group_configs: Arc<Configs>,
}

impl DeadLetterTopic {
    /// Whether the owner of the dead letters currently may perform the operation on a topic. A denial is written to the audit log.
    pub(crate) fn authorize_owner(&self, service: &AccessService, operation: Operation, topic: &str) -> bool {
        let owner = Owner::of(self.group_configs.get(DEAD_LETTER_OWNER_KEY).map(String::as_str));
        service.authorize_owner(&owner, operation, Resource::Topic(topic)).is_ok()
    }
}

/// The settings for delivering records to a share group.
pub(crate) struct ShareSettings {
    pub(crate) rules: DeliveryRules,
    pub(crate) reset: OffsetReset,
    pub(crate) reads_committed: bool,
    pub(crate) allows_renewal: bool,
    pub(crate) dead_letter_topic: Option<DeadLetterTopic>,
}

/// The settings for a share group's membership: session timeout, heartbeat interval and size limit.
pub(crate) struct ShareMembershipSettings {
    pub(crate) session_timeout_ms: i32,
    pub(crate) heartbeat_interval_ms: i32,
    pub(crate) members_max: usize,
}

impl OffsetReset {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => parse_iso_duration_ms(&text.strip_prefix("by_duration:")?.to_ascii_uppercase())
                .map(|ms| Self::ByDuration { ms }),
        }
    }
}

/// Parses an ISO 8601 duration of the form `PnDTnHnMn.nS` into milliseconds.
fn parse_iso_duration_ms(text: &str) -> Option<i64> {
    let text = text.strip_prefix('P').filter(|text| !text.is_empty() && !text.ends_with('T'))?;
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let (mut rest, mut ms) = ([date, time], 0_i64);
    for (part, unit, unit_ms) in
        [(0, 'D', 86_400_000), (1, 'H', 3_600_000), (1, 'M', 60_000), (1, 'S', 1_000)]
    {
        let Some((number, after)) = rest[part].split_once(unit) else { continue };
        let (whole, fraction) = number.split_once(['.', ',']).filter(|_| unit == 'S').unwrap_or((number, ""));
        if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let fraction_ms: i64 = format!("{fraction:0<3.3}").parse().ok()?;
        ms = whole.parse::<i64>().ok()?.checked_mul(unit_ms)?.checked_add(fraction_ms)?.checked_add(ms)?;
        rest[part] = after;
    }
    (rest == ["", ""]).then_some(ms)
}

impl ConfigService {
    pub(crate) fn share_settings(&self, group: &str) -> ShareSettings {
        let values = self.group_config_values(group);
        let name = values.text(&DEAD_LETTER_TOPIC);
        let dead_letter_topic = (!name.is_empty() && self.share_version() >= DEAD_LETTERS_SHARE_VERSION_MIN)
            .then(|| DeadLetterTopic {
                name: name.to_owned(),
                prefix: setting(&values.tunables.settings, "errors.deadletterqueue.topic.name.prefix")
                    .unwrap_or("dlq.")
                    .to_owned(),
                copies_records: values.text(&DEAD_LETTER_COPY_RECORD) == "true",
                group_configs: Arc::clone(&values.overrides),
            });
        ShareSettings {
            rules: DeliveryRules {
                lock_ms: values.number(&SHARE_LOCK_DURATION),
                deliveries_max: i16::try_from(values.number(&SHARE_DELIVERY_COUNT_LIMIT)).unwrap_or(i16::MAX),
                locks_max: values.number(&SHARE_RECORD_LOCKS_MAX).unsigned_abs(),
                has_dead_letter_topic: dead_letter_topic.is_some(),
                backoff: RetryBackoff {
                    initial_ms: values.number(&SHARE_RETRY_BACKOFF).unsigned_abs(),
                    max_ms: values.number(&SHARE_RETRY_BACKOFF_MAX).unsigned_abs(),
                },
            },
            reset: OffsetReset::parse(values.text(&SHARE_OFFSET_RESET)).unwrap_or(OffsetReset::Latest),
            reads_committed: values.text(&SHARE_ISOLATION_LEVEL) == "read_committed",
            allows_renewal: values.text(&SHARE_RENEW_ENABLE) == "true",
            dead_letter_topic,
        }
    }

    /// Returns a share group's membership settings. The group's own values may predate a change of the broker's defaults, so a heartbeat
    /// interval that is not below the session timeout is replaced with a third of that timeout.
    pub(crate) fn share_membership_settings(&self, group: &str) -> ShareMembershipSettings {
        let values = self.group_config_values(group);
        let (session_timeout_ms, interval_ms) =
            (values.number(&SHARE_SESSION_TIMEOUT), values.number(&SHARE_HEARTBEAT_INTERVAL));
        ShareMembershipSettings {
            session_timeout_ms,
            heartbeat_interval_ms: if interval_ms < session_timeout_ms {
                interval_ms
            } else {
                session_timeout_ms / 3
            },
            members_max: SHARE_MEMBERS_MAX.value(&values.tunables.settings).unsigned_abs() as usize,
        }
    }

    pub(crate) fn share_sessions_max(&self) -> usize {
        SHARE_SESSIONS_MAX.value(&self.tunables().settings).unsigned_abs() as usize
    }
}

#[test]
fn parses_iso_8601_durations() {
    for (text, ms) in
        [("PT1H", 3_600_000), ("P2DT3M", 172_980_000), ("pt1.5s", 1_500), ("PT0,0129S", 12), ("P0D", 0)]
    {
        assert_eq!(
            OffsetReset::parse(&format!("by_duration:{text}")),
            Some(OffsetReset::ByDuration { ms }),
            "{text}"
        );
    }
    for text in [
        "",
        "P",
        "PT",
        "P1DT",
        "1H",
        "P1H",
        "P1M",
        "PT1S1M",
        "PT-1H",
        "PT1.5H",
        "PT.5S",
        "P9223372036854775807D",
    ] {
        assert_eq!(OffsetReset::parse(&format!("by_duration:{text}")), None, "{text}");
    }
}
