//! Serves all system tables to DataFusion, as the schema `pg_catalog` of one connection.
//!
//! DataFusion reserves the schema `information_schema` for its own tables, which its `SHOW` statements need. So PostgreSQL's are served
//! here too, under names such as `information_schema.tables`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
};

use async_trait::async_trait;
use datafusion::{
    catalog::{SchemaProvider, TableProvider},
    datasource::MemTable,
    error::Result,
};
use klamm_sql::Relation;
use parking_lot::Mutex;

use super::{
    builtin::{BUILTIN, PG_CATALOG},
    information_schema, pg_catalog, pg_views,
    snapshot::{Class, ClassKind, Column, Login, Snapshot},
    table::SystemTable,
};

static TABLES: LazyLock<BTreeMap<String, SystemTable>> = LazyLock::new(|| {
    let all = pg_catalog::tables().into_iter().chain(pg_views::all()).chain(information_schema::all());
    let name = |table: &SystemTable| match table.namespace {
        PG_CATALOG => table.name.to_owned(),
        _ => information_schema_name(table.name),
    };
    all.map(|table| (name(&table), table)).collect()
});

/// The system tables as they describe themselves.
static CLASSES: LazyLock<Vec<Arc<Class>>> = LazyLock::new(|| {
    let class = |table: &SystemTable| Class {
        oid: BUILTIN.table_oid(table.namespace, table.name).expect("PostgreSQL has each system table"),
        companion: 0,
        namespace: table.namespace,
        name: table.name.to_owned(),
        kind: match table.is_view {
            true => ClassKind::View { is_materialized: false, query: None, sources: Vec::new() },
            false => ClassKind::Table { takes_inserts: false, takes_updates: false, has_index: false },
        },
        columns: table.schema.fields().iter().map(|field| Column::new(field)).collect(),
        privileges: vec!["SELECT"],
    };
    TABLES.values().map(class).map(Arc::new).collect()
});

/// The snapshot of the connection's last statement that read a system table. The catalog functions read it.
pub(super) type LatestSnapshot = Arc<Mutex<Arc<Snapshot>>>;

#[derive(Debug)]
pub(super) struct SystemSchema {
    latest: LatestSnapshot,
}

/// Returns the name under which a table of `information_schema` is served.
pub(super) fn information_schema_name(table: &str) -> String {
    format!("information_schema.{table}")
}

pub(super) fn is_system_table(name: &str) -> bool {
    name.starts_with("pg_") && TABLES.contains_key(name)
}

impl SystemSchema {
    /// Creates the schema of a user's connection. `functions` are the names of the session's functions.
    pub(super) fn new(user: &str, functions: BTreeSet<String>) -> Self {
        let login = Arc::new(Login { user: user.to_owned(), functions });
        Self { latest: Arc::new(Mutex::new(Arc::new(Snapshot::new(login, &[], &[])))) }
    }

    /// Takes the snapshot for the statement that is being planned.
    pub(super) fn describe(&self, relations: &[Relation]) {
        let mut latest = self.latest.lock();
        *latest = Arc::new(Snapshot::new(Arc::clone(&latest.login), &CLASSES, relations));
    }

    pub(super) fn latest_snapshot(&self) -> LatestSnapshot {
        Arc::clone(&self.latest)
    }
}

#[async_trait]
impl SchemaProvider for SystemSchema {
    /// The list is empty, so that DataFusion's `information_schema` does not build every table.
    fn table_names(&self) -> Vec<String> {
        Vec::new()
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let Some(table) = TABLES.get(name) else { return Ok(None) };
        let snapshot = Arc::clone(&self.latest.lock());
        let rows = table.batch(&snapshot)?;
        Ok(Some(Arc::new(MemTable::try_new(rows.schema(), vec![vec![rows]])?)))
    }

    fn table_exist(&self, name: &str) -> bool {
        TABLES.contains_key(name)
    }
}
