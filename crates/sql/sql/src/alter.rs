//! `ALTER TABLE … ADD COLUMN`.
//!
//! Contract: a table receives all new columns, their defaults and their values in one commit. Its rows are rewritten only if a new column
//! has a default or is `NOT NULL`. A topic's declared columns are part of its catalog entry.

use std::sync::Arc;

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

use crate::{
    Access, ErrorKind, delta,
    dependents::keeping_columns,
    entry::{CatalogEntry, TopicLayout, ValueFormat},
    new_table::ColumnClauses,
    scope::Scope,
    syntax::unqualified_table_name,
    table::StoredTable,
    topic::hidden,
};

/// The columns that an `ALTER TABLE` statement adds.
#[derive(Clone)]
pub(crate) struct NewColumns {
    table: String,
    if_exists: bool,
    /// Each new column, with a flag that is true if it has `IF NOT EXISTS`.
    columns: Vec<(Arc<Field>, bool)>,
    clauses: ColumnClauses,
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
                    "ALTER TABLE can only ADD COLUMN at the end or RENAME, and not {operation}; CREATE OR REPLACE TABLE … AS SELECT makes any change"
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
        let clauses = ColumnClauses::of(&columns)?;
        let table = CreateTableBuilder::new(Ident::new("new table").into()).columns(columns).build();
        let fields = self.plan_table_without_options(table).await?.input.schema().fields().clone();
        Ok(NewColumns {
            table: unqualified_table_name(&statement.name)?,
            if_exists: statement.if_exists,
            columns: fields.iter().cloned().zip(if_not_exists_flags).collect(),
            clauses,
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
        let kind = entry.kind();
        match entry {
            CatalogEntry::Table(definition) => {
                self.lock_for_rewrite(&definition.id).await?;
                let table = Box::pin(StoredTable::open(self, name, definition)).await?;
                Box::pin(self.add_to_table(&table, &new)).await?;
            }
            CatalogEntry::Topic { .. } => Box::pin(self.add_to_topic(entry, &new)).await?,
            _ => return plan_err!("{name} is a {kind}: create it again with the new column"),
        }
        self.transaction.lock().changes.audit.push(("altered", kind, name.clone()));
        Ok(())
    }

    /// Keeps new columns out of the views that read a table, as in PostgreSQL.
    async fn keep_views_bound(&self, table: &str, existing: &Schema, added: &[Arc<Field>]) -> Result<()> {
        let (existing, added) = (names(existing.fields()), names(added));
        for (name, view) in if self.is_temporary(table) { Vec::new() } else { self.dependents(table).await? }
        {
            let CatalogEntry::View { query: before } = &view else { continue };
            let kept = match keeping_columns(before, table, &existing, &added) {
                Ok(None) => continue,
                kept => kept.ok().flatten(),
            };
            // A view that groups by the primary key needs the table itself.
            let is_valid = async |query: &str| Box::pin(self.plan_stored_view(query)).await.is_ok();
            match kept {
                Some(query) if is_valid(&query).await || !is_valid(before).await => {
                    self.transaction.lock().changes.set_entry(
                        &name,
                        Some(view),
                        Some(CatalogEntry::View { query }),
                    );
                }
                _ => {
                    let view = self.describe_dependent(&name);
                    return Err(ErrorKind::HasDependents.with_message(format!(
                        "a new column could change the rows of {view}; drop it first"
                    )));
                }
            }
        }
        Ok(())
    }

    async fn add_to_table(&self, table: &StoredTable, new: &NewColumns) -> Result<()> {
        new.clauses.check_for_table()?;
        let (old, mut properties) = (table.stored_schema()?, table.properties.clone());
        let added = new.missing_from(old.fields().iter().map(|field| &**field.name()))?;
        if added.is_empty() {
            return Ok(());
        }
        self.keep_views_bound(&new.table, &old, &added).await?;
        let rows = table.rows(self)?;
        let mut fields = old.fields().to_vec();
        let mut values: Vec<_> = fields.iter().map(|field| ident(field.name())).collect();
        let mut has_values = false;
        for field in added {
            let (column, data_type) = (field.name(), delta::stored_type(&field)?);
            let default = new.clauses.defaults.get(column);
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
            properties
                .lengths
                .extend(new.clauses.lengths.get(column).map(|length| (column.clone(), *length)));
            fields.push(Arc::new(Field::new(column, data_type, field.is_nullable())));
            values.push(value);
        }
        let rows = has_values.then(|| rows.select(values)).transpose()?;
        let schema = Arc::new(Schema::new(fields));
        table
            .stage(
                self,
                Box::pin(delta::redefine_table(&table.delta, schema, &properties, rows)).await?,
                false,
            )
            .await
    }

    /// Returns true if the default value evaluates to NULL. Evaluating it also rejects a default that does not fit its column, even if the
    /// table is empty.
    async fn evaluates_to_null(&self, value: &Expr) -> Result<bool> {
        let row = self.context.read_empty()?.select([value.clone()])?.collect().await?;
        Ok(row.iter().any(|row| row.column(0).logical_null_count() > 0))
    }

    async fn add_to_topic(&self, entry: CatalogEntry, new: &NewColumns) -> Result<()> {
        new.clauses.check_for_topic()?;
        let name = &new.table;
        let CatalogEntry::Topic { topic, mut layout, mut debezium } = entry.clone() else {
            return reject_undeclared_columns(name);
        };
        let fields = new.columns.iter().map(|(field, _)| Arc::clone(field)).collect();
        let declared = TopicLayout::declared(self, &topic, "json", None, &fields).await?.columns;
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
        let changed = CatalogEntry::Topic { topic, layout, debezium };
        self.transaction.lock().changes.set_entry(name, Some(entry), Some(changed));
        Ok(())
    }
}

fn names(fields: &[Arc<Field>]) -> Vec<&str> {
    fields.iter().map(|field| field.name().as_str()).collect()
}

async fn has_rows(rows: DataFrame) -> Result<bool> {
    Ok(rows.limit(0, Some(1))?.count().await? > 0)
}

fn reject_undeclared_columns(name: &str) -> Result<()> {
    plan_err!(
        "the columns of {name} come from its records or its schema, and only declared ones can be added to: CREATE OR REPLACE TABLE declares them"
    )
}
