//! The persisted format of the catalog: what a name means. `table`, `topic` and `continuous` give these definitions their behaviour.

mod layout;
mod view;

use std::collections::BTreeMap;

use datafusion::object_store::PutPayload;
use serde::{Deserialize, Serialize};

pub(crate) use self::{layout::*, view::*};

/// A view's state topic, group and transactional id have this before the view's id.
pub(crate) const VIEW_PREFIX: &str = "__sql-";

/// What a name means. This is a persisted format: new fields need defaults.
#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum Entry {
    Table(Definition),
    Topic {
        topic: String,
        layout: Layout,
        /// With this, the records are change events, and the layout is that of bytes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        debezium: Option<Debezium>,
    },
    View {
        query: String,
    },
    External {
        statement: String,
    },
    Materialized(Box<View>),
}

impl Entry {
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Table(_) => "table",
            Self::Topic { debezium: Some(_), .. } => "table of change events",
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

/// How Debezium's events are read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Debezium {
    /// Names, and Arrow's names of types. Empty if the columns come from the events.
    pub(crate) columns: Vec<(String, String)>,
    /// Whether decimals are in base64, in events without a schema. None if nobody has said so.
    pub(crate) has_base64_decimals: Option<bool>,
}

#[cfg(test)]
#[test]
fn entries_keep_their_form() {
    for text in [
        r#"{"kind":"table","id":"t-1","primary_key":["a"],"defaults":{"b":"now()"}}"#,
        r#"{"kind":"topic","topic":"t","layout":{"format":"csv","columns":[["a","List(Int64)"]]}}"#,
        r#"{"kind":"topic","topic":"t","layout":{"format":{"registry":[{"id":"7","name":"a.B"}]},"columns":[]}}"#,
        r#"{"kind":"view","query":"SELECT 1"}"#,
    ] {
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Entry>(text).unwrap()).unwrap(), text);
    }
}
