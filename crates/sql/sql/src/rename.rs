//! `ALTER TABLE … RENAME TO` and `RENAME COLUMN`.
//!
//! Contract: a table keeps its directory. A view that reads a renamed object follows it in the same commit, or the statement is refused.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    arrow::datatypes::{Field, Schema},
    common::plan_err,
    error::Result,
    prelude::ident,
    sql::sqlparser::ast::Ident,
};
use klamm_sql_core::normalized_name;

use crate::{
    Access, ErrorKind, delta,
    dependents::following_rename,
    entry::{CatalogEntry, ObjectKind},
    scope::Scope,
    syntax::{check_name, find_column},
    table::StoredTable,
};

/// A parsed `ALTER TABLE … RENAME` or `ALTER VIEW … RENAME`.
#[derive(Clone)]
pub(crate) struct Rename {
    pub(crate) name: String,
    pub(crate) if_exists: bool,
    pub(crate) is_view: bool,
    /// The column to rename. `None` renames the object.
    pub(crate) column: Option<Ident>,
    pub(crate) to: Ident,
}

impl Scope {
    pub(crate) async fn rename(
        &self,
        Rename { name, if_exists, is_view, column, to }: &Rename,
    ) -> Result<()> {
        let entry = match self.entry(name).await? {
            Some(entry) => entry,
            None if self.has_topic(name).await? => {
                return plan_err!("{name} is a topic, which can't be renamed");
            }
            None if *if_exists => return Ok(()),
            None => return Err(self.table_not_found_error(name).await),
        };
        self.check_access(Access::Alter, name)?;
        if *is_view && entry.object_kind() != ObjectKind::View {
            return plan_err!("{name} is not a view");
        }
        match (&entry, column) {
            (CatalogEntry::Table(_) | CatalogEntry::View { .. }, None) => {
                self.rename_object(name, entry, &normalized_name(to)).await
            }
            (CatalogEntry::Table(_), Some(column)) => {
                Box::pin(self.rename_column(name, entry, column, &normalized_name(to))).await
            }
            (other, _) => plan_err!("{name} is a {}: create it again with the new name", other.kind()),
        }
    }

    async fn rename_object(&self, old: &str, entry: CatalogEntry, new: &str) -> Result<()> {
        check_name(new)?;
        // The rows come under the rights of the new name, so this is a read, a `DROP` and a `CREATE`.
        for (access, name) in
            [(Access::Read, old), (Access::Delete, old), (Access::Create, new), (Access::Describe, new)]
        {
            self.check_access(access, name)?;
        }
        if self.entry(new).await?.is_some() || self.has_topic(new).await? {
            return Err(
                ErrorKind::Exists.with_message(format!("there is a table, view or topic {new} already"))
            );
        }
        {
            let changes = &mut self.transaction.lock().changes;
            if let Some(table) = entry.table_id().and_then(|id| changes.tables.get_mut(id)) {
                new.clone_into(&mut table.name);
            }
            if let Some(table) = changes.temporary.remove(old) {
                changes.temporary.insert(new.to_owned(), table);
                return Ok(());
            }
        }
        for (name, view) in self.dependents(old).await? {
            let after = following_rename(&name, &view, old, new)?;
            self.transaction.lock().changes.follow(
                &name,
                view,
                Some(after),
                Some((old.to_owned(), new.to_owned())),
            );
        }
        let changes = &mut self.transaction.lock().changes;
        changes
            .audit
            .extend([("renamed", entry.kind(), old.to_owned()), ("created", entry.kind(), new.to_owned())]);
        changes.set_entry(new, None, Some(entry.clone()));
        changes.set_entry(old, Some(entry), None).is_unbound = true;
        Ok(())
    }

    /// Rewrites the table, because Parquet files name their columns.
    async fn rename_column(&self, name: &str, entry: CatalogEntry, column: &Ident, new: &str) -> Result<()> {
        let CatalogEntry::Table(mut definition) = entry.clone() else {
            return plan_err!("{name} is not a table");
        };
        let is_temporary = self.is_temporary(name);
        if !is_temporary && let Some((view, _)) = self.dependents(name).await?.first() {
            return Err(ErrorKind::HasDependents.with_message(format!(
                "{} reads {name}, and can't follow a column to another name; drop it first",
                self.describe_dependent(view)
            )));
        }
        self.lock_for_rewrite(&definition.id).await?;
        let table = StoredTable::open(self, name, definition.clone()).await?;
        let schema = table.stored_schema()?;
        let index = find_column(name, &schema, column)?;
        let old = schema.field(index).name();
        // Delta compares names without regard to case.
        if schema.fields().iter().any(|field| {
            field.name() == new || field.name() != old && field.name().to_lowercase() == new.to_lowercase()
        }) {
            return Err(ErrorKind::Exists.with_message(format!("{name} has a column {new} already")));
        }
        let renamed = |column: &String| if column == old { new.to_owned() } else { column.clone() };
        let fields = schema.fields().iter().map(|field| Field::clone(field).with_name(renamed(field.name())));
        let values = schema.fields().iter().map(|field| ident(field.name()).alias(renamed(field.name())));
        let mut properties = table.properties.clone();
        let indexed = properties.indexes.iter_mut().flat_map(|index| &mut index.columns);
        indexed.chain(&mut definition.primary_key).for_each(|column| *column = renamed(column));
        rename_key(&mut properties.defaults, old, new);
        rename_key(&mut properties.lengths, old, new);
        rename_key(&mut definition.defaults, old, new);
        let (rows, schema) =
            (table.rows(self)?.select(Vec::from_iter(values))?, Schema::new(Vec::from_iter(fields)));
        let files =
            Box::pin(delta::redefine_table(&table.delta, Arc::new(schema), &properties, Some(rows))).await?;
        table.stage(self, files, false).await?;
        let changes = &mut self.transaction.lock().changes;
        match changes.temporary.get_mut(name) {
            Some((temporary, _)) => *temporary = definition,
            None => {
                changes.set_entry(name, Some(entry), Some(CatalogEntry::Table(definition))).is_unbound = true;
                changes.audit.push(("altered", "table", name.to_owned()));
            }
        }
        Ok(())
    }
}

fn rename_key<T>(map: &mut BTreeMap<String, T>, old: &str, new: &str) {
    if let Some(value) = map.remove(old) {
        map.insert(new.to_owned(), value);
    }
}
