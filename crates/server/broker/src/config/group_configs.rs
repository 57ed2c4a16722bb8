//! Describes and changes the configurations of groups. Errors and synonyms are Kafka 4.4's. Left out: the keys of streams groups.
//!
//! A change is checked against the controller's keys, and against what the group has at that moment. So stored
//! values may not fit later keys, and two concurrent changes may leave a heartbeat interval that is not below the session timeout.

use std::sync::Arc;

use klamm_cluster::{
    ConfigChange, ConfigOwner, ConfigsChange,
    topic_config::{InvalidValue, ValueType},
};
use klamm_protocol::ErrorCode;

use super::{
    entries::{ConfigType, Refusal, Row, SOURCE_DEFAULT, SOURCE_GROUP, Synonym, synonyms},
    group_keys::{
        CONSUMER_HEARTBEAT, CONSUMER_SESSION, DEAD_LETTER_TOPIC, GroupValues, NUMBER_KEYS, OFFSET_RESET,
        SHARE_HEARTBEAT, SHARE_SESSION, TEXT_KEYS,
    },
    share_settings::OffsetReset,
};
use crate::Broker;

/// The longest group id that Kafka's protocol carries.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// Why a group's configuration is refused. The messages are Kafka's.
#[derive(Debug, thiserror::Error)]
enum GroupConfigError {
    #[error("Unknown group config name: {}", .0.escape_debug())]
    UnknownKey(String),
    #[error("Unknown group config name: {}; streams groups are not supported", .0.escape_debug())]
    StreamsKey(String),
    #[error(transparent)]
    Value(#[from] InvalidValue),
    #[error(
        "Invalid value {value} for configuration {key}: Invalid value `{value}` for configuration {key}. The value must be either \
         'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'.",
        value = .0.escape_debug(),
        key = OFFSET_RESET.name
    )]
    OffsetReset(String),
    #[error("{}: DLQ topic name must not start with '__'", DEAD_LETTER_TOPIC.name)]
    InternalDeadLetterTopic,
    #[error("{key} must be in the range {min} to {max} inclusive.")]
    OutOfRange { key: &'static str, min: i32, max: i32 },
    #[error("{session} must be greater than {heartbeat}")]
    SessionTooShort { session: &'static str, heartbeat: &'static str },
}

fn invalid(error: impl ToString) -> Refusal {
    (ErrorCode::INVALID_CONFIG, error.to_string())
}

impl GroupValues {
    /// `inherited` is what decides if the group has no value of its own.
    fn row(
        &self,
        (name, kind, doc): (&'static str, ConfigType, &'static str),
        value: String,
        inherited: Vec<Synonym>,
    ) -> Row {
        let own = self.own.contains_key(name).then(|| (name, Some(value.clone()), SOURCE_GROUP));
        let synonyms: Vec<_> = own.into_iter().chain(inherited).collect();
        let source = synonyms.first().map_or(SOURCE_DEFAULT, |(.., source)| *source);
        Row { name, synonyms, value: Some(value), source, read_only: false, sensitive: false, kind, doc }
    }
}

impl Broker {
    /// A consumer group's own session timeout and heartbeat interval, in milliseconds; None where the broker's default holds.
    pub(crate) fn group_timing(&self, group: &str) -> (Option<i32>, Option<i32>) {
        let values = self.group_values(group);
        (values.own_number(&CONSUMER_SESSION), values.own_number(&CONSUMER_HEARTBEAT))
    }

    /// A group's configuration, as DescribeConfigs reports it.
    pub(crate) fn group_rows(&self, group: &str) -> Vec<Row> {
        let values = self.group_values(group);
        let numbers = NUMBER_KEYS.iter().map(|key| {
            let inherited = synonyms(&values.tunables.settings, key.default.name);
            values.row((key.name, ConfigType::Int, key.doc), values.number(key).to_string(), inherited)
        });
        let texts = TEXT_KEYS.iter().map(|key| {
            values.row(
                (key.name, key.kind, key.doc),
                values.text(key).to_owned(),
                vec![(key.name, Some(key.default.to_owned()), SOURCE_DEFAULT)],
            )
        });
        numbers.chain(texts).collect()
    }

    /// Checks a change of a group's configuration and its result. Returns the change with its values as Kafka writes them.
    pub(crate) fn check_group_change(
        &self,
        group: &str,
        mut change: ConfigsChange,
    ) -> Result<ConfigsChange, Refusal> {
        if group.is_empty() {
            return Err((ErrorCode::INVALID_REQUEST, "Default group resources are not allowed.".to_owned()));
        }
        if group.len() > ID_BYTES_MAX {
            return Err((
                ErrorCode::INVALID_REQUEST,
                format!("A group id has {ID_BYTES_MAX} bytes at most."),
            ));
        }
        canonicalize(&mut change).map_err(invalid)?;
        let owner = ConfigOwner::Group(group.to_owned());
        let after = self.local_shards.image.load().configs_after(&owner, &change).map_err(invalid)?;
        check_limits(&GroupValues { own: Arc::new(after), tunables: self.tunables() }).map_err(invalid)?;
        Ok(change)
    }
}

/// Refuses unknown keys and values of the wrong form. As in Kafka, any key may be deleted.
fn canonicalize(change: &mut ConfigsChange) -> Result<(), GroupConfigError> {
    match change {
        ConfigsChange::Replace(configs) => {
            for (name, value) in configs {
                *value = canonical(name, value)?;
            }
        }
        ConfigsChange::Incremental(changes) => {
            for (name, change) in changes {
                if let ConfigChange::Set(value) = change {
                    *value = canonical(name, value)?;
                }
            }
        }
    }
    Ok(())
}

fn canonical(name: &str, value: &str) -> Result<String, GroupConfigError> {
    if let Some(key) = NUMBER_KEYS.iter().find(|key| key.name == name) {
        return Ok(ValueType::Int(key.least).canonical(name, value)?);
    }
    let Some(key) = TEXT_KEYS.iter().find(|key| key.name == name) else {
        return Err(match name.starts_with("streams.") {
            true => GroupConfigError::StreamsKey(name.to_owned()),
            false => GroupConfigError::UnknownKey(name.to_owned()),
        });
    };
    let value = key.form.canonical(name, value)?;
    if name == OFFSET_RESET.name && OffsetReset::parse(&value).is_none() {
        return Err(GroupConfigError::OffsetReset(value));
    }
    if name == DEAD_LETTER_TOPIC.name && value.starts_with("__") {
        return Err(GroupConfigError::InternalDeadLetterTopic);
    }
    Ok(value)
}

fn check_limits(values: &GroupValues) -> Result<(), GroupConfigError> {
    let settings = &values.tunables.settings;
    for key in NUMBER_KEYS {
        let (min, max) = (key.min.value(settings), key.max.value(settings));
        if values.own_number(key).is_some_and(|value| !(min..=max).contains(&value)) {
            return Err(GroupConfigError::OutOfRange { key: key.name, min, max });
        }
    }
    for (session, heartbeat) in [(&CONSUMER_SESSION, &CONSUMER_HEARTBEAT), (&SHARE_SESSION, &SHARE_HEARTBEAT)]
    {
        if values.number(session) <= values.number(heartbeat) {
            return Err(GroupConfigError::SessionTooShort {
                session: session.name,
                heartbeat: heartbeat.name,
            });
        }
    }
    Ok(())
}
