//! `ALTER TABLE … ADD COLUMN`.
//!
//! Contract: a table receives all new columns, their defaults and their values in one commit. Its rows are rewritten only if a new column
//! has a default or is `NOT NULL`. A topic's declared columns are changed under the lock of its catalog entry.

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    arrow::datatypes::{Field, Schema},
    common::plan_err,
    error::Result,
    prelude::{DataFrame, Expr, cast, ident, lit},
    scalar::ScalarValue,
    sql::sqlparser::ast::{
        AlterTable, AlterTableOperation, ColumnDef, ColumnOption, Ident,
        helpers::stmt_create_table::CreateTableBuilder,
    },
};
use deltalake_core::DeltaTable;
use futures_util::FutureExt as _;

use crate::{
    Access, ErrorKind,
    delta::{self, TableProperties},
    entry::{CatalogEntry, TopicLayout, ValueFormat},
    lock::with_lock,
    scope::Scope,
    syntax::{column_defaults, unqualified_table_name},
    topic::hidden,
};

/// The columns that an `ALTER TABLE` statement adds.
#[derive(Clone)]
pub(crate) struct NewColumns {
    table: String,
    if_exists: bool,
    /// Each new column, with a flag that is true if it has `IF NOT EXISTS`.
    columns: Vec<(Arc<Field>, bool)>,
    /// The SQL text of each default value, keyed by column name.
    defaults: BTreeMap<String, String>,
}

impl NewColumns {
    /// Returns the new columns that are not among `existing`, and fails for a duplicate without `IF NOT EXISTS`. Names are compared
    /// case-insensitively, as in Delta.
    fn missing_from<'a>(&self, existing: impl Iterator<Item = &'a str>) -> Result<Vec<Arc<Field>>> {
        let (mut names, mut added): (Vec<_>, _) = (existing.map(str::to_lowercase).collect(), Vec::new());
        for (field, if_not_exists) in &self.columns {
            if !names.contains(&field.name().to_lowercase()) {
                names.push(field.name().to_lowercase());
                added.push(Arc::clone(field));
            } else if !if_not_exists {
                return Err(ErrorKind::Exists.with_message(format!(
                    "{} has a column {} already",
                    self.table,
                    field.name()
                )));
            }
        }
        Ok(added)
    }
}

impl Scope {
    pub(crate) async fn plan_alter(&self, statement: &AlterTable) -> Result<NewColumns> {
        let (mut columns, mut if_not_exists_flags) = (Vec::<ColumnDef>::new(), Vec::new());
        for operation in &statement.operations {
            let AlterTableOperation::AddColumn { if_not_exists, column_def, column_position: None, .. } =
                operation
            else {
                return plan_err!(
                    "ALTER TABLE can only ADD COLUMN at the end, and not {operation}; CREATE OR REPLACE TABLE … AS SELECT makes any change"
                );
            };
            let mut options = column_def.options.iter().map(|one| &one.option);
            if let Some(other) = options.find(|one| {
                !matches!(one, ColumnOption::Null | ColumnOption::NotNull | ColumnOption::Default(_))
            }) {
                return plan_err!("a new column can have DEFAULT and NOT NULL, and not {other}");
            }
            columns.push(column_def.clone());
            if_not_exists_flags.push(*if_not_exists);
        }
        let defaults = column_defaults(&columns);
        let table = CreateTableBuilder::new(Ident::new("new table").into()).columns(columns).build();
        let fields = self.plan_table_without_options(table).await?.input.schema().fields().clone();
        Ok(NewColumns {
            table: unqualified_table_name(&statement.name)?,
            if_exists: statement.if_exists,
            columns: fields.iter().cloned().zip(if_not_exists_flags).collect(),
            defaults,
        })
    }

    pub(crate) async fn add_columns(&self, new: NewColumns) -> Result<()> {
        let name = &new.table;
        let entry = match self.entry(name).await? {
            Some(entry) => entry,
            None if self.has_topic(name).await? => return reject_undeclared_columns(name),
            None if new.if_exists => return Ok(()),
            None => return Err(self.table_not_found_error(name).await),
        };
        self.check_access(Access::Alter, name)?;
        match &entry {
            CatalogEntry::Table(definition) => {
                let (delta, state) =
                    (self.shared.store()?.table(&definition.id), Arc::new(self.context.state()));
                delta.write(&state, |table| self.add_to_table(table, &new).boxed()).await?;
            }
            CatalogEntry::Topic { topic, .. } => Box::pin(self.add_to_topic(topic, new.clone())).await?,
            other => return plan_err!("{name} is a {}: create it again with the new column", other.kind()),
        }
        self.shared.host.audit(&self.caller, "altered", entry.kind(), name);
        Ok(())
    }

    async fn add_to_table(&self, table: DeltaTable, new: &NewColumns) -> Result<()> {
        let (old, mut properties) =
            (table.snapshot()?.snapshot().arrow_schema(), TableProperties::of(&table)?);
        let added = new.missing_from(old.fields().iter().map(|field| &**field.name()))?;
        if added.is_empty() {
            return Ok(());
        }
        let rows =
            self.context.read_table(delta::table_provider(&table, &Arc::new(self.context.state())).await?)?;
        let mut fields = old.fields().to_vec();
        let mut values: Vec<_> = fields.iter().map(|field| ident(field.name())).collect();
        let mut has_values = false;
        for field in added {
            let (column, data_type) = (field.name(), delta::stored_type(&field)?);
            let default = new.defaults.get(column);
            let value = default.map_or(Ok(lit(ScalarValue::Null)), |sql| self.default_value(sql))?;
            let value = cast(value, data_type.clone()).alias(column);
            if self.evaluates_to_null(&value).await? && !field.is_nullable() && has_rows(rows.clone()).await?
            {
                return plan_err!(
                    "the column {column} is NOT NULL, and {} has rows: give it a DEFAULT",
                    new.table
                );
            }
            has_values |= default.is_some() || !field.is_nullable();
            properties.defaults.extend(default.map(|sql| (column.clone(), sql.clone())));
            fields.push(Arc::new(Field::new(column, data_type, field.is_nullable())));
            values.push(value);
        }
        let rows = has_values.then(|| rows.select(values)).transpose()?;
        Box::pin(delta::redefine_table(&table, Arc::new(Schema::new(fields)), &properties, rows)).await
    }

    /// Returns true if the default value evaluates to NULL. Evaluating it also rejects a default that does not fit its column, even if the
    /// table is empty.
    async fn evaluates_to_null(&self, value: &Expr) -> Result<bool> {
        let row = self.context.read_empty()?.select([value.clone()])?.collect().await?;
        Ok(row.iter().any(|row| row.column(0).logical_null_count() > 0))
    }

    async fn add_to_topic(&self, topic: &str, new: NewColumns) -> Result<()> {
        if !new.defaults.is_empty() || new.columns.iter().any(|(field, _)| !field.is_nullable()) {
            return plan_err!(
                "a column of a topic has no DEFAULT and no NOT NULL: it is NULL where a record lacks it"
            );
        }
        let fields = new.columns.iter().map(|(field, _)| Arc::clone(field)).collect();
        let declared = TopicLayout::declared(self, topic, "json", None, &fields).await?.columns;
        let (shared, name) = (Arc::clone(&self.shared), new.table.clone());
        let change = async move {
            let (store, name) = (shared.store()?, &new.table);
            let Some(CatalogEntry::Topic { topic, mut layout, mut debezium }) = store.entry(name).await?
            else {
                return Err(ErrorKind::NotFound
                    .with_message(format!("another statement has dropped or replaced {name}")));
            };
            let (is_debezium, width) = (debezium.is_some(), layout.columns.len());
            let columns = match &mut debezium {
                Some(debezium) if !debezium.columns.is_empty() => &mut debezium.columns,
                None if matches!(
                    layout.format,
                    ValueFormat::Json | ValueFormat::Csv | ValueFormat::Registry(_)
                ) && layout.inference.is_none()
                    && !layout.has_reader_schemas() =>
                {
                    &mut layout.columns
                }
                _ => return reject_undeclared_columns(name),
            };
            for field in new.missing_from(columns.iter().map(|(name, _)| &**name).chain(hidden::ALL))? {
                // A Debezium table keeps the exact declared type, because a timestamp's precision determines the unit of numeric values.
                match is_debezium {
                    true => columns.push((field.name().clone(), field.data_type().to_string())),
                    false => columns.extend(declared.iter().find(|(name, _)| name == field.name()).cloned()),
                }
            }
            if layout.format == ValueFormat::Csv && layout.columns.len() > width {
                layout.earlier_widths.push(width);
            }
            store.replace(name, &CatalogEntry::Topic { topic, layout, debezium }).await
        };
        with_lock(&self.shared, &name, Box::pin(change)).await
    }
}

async fn has_rows(rows: DataFrame) -> Result<bool> {
    Ok(rows.limit(0, Some(1))?.count().await? > 0)
}

fn reject_undeclared_columns(name: &str) -> Result<()> {
    plan_err!(
        "the columns of {name} come from its records or its schema, and only declared ones can be added to: CREATE OR REPLACE TABLE declares them"
    )
}
