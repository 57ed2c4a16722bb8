//! The persisted format of a materialized view's definition.

use serde::{Deserialize, Serialize};

use super::Layout;
use crate::Caller;

/// What the catalog knows of a materialized view.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct View {
    /// Also the folder of its table.
    pub(crate) id: String,
    pub(crate) is_paused: bool,
    pub(crate) query: String,
    /// Whether `FLOAT` in the query is a double. Otherwise it is a `REAL`, and so it is in the view's state.
    #[serde(default)]
    pub(crate) has_double_floats: bool,
    pub(crate) owner: Caller,
    pub(crate) source: Source,
    /// The right side of a join of topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) joined: Option<Source>,
    pub(crate) topic: String,
    pub(crate) emit: Emit,
    pub(crate) watermark_delay_ms: i64,
    pub(crate) idle_timeout_ms: i64,
    pub(crate) commit_interval_ms: i64,
    pub(crate) dead_letter_topic: Option<String>,
}

/// A topic that a view follows, with the columns that it had when the view was created. The view's state has wider ones.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Source {
    /// Its name in the query.
    pub(crate) table: String,
    pub(crate) topic: String,
    pub(crate) layout: Layout,
}

/// When a result goes out.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Emit {
    /// Once, when it can't change any more.
    Final,
    /// Whenever it changes.
    Changes,
}
