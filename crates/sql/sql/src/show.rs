//! `SHOW TOPICS`, `SHOW GROUPS`, `SHOW TABLES`, `SHOW INDEXES` and `SHOW QUERIES`.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    arrow::{
        array::RecordBatch,
        datatypes::{
            DataType::{Int64, Utf8},
            Field, Schema, SchemaRef,
        },
    },
    error::Result,
};
use serde_json::{Value, json};

use crate::{continuous, entry::CatalogEntry, error::broker_error, scope::Scope};

#[derive(Clone, Copy)]
pub(crate) enum Show {
    Topics,
    Groups,
    Tables,
    Indexes,
    Queries,
}

impl Show {
    pub(crate) fn named(word: &str) -> Option<Self> {
        match word {
            "topics" => Some(Self::Topics),
            "groups" => Some(Self::Groups),
            "tables" => Some(Self::Tables),
            "indexes" => Some(Self::Indexes),
            "queries" => Some(Self::Queries),
            _ => None,
        }
    }

    pub(crate) fn schema(self) -> SchemaRef {
        let columns = match self {
            Self::Topics => vec![("topic", Utf8), ("partitions", Int64)],
            Self::Groups => vec![("group", Utf8), ("state", Utf8), ("lag", Int64)],
            Self::Tables => vec![("name", Utf8), ("kind", Utf8), ("location", Utf8)],
            Self::Indexes => vec![("table", Utf8), ("name", Utf8), ("columns", Utf8), ("method", Utf8)],
            Self::Queries => continuous::status_columns(),
        };
        Arc::new(Schema::new(
            columns
                .into_iter()
                .map(|(name, data_type)| Field::new(name, data_type, true))
                .collect::<Vec<_>>(),
        ))
    }

    pub(crate) async fn rows(self, scope: &Scope) -> Result<RecordBatch> {
        let rows = match self {
            Self::Topics => topic_rows(scope).await,
            Self::Groups => group_rows(scope).await,
            Self::Tables => table_rows(scope).await,
            Self::Indexes => scope.indexes().await,
            Self::Queries => query_rows(scope).await,
        };
        klamm_sql_core::json::rows(&self.schema(), &rows?)
    }
}

async fn topic_rows(scope: &Scope) -> Result<Vec<Value>> {
    let topics = scope.client()?.topics().await.map_err(broker_error)?;
    let shown = topics.iter().filter(|topic| !topic.name.starts_with("__"));
    Ok(shown.map(|topic| json!({"topic": topic.name, "partitions": topic.partitions.len()})).collect())
}

async fn group_rows(scope: &Scope) -> Result<Vec<Value>> {
    let (client, mut rows) = (scope.client()?, Vec::new());
    for group in client.groups().await.map_err(broker_error)? {
        // The lag is NULL if it can't be fetched: a caller may be allowed to list a group but not to read its offsets.
        let offsets = client.group_offsets(&group.id, true).await.ok();
        let lag: Option<i64> = offsets.map(|all| all.iter().filter_map(|one| one.lag).sum());
        rows.push(json!({"group": group.id, "state": group.state, "lag": lag}));
    }
    Ok(rows)
}

async fn table_rows(scope: &Scope) -> Result<Vec<Value>> {
    let mut all: BTreeMap<_, _> =
        scope.topics().await?.into_iter().map(|name| (name, ("topic", None))).collect();
    for (name, entry) in scope.entries().await? {
        let location = match &entry {
            CatalogEntry::Table(table) => scope.shared.store()?.location(&table.id),
            CatalogEntry::Materialized(view) => scope.shared.store()?.location(&view.id),
            CatalogEntry::Topic { topic, .. } => Some(topic.clone()),
            CatalogEntry::View { .. } | CatalogEntry::External { .. } => None,
        };
        all.insert(name, (entry.kind(), location));
    }
    Ok(all
        .into_iter()
        .map(|(name, (kind, location))| json!({"name": name, "kind": kind, "location": location}))
        .collect())
}

async fn query_rows(scope: &Scope) -> Result<Vec<Value>> {
    let mut rows = Vec::new();
    for (name, entry) in scope.entries().await? {
        if let CatalogEntry::Materialized(view) = entry {
            rows.push(view.status(scope, &name).await);
        }
    }
    Ok(rows)
}
