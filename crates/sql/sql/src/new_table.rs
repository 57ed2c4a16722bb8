//! `CREATE TABLE`: checks its clauses, and writes the new table.
//!
//! Contract: a clause either has PostgreSQL's effect, or is refused.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use datafusion::{
    arrow::datatypes::{Field, Schema},
    common::{Constraint, plan_err},
    error::Result,
    logical_expr::{CreateMemoryTable, LogicalPlan},
    physical_plan::execute_stream,
    prelude::DataFrame,
    sql::sqlparser::ast::{
        ArrayElemTypeDef, CharacterLength, ColumnDef, ColumnOption, DataType, TableConstraint,
    },
};
use klamm_sql_core::{Statement, normalized_name};

use crate::{
    delta::{self, FileChanges, FileWriter, TableProperties},
    entry::TableDefinition,
    gc::{CatalogEntryData, StagedDataGuard},
    lossless,
    scope::Scope,
    table::StoredTable,
    write::plan_analyzed,
};

/// The time for which old versions of a table remain readable.
const HISTORY_RETENTION: Duration = Duration::from_hours(24);

/// The clauses of columns that DataFusion's plan lacks, by column name.
#[derive(Clone, Default)]
pub(crate) struct ColumnClauses {
    /// The SQL text of each `DEFAULT`.
    pub(crate) defaults: BTreeMap<String, String>,
    /// The `n` of each `VARCHAR(n)`.
    pub(crate) lengths: BTreeMap<String, u64>,
    pub(crate) not_null: BTreeSet<String>,
    /// A column whose type rounds times to fewer digits than microseconds have.
    rounded: Option<String>,
}

impl ColumnClauses {
    pub(crate) fn of(columns: &[ColumnDef]) -> Result<Self> {
        let mut clauses = Self::default();
        for column in columns {
            let name = normalized_name(&column.name);
            clauses.lengths.extend(length_of(&column.data_type)?.map(|length| (name.clone(), length)));
            if matches!(column.data_type, DataType::Timestamp(Some(..6), _)) {
                clauses.rounded = Some(name.clone());
            }
            for option in column.options.iter().map(|one| &one.option) {
                match option {
                    ColumnOption::Default(value) => {
                        _ = clauses.defaults.insert(name.clone(), Statement::portable_expression(value))
                    }
                    ColumnOption::NotNull => _ = clauses.not_null.insert(name.clone()),
                    ColumnOption::Null => {}
                    ColumnOption::PrimaryKey(key) if key.characteristics.is_none() => {}
                    ColumnOption::Collation(collation)
                        if ["\"C\"", "\"POSIX\"", "\"default\"", "ucs_basic"]
                            .contains(&collation.to_string().trim_start_matches("pg_catalog.")) => {}
                    ColumnOption::Collation(_) => {
                        return plan_err!(
                            "{option} is not supported: texts are ordered by code point, as with COLLATE \"C\""
                        );
                    }
                    ColumnOption::Generated { generation_expr: Some(_), .. } => {
                        return plan_err!("generated columns are not supported; compute {name} in a view");
                    }
                    ColumnOption::Generated { .. } | ColumnOption::Identity(_) => return refuse_sequence(),
                    other => return refuse_constraint(other),
                }
            }
        }
        Ok(clauses)
    }

    pub(crate) fn check_for_table(&self) -> Result<()> {
        match &self.rounded {
            Some(name) => plan_err!(
                "a table's times have microseconds, and are not rounded: leave out the precision of {name}"
            ),
            None => Ok(()),
        }
    }

    pub(crate) fn check_for_topic(&self) -> Result<()> {
        if self.defaults.is_empty() && self.lengths.is_empty() && self.not_null.is_empty() {
            return Ok(());
        }
        plan_err!(
            "a column of a topic has no DEFAULT, no NOT NULL and no length, because any producer can write its records"
        )
    }
}

pub(crate) fn check_constraints(constraints: &[TableConstraint]) -> Result<()> {
    let is_plain_key = |one: &&TableConstraint| matches!(one, TableConstraint::PrimaryKey(key) if key.characteristics.is_none());
    constraints.iter().find(|one| !is_plain_key(one)).map_or(Ok(()), refuse_constraint)
}

fn refuse_constraint<T>(clause: impl std::fmt::Display) -> Result<T> {
    plan_err!(
        "{clause} is not supported: a table has DEFAULT, NOT NULL and one PRIMARY KEY, and no UNIQUE, CHECK or REFERENCES"
    )
}

fn refuse_sequence<T>() -> Result<T> {
    plan_err!(
        "there are no sequences, so no SERIAL and no identity columns; set the numbers yourself, or use TEXT DEFAULT uuid()"
    )
}

/// Returns the `n` of a `VARCHAR(n)`, and fails for a type whose meaning no column keeps.
fn length_of(data_type: &DataType) -> Result<Option<u64>> {
    match data_type {
        DataType::Varchar(Some(CharacterLength::IntegerLength { length, .. }))
        | DataType::CharVarying(Some(CharacterLength::IntegerLength { length, .. }))
        | DataType::CharacterVarying(Some(CharacterLength::IntegerLength { length, .. })) => {
            Ok(Some(*length))
        }
        DataType::Char(_) | DataType::Character(_) => {
            plan_err!(
                "{data_type} is not supported, because texts are never padded with spaces; use VARCHAR(n) or TEXT"
            )
        }
        DataType::Custom(name, _) if name.to_string().to_lowercase().contains("serial") => refuse_sequence(),
        DataType::Array(
            ArrayElemTypeDef::SquareBracket(item, _)
            | ArrayElemTypeDef::AngleBracket(item)
            | ArrayElemTypeDef::Parenthesis(item),
        ) if length_of(item)?.is_some() => plan_err!("the items of a list have no length; use TEXT[]"),
        _ => Ok(None),
    }
}

/// A new table that has no rows yet, and that the catalog does not refer to.
pub(crate) struct EmptyTable {
    pub(crate) definition: TableDefinition,
    pub(crate) staged: Arc<StagedDataGuard>,
    lengths: BTreeMap<String, u64>,
    /// The analyzed query of `AS SELECT`.
    rows: Option<DataFrame>,
}

impl EmptyTable {
    pub(crate) async fn create(
        scope: &Scope,
        name: &str,
        plan: CreateMemoryTable,
        clauses: ColumnClauses,
    ) -> Result<Self> {
        let (state, is_declared) =
            (scope.context.state(), matches!(*plan.input, LogicalPlan::EmptyRelation(_)));
        // The column types of a query are final only after the analyzer has run.
        let input = klamm_sql_core::exact::analyze(&state, Arc::unwrap_or_clone(plan.input))?;
        let mut rows = DataFrame::new(state, input);
        if is_declared {
            rows.schema().fields().iter().try_for_each(|field| delta::stored_type(field).map(drop))?;
        } else {
            rows = lossless::add_new_table_checks(rows, &scope.progress.warnings)?;
        }
        let rows = delta::cast_to_delta_types(rows)?;
        let fields = rows.schema().fields();
        let primary_key: Vec<_> = match &plan.constraints[..] {
            _ if fields.is_empty() => return plan_err!("a table needs a column"),
            [] => Vec::new(),
            [Constraint::PrimaryKey(columns)] => {
                columns.iter().map(|column| fields[*column].name().clone()).collect()
            }
            _ => return plan_err!("a table has at most one PRIMARY KEY"),
        };
        let column = |field: &Arc<Field>| {
            let is_nullable = !clauses.not_null.contains(field.name()) && !primary_key.contains(field.name());
            Field::new(field.name(), field.data_type().clone(), is_nullable)
        };
        let schema = Schema::new(fields.iter().map(column).collect::<Vec<_>>());
        let id = scope.shared.new_table_id(name);
        let data = CatalogEntryData { id: id.clone(), is_view: false };
        let staged = Arc::new(StagedDataGuard::start(&scope.shared, data).await?);
        scope.shared.store()?.table(&id).create(&schema, None, HISTORY_RETENTION).await?;
        let definition = TableDefinition { id, primary_key, defaults: clauses.defaults };
        Ok(Self { definition, staged, lengths: clauses.lengths, rows: (!is_declared).then_some(rows) })
    }

    /// Adds the table's properties and first rows to the transaction, which must already have the table.
    pub(crate) async fn fill(self, scope: &Scope, name: &str) -> Result<()> {
        if self.rows.is_none() && self.lengths.is_empty() {
            return Ok(());
        }
        let table = StoredTable::open(scope, name, self.definition).await?;
        let (schema, properties) =
            (table.stored_schema()?, TableProperties { lengths: self.lengths, ..TableProperties::default() });
        let mut files = FileChanges::default();
        if !properties.lengths.is_empty() {
            files =
                Box::pin(delta::redefine_table(&table.delta, Arc::clone(&schema), &properties, None)).await?;
        }
        if let Some((state, plan)) = self.rows.map(DataFrame::into_parts) {
            let rows = execute_stream(plan_analyzed(&state, plan).await?, state.task_ctx())?;
            files.added = FileWriter::new(&table.delta, schema, &properties)?.write_all(rows).await?;
            files.changes_rows = true;
        }
        Box::pin(table.stage(scope, files, true)).await
    }
}
