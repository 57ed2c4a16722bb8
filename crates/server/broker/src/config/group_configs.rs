//! Describes and changes the configurations of groups. Errors and synonyms match Kafka 4.4.
//!
//! A change is validated against the controller's broker configuration, and against the group's values at that moment. So stored values may
//! violate limits that change later, and two concurrent changes may leave a heartbeat interval that is not below the session timeout.

use std::{collections::BTreeSet, sync::Arc};

use klamm_cluster::{
    ConfigChange, ConfigOwner, ConfigsChange,
    topic_config::{InvalidValue, ValueType},
};
use klamm_protocol::ErrorCode;

use super::{
    entries::{ConfigRow, ConfigType, Refusal, SOURCE_DEFAULT, SOURCE_GROUP, Synonym, synonyms},
    group_keys::{
        CONSUMER_HEARTBEAT_INTERVAL, CONSUMER_SESSION_TIMEOUT, DEAD_LETTER_TOPIC, GroupConfigValues,
        INTERNAL_KEYS, NUMBER_KEYS, SHARE_HEARTBEAT_INTERVAL, SHARE_OFFSET_RESET, SHARE_SESSION_TIMEOUT,
        STREAMS_ASSIGNOR, STREAMS_HEARTBEAT_INTERVAL, STREAMS_RACK_AWARE_TAGS, STREAMS_SESSION_TIMEOUT,
        TEXT_KEYS, list_items,
    },
    share_settings::OffsetReset,
};
use crate::ConfigService;

/// The maximum length of a group id in Kafka's protocol.
const GROUP_ID_BYTES_MAX: usize = i16::MAX as usize;

/// The reason why a group's configuration is rejected. The messages match Kafka's.
#[derive(Debug, thiserror::Error)]
enum GroupConfigError {
    #[error("Unknown group config name: {}", .0.escape_debug())]
    UnknownKey(String),
    #[error(transparent)]
    Value(#[from] InvalidValue),
    #[error(
        "Invalid value {value} for configuration {key}: Invalid value `{value}` for configuration {key}. The value must be either \
         'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'.",
        value = .0.escape_debug(),
        key = SHARE_OFFSET_RESET.name
    )]
    OffsetReset(String),
    #[error("{}: DLQ topic name must not start with '__'", DEAD_LETTER_TOPIC.name)]
    InternalDeadLetterTopic,
    #[error("{key} must be in the range {min} to {max} inclusive.")]
    OutOfRange { key: &'static str, min: i32, max: i32 },
    #[error("{key} must be greater than or equal to {min}")]
    BelowMinimum { key: &'static str, min: i32 },
    #[error("{key} must be less than or equal to {max}")]
    AboveMaximum { key: &'static str, max: i32 },
    #[error("{} must not contain duplicate tag keys.", STREAMS_RACK_AWARE_TAGS.name)]
    DuplicateTag,
    #[error("Configuration '{}' values must not be empty.", STREAMS_RACK_AWARE_TAGS.name)]
    EmptyTag,
    #[error(
        "streams.assignor.name '{}' is not a registered task assignor. Registered assignors are: [sticky].",
        .0.escape_debug()
    )]
    UnknownAssignor(String),
    #[error("{session} must be greater than {heartbeat}")]
    SessionTooShort { session: &'static str, heartbeat: &'static str },
}

fn invalid(error: impl ToString) -> Refusal {
    (ErrorCode::INVALID_CONFIG, error.to_string())
}

impl GroupConfigValues {
    /// Builds the DescribeConfigs entry of a key. `inherited` lists the synonyms that apply if the group has no value of its own.
    fn row(
        &self,
        (name, kind, doc): (&'static str, ConfigType, &'static str),
        value: String,
        inherited: Vec<Synonym>,
    ) -> ConfigRow {
        let own = self.overrides.contains_key(name).then(|| (name, Some(value.clone()), SOURCE_GROUP));
        let synonyms: Vec<_> = own.into_iter().chain(inherited).collect();
        let source = synonyms.first().map_or(SOURCE_DEFAULT, |(.., source)| *source);
        ConfigRow {
            name,
            synonyms,
            value: Some(value),
            source,
            read_only: false,
            sensitive: false,
            kind,
            doc,
        }
    }
}

impl ConfigService {
    /// Returns a consumer group's own session timeout and heartbeat interval, in milliseconds. Each is None if the broker's default
    /// applies.
    pub(crate) fn group_session_overrides(&self, group: &str) -> (Option<i32>, Option<i32>) {
        let values = self.group_config_values(group);
        (
            values.overridden_number(&CONSUMER_SESSION_TIMEOUT),
            values.overridden_number(&CONSUMER_HEARTBEAT_INTERVAL),
        )
    }

    /// Returns a group's configuration, as DescribeConfigs reports it. Klamm's own keys are listed if they are set, or with
    /// `with_klamm_defaults`.
    pub(crate) fn group_config_rows(&self, group: &str, with_klamm_defaults: bool) -> Vec<ConfigRow> {
        let values = self.group_config_values(group);
        let numbers = NUMBER_KEYS.iter().map(|key| {
            let inherited = synonyms(&values.tunables.settings, key.default.name);
            values.row((key.name, ConfigType::Int, key.doc), values.number(key).to_string(), inherited)
        });
        let texts = TEXT_KEYS.iter().map(|key| {
            let inherited = match key.broker_key {
                Some(broker_key) => synonyms(&values.tunables.settings, broker_key),
                None => vec![(key.name, Some(key.default.to_owned()), SOURCE_DEFAULT)],
            };
            values.row((key.name, key.kind, key.doc), values.text(key).to_owned(), inherited)
        });
        let is_hidden =
            |name| INTERNAL_KEYS.contains(&name) || !with_klamm_defaults && name.starts_with("klamm.");
        let is_listed = |row: &ConfigRow| row.source != SOURCE_DEFAULT || !is_hidden(row.name);
        numbers.chain(texts).filter(is_listed).collect()
    }

    /// Validates a change of a group's configuration, and the resulting configuration. Returns the change with its values in Kafka's
    /// canonical form.
    pub(crate) fn check_group_config_change(
        &self,
        group: &str,
        mut change: ConfigsChange,
    ) -> Result<ConfigsChange, Refusal> {
        if group.is_empty() {
            return Err((ErrorCode::INVALID_REQUEST, "Default group resources are not allowed.".to_owned()));
        }
        if group.len() > GROUP_ID_BYTES_MAX {
            return Err((
                ErrorCode::INVALID_REQUEST,
                format!("A group id has {GROUP_ID_BYTES_MAX} bytes at most."),
            ));
        }
        canonicalize(&mut change).map_err(invalid)?;
        let owner = ConfigOwner::Group(group.to_owned());
        let after = self.local_shards.image.load().configs_after(&owner, &change).map_err(invalid)?;
        check_limits(&GroupConfigValues { overrides: Arc::new(after), tunables: self.tunables() })
            .map_err(invalid)?;
        Ok(change)
    }
}

/// Converts values to their canonical form, and rejects unknown keys and malformed values. As in Kafka, any key may be deleted.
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
        return Err(GroupConfigError::UnknownKey(name.to_owned()));
    };
    let value = key.value_type.canonical(name, value)?;
    if name == SHARE_OFFSET_RESET.name && OffsetReset::parse(&value).is_none() {
        return Err(GroupConfigError::OffsetReset(value));
    }
    if name == DEAD_LETTER_TOPIC.name && value.starts_with("__") {
        return Err(GroupConfigError::InternalDeadLetterTopic);
    }
    if name == STREAMS_ASSIGNOR.name && value != STREAMS_ASSIGNOR.default {
        return Err(GroupConfigError::UnknownAssignor(value));
    }
    if name == STREAMS_RACK_AWARE_TAGS.name {
        return canonical_tags(&value);
    }
    Ok(value)
}

fn canonical_tags(value: &str) -> Result<String, GroupConfigError> {
    let tags = list_items(value);
    let distinct: BTreeSet<&str> = tags.iter().copied().collect();
    if distinct.len() < tags.len() {
        return Err(GroupConfigError::DuplicateTag);
    }
    if distinct.contains("") {
        return Err(GroupConfigError::EmptyTag);
    }
    Ok(tags.join(","))
}

fn check_limits(values: &GroupConfigValues) -> Result<(), GroupConfigError> {
    let settings = &values.tunables.settings;
    for key in NUMBER_KEYS {
        let Some(value) = values.overridden_number(key) else { continue };
        let bounds = [&key.min, &key.max].map(|bound| bound.as_ref().map(|bound| bound.value(settings)));
        let key = key.name;
        match bounds {
            [Some(min), Some(max)] if !(min..=max).contains(&value) => {
                return Err(GroupConfigError::OutOfRange { key, min, max });
            }
            [Some(min), None] if value < min => return Err(GroupConfigError::BelowMinimum { key, min }),
            [None, Some(max)] if value > max => return Err(GroupConfigError::AboveMaximum { key, max }),
            _ => {}
        }
    }
    for (session, heartbeat) in [
        (&CONSUMER_SESSION_TIMEOUT, &CONSUMER_HEARTBEAT_INTERVAL),
        (&SHARE_SESSION_TIMEOUT, &SHARE_HEARTBEAT_INTERVAL),
        (&STREAMS_SESSION_TIMEOUT, &STREAMS_HEARTBEAT_INTERVAL),
    ] {
        if values.number(session) <= values.number(heartbeat) {
            return Err(GroupConfigError::SessionTooShort {
                session: session.name,
                heartbeat: heartbeat.name,
            });
        }
    }
    Ok(())
}
