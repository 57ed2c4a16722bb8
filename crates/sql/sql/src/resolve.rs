//! Name resolution: a name refers to a catalog entry, or else to a topic, or else to a file.
//!
//! Invariant: a name is resolved only once per statement, so a statement sees one snapshot of each table.

use std::sync::Arc;

use datafusion::{catalog::TableProvider, common::plan_err, datasource::ViewTable, error::Result};
use futures_util::{FutureExt as _, future::BoxFuture};

use crate::{
    Access, Relation,
    debezium::DebeziumTable,
    entry::{CatalogEntry, stored_query},
    scope::Scope,
    table::StoredTable,
    topic::TopicTable,
};

/// The maximum nesting depth of views that are built on other views.
const VIEW_DEPTH_MAX: usize = 16;

impl Scope {
    /// Resolves every table, for a statement that queries the catalog itself. Tables that can't be read are skipped.
    pub(crate) async fn resolve_all_tables(&self) -> Result<()> {
        self.resolved.lock().has_all_tables = true;
        let names = self.names().await?;
        for name in &names {
            let _ = self.find(name).await;
        }
        if let Some(dialect) = &self.dialect {
            let state = self.context.state();
            let describe = |name: &String| {
                let entry = self.resolved.lock().entries.get(name).cloned();
                let table = self.resolved_table(name);
                let mut relation =
                    Relation::new(&state, name, entry.as_ref(), table.as_deref(), |access, name| {
                        self.is_allowed(access, name)
                    });
                relation.is_temporary = self.is_temporary(name);
                relation
            };
            dialect.describe(&self.context, &names.iter().map(describe).collect::<Vec<_>>());
        }
        Ok(())
    }

    /// Resolves a name to a table, and makes that table visible to the planner for the current statement.
    pub(crate) fn find<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Arc<dyn TableProvider>>>> {
        async move {
            if self.resolved.lock().depth > 0 && self.is_temporary(name) {
                return plan_err!("a view reads {name}, which a temporary table hides; drop that table");
            }
            if let Some(known) = self.resolved_table(name) {
                return Ok(Some(known));
            }
            if self.resolved.lock().depth == VIEW_DEPTH_MAX {
                return plan_err!(
                    "the view {name} is built on itself, or on more than {VIEW_DEPTH_MAX} other views"
                );
            }
            self.resolved.lock().depth += 1;
            let table = self.look_up(name).await;
            let mut found = self.resolved.lock();
            found.depth = found.depth.saturating_sub(1);
            Ok(table?.inspect(|table| _ = found.tables.insert(name.to_owned(), Arc::clone(table))))
        }
        .boxed()
    }

    async fn look_up(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let entry = self.entry(name).await?;
        self.resolved.lock().entries.extend(entry.clone().map(|entry| (name.to_owned(), entry)));
        // Tables and topics check the `Read` permission only when they are scanned, because a caller that only inserts also needs their
        // columns.
        if matches!(
            entry,
            Some(CatalogEntry::View { .. } | CatalogEntry::External { .. } | CatalogEntry::Materialized(_))
        ) {
            self.check_access(Access::Read, name)?;
        }
        Ok(Some(match entry {
            Some(CatalogEntry::Table(definition)) => {
                Arc::new(Box::pin(StoredTable::open(self, name, definition)).await?)
            }
            Some(CatalogEntry::Topic { topic, layout, debezium: Some(debezium) }) => {
                Arc::new(Box::pin(DebeziumTable::open(self, name, &topic, layout, &debezium)).await?)
            }
            Some(CatalogEntry::Topic { topic, layout, .. }) => {
                Arc::new(TopicTable::declared(self, name, &topic, layout).await?)
            }
            Some(CatalogEntry::View { query }) => Arc::new(ViewTable::new(
                self.plan_stored_view(&query).await?,
                Some(stored_query::read(&query)),
            )),
            Some(CatalogEntry::External { statement }) => {
                self.external_table(&self.plan_text(&statement).await?).await?
            }
            Some(CatalogEntry::Materialized(view)) => view.table(self).await?,
            None if self.has_topic(name).await? => Arc::new(TopicTable::open_undeclared(self, name).await?),
            None => return self.file_table(name).await,
        }))
    }
}
