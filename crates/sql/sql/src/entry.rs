//! The persisted format of catalog entries, each of which defines one name. `table`, `topic` and `continuous` implement these definitions.

mod layout;
pub(crate) mod stored_query;
mod view;

use std::collections::BTreeMap;

use datafusion::object_store::PutPayload;
use serde::{Deserialize, Serialize};

pub(crate) use self::{layout::*, view::*};

/// A materialized view's state topic, consumer group and transactional id are named with this prefix followed by the view's id.
pub(crate) const VIEW_RESOURCE_PREFIX: &str = "__sql-";

/// The catalog's definition of one name. This is a persisted format: new fields need defaults.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum CatalogEntry {
    Table(TableDefinition),
    Topic {
        topic: String,
        layout: TopicLayout,
        /// If set, the records are Debezium change events, and `layout` has the format `Bytes`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        debezium: Option<DebeziumOptions>,
    },
    View {
        /// As in [`stored_query`].
        query: String,
    },
    External {
        statement: String,
    },
    Materialized(Box<MaterializedView>),
}

/// The kind of object that a statement names, as in `DROP VIEW`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ObjectKind {
    Table,
    View,
    MaterializedView,
}

impl ObjectKind {
    pub(crate) fn keywords(self) -> &'static str {
        match self {
            Self::Table => "TABLE",
            Self::View => "VIEW",
            Self::MaterializedView => "MATERIALIZED VIEW",
        }
    }
}

impl PartialEq for CatalogEntry {
    fn eq(&self, other: &Self) -> bool {
        serde_json::json!(self) == serde_json::json!(other)
    }
}

impl CatalogEntry {
    /// Returns the id of the Delta table that the entry owns.
    pub(crate) fn table_id(&self) -> Option<&str> {
        match self {
            Self::Table(table) => Some(&table.id),
            Self::Materialized(view) => Some(&view.id),
            Self::Topic { .. } | Self::View { .. } | Self::External { .. } => None,
        }
    }

    pub(crate) fn object_kind(&self) -> ObjectKind {
        match self {
            Self::Table(_) | Self::Topic { .. } | Self::External { .. } => ObjectKind::Table,
            Self::View { .. } => ObjectKind::View,
            Self::Materialized(_) => ObjectKind::MaterializedView,
        }
    }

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

/// The catalog entry of a table. The table's columns are stored in its Delta log instead.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TableDefinition {
    /// The table's unique id, which is also the name of its directory.
    pub(crate) id: String,
    pub(crate) primary_key: Vec<String>,
    /// The SQL text of each `DEFAULT`, by column name.
    pub(crate) defaults: BTreeMap<String, String>,
}

#[cfg(test)]
#[test]
fn entry_json_round_trips() {
    for text in [
        r#"{"kind":"table","id":"t-1","primary_key":["a"],"defaults":{"b":"now()"}}"#,
        r#"{"kind":"topic","topic":"t","layout":{"format":"csv","columns":[["a","List(Int64)"]]}}"#,
        r#"{"kind":"topic","topic":"t","layout":{"format":{"registry":[{"id":"7","name":"a.B"}]},"columns":[]}}"#,
        r#"{"kind":"view","query":"SELECT 1"}"#,
    ] {
        assert_eq!(
            serde_json::to_string(&serde_json::from_str::<CatalogEntry>(text).unwrap()).unwrap(),
            text
        );
    }
}
