//! The persisted format of a materialized view's definition.

use serde::{Deserialize, Serialize};

use super::{DebeziumOptions, TopicLayout};
use crate::Caller;

/// The catalog entry of a materialized view.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct MaterializedView {
    /// The view's unique id, which is also the name of its table's directory.
    pub(crate) id: String,
    pub(crate) is_paused: bool,
    /// The query, as in [`stored_query`](super::stored_query). With the prefix, it is planned by PostgreSQL's rules.
    pub(crate) query: String,
    /// Whether `FLOAT` in the query means `DOUBLE`. If false, it means `REAL`, both in the query and in the view's stored state.
    #[serde(default)]
    pub(crate) has_double_floats: bool,
    /// Whether `AT TIME ZONE` and the division of decimals follow the current rules. If false, the view keeps those of
    /// [`klamm_sql_core::legacy`].
    #[serde(default)]
    pub(crate) has_standard_rules: bool,
    pub(crate) owner: Caller,
    /// The result of [`Host::new_owner`](crate::Host::new_owner) for `owner`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stored_owner: Option<String>,
    pub(crate) source: ViewSource,
    /// The right-hand topic, if the view joins two topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) joined: Option<ViewSource>,
    /// Whether a record replaces the earlier one with its key. `None` in a view of a release before 0.1.3, which gets the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) upsert: Option<bool>,
    /// Set if the records of `source` are Debezium change events. Its layout then describes their rows, as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) change_events: Option<ChangeEventSource>,
    pub(crate) topic: String,
    pub(crate) emit: EmitMode,
    pub(crate) watermark_delay_ms: i64,
    pub(crate) idle_timeout_ms: i64,
    pub(crate) commit_interval_ms: i64,
    pub(crate) dead_letter_topic: Option<String>,
}

/// An input topic of a view, with the columns that it had when the view was created. Columns that were widened later are in the view's
/// state.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ViewSource {
    /// The name by which the query refers to the topic.
    pub(crate) table: String,
    pub(crate) topic: String,
    pub(crate) layout: TopicLayout,
}

/// The settings with which a view reads change events.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ChangeEventSource {
    pub(crate) options: DebeziumOptions,
    /// The columns for which the source database has a value in rows whose events lack them.
    pub(crate) defaulted: Vec<String>,
}

/// When a materialized view emits a result row.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EmitMode {
    /// Emits each result once, when it can no longer change.
    Final,
    /// Emits a result whenever it changes.
    Changes,
}
