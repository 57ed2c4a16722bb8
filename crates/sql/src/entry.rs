//! The persisted format of the catalog: what a name means. `table`, `topic` and `continuous` give these definitions their behaviour.

use std::collections::BTreeMap;

use datafusion::object_store::PutPayload;
use serde::{Deserialize, Serialize};

use crate::Caller;

/// A view's state topic, group and transactional id have this before the view's id.
pub(crate) const VIEW_PREFIX: &str = "__sql-";

/// What a name means. This is a persisted format: new fields need defaults.
#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Entry {
    Table(Definition),
    Topic { topic: String, layout: Layout },
    View { query: String },
    External { statement: String },
    Materialized(Box<View>),
}

impl Entry {
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Table(_) => "table",
            Self::Topic { .. } => "topic",
            Self::View { .. } => "view",
            Self::External { .. } => "table of files",
            Self::Materialized(_) => "materialized view",
        }
    }

    pub(crate) fn bytes(&self) -> PutPayload {
        serde_json::to_vec_pretty(self).expect("all keys are texts").into()
    }
}

/// What the catalog knows of a table. The columns are in the Delta log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Definition {
    /// The name of its folder.
    pub(crate) id: String,
    pub(crate) primary_key: Vec<String>,
    /// SQL, by column.
    pub(crate) defaults: BTreeMap<String, String>,
}

/// How the values of a topic are encoded.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Format {
    /// Each value is an object.
    Json,
    /// Each value is one line.
    Csv,
    /// Each value is a record of this schema.
    Avro(String),
    /// The same behind the five bytes that a schema registry's serializers write.
    AvroConfluent(String),
    /// The columns are `key` and `value`.
    Text,
    /// The same as bytes.
    Bytes,
}

/// A format and its columns. The catalog keeps it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Layout {
    pub(crate) format: Format,
    /// Names, and Arrow's names of types. Only JSON and CSV have them.
    pub(crate) columns: Vec<(String, String)>,
}

/// What the catalog knows of a materialized view.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct View {
    /// Also the folder of its table.
    pub(crate) id: String,
    pub(crate) is_paused: bool,
    pub(crate) query: String,
    pub(crate) owner: Caller,
    pub(crate) source: Source,
    pub(crate) topic: String,
    pub(crate) emit: Emit,
    pub(crate) watermark_delay_ms: i64,
    pub(crate) idle_timeout_ms: i64,
    pub(crate) commit_interval_ms: i64,
    pub(crate) dead_letter_topic: Option<String>,
}

/// The topic that a view follows. It keeps the columns that it had when the view was created.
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

#[cfg(test)]
#[test]
fn entries_keep_their_form() {
    for text in [
        r#"{"kind":"table","id":"t-1","primary_key":["a"],"defaults":{"b":"now()"}}"#,
        r#"{"kind":"topic","topic":"t","layout":{"format":"csv","columns":[["a","List(Int64)"]]}}"#,
        r#"{"kind":"view","query":"SELECT 1"}"#,
    ] {
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Entry>(text).unwrap()).unwrap(), text);
    }
}
