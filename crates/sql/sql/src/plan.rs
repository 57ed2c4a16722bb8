//! Turns the text of a statement into a `PlannedStatement`. Planning has no side effects on tables, topics or the catalog.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::RecordBatch,
        datatypes::{Field, Fields, Schema},
    },
    common::plan_err,
    datasource::MemTable,
    error::Result,
    logical_expr::{CreateMemoryTable, DdlStatement, LogicalPlan},
    prelude::DataFrame,
    sql::{
        parser::Statement as Parsed,
        sqlparser::ast::{
            self, AlterTableOperation, ObjectName, ObjectType, RenameTableNameKind, SchemaName,
            Statement as Ansi,
        },
    },
};
use klamm_sql_core::{json, quoted, windows::WindowAssigner};
use serde_json::Value;

use crate::entry::stored_query;
use crate::{
    ErrorKind, Statement,
    alter::NewColumns,
    continuous,
    delta::cast_to_delta_types,
    entry::{CatalogEntry, ObjectKind},
    index::NewIndex,
    new_table::{ColumnClauses, check_constraints},
    options::Options,
    rename::Rename,
    scope::Scope,
    show::Show,
    syntax::unqualified_table_name,
    topic::TopicTable,
    write::TableWrite,
};

/// A planned statement that is ready to execute.
pub(crate) enum PlannedStatement {
    /// A query, or a statement that writes to a topic or a file.
    Run(Box<LogicalPlan>),
    Write(Box<TableWrite>),
    Truncate(Vec<TableWrite>),
    /// A statement whose effect is already there.
    Nothing,
    Rename(Rename),
    Show(Show),
    Create {
        name: String,
        if_exists: IfExists,
        object: NewCatalogObject,
    },
    Drop {
        kind: ObjectKind,
        names: Vec<String>,
        if_exists: bool,
        cascade: bool,
    },
    AddColumns(NewColumns),
    CreateIndex(NewIndex),
    DropIndexes {
        names: Vec<String>,
        table: Option<String>,
        if_exists: bool,
    },
    Pause {
        name: String,
        is_paused: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfExists {
    Fail,
    Keep,
    Replace,
}

/// The object that a `CREATE` statement defines.
pub(crate) enum NewCatalogObject {
    Table {
        plan: CreateMemoryTable,
        clauses: ColumnClauses,
        is_temporary: bool,
    },
    Topic {
        columns: Fields,
        /// The query of `AS SELECT`.
        rows: Option<Arc<LogicalPlan>>,
        options: Options,
    },
    Materialized {
        query: String,
        options: Options,
    },
    /// A view or an external table. It has no data, so its catalog entry with the SQL text is all that is created.
    CatalogEntry(CatalogEntry),
}

impl NewCatalogObject {
    pub(crate) fn kind(&self) -> ObjectKind {
        match self {
            Self::Table { .. } | Self::Topic { .. } => ObjectKind::Table,
            Self::Materialized { .. } => ObjectKind::MaterializedView,
            Self::CatalogEntry(entry) => entry.object_kind(),
        }
    }
}

impl Scope {
    pub(crate) async fn plan(&self, statement: &Statement) -> Result<PlannedStatement> {
        match statement.words()[..] {
            ["show", what] if let Some(show) = Show::named(what) => return Ok(PlannedStatement::Show(show)),
            [verb @ ("pause" | "resume"), name]
            | [verb @ ("pause" | "resume"), "materialized", "view", name] => {
                return Ok(PlannedStatement::Pause { name: name.to_owned(), is_paused: verb == "pause" });
            }
            // The parser knows `RENAME` only for tables, and PostgreSQL's `ALTER TABLE` renames views too.
            ["alter", "view", ref rest @ ..] if rest.contains(&"rename") => {
                let mut text = statement.to_string();
                let at = text.to_ascii_lowercase().find("view").unwrap_or_default();
                text.replace_range(at..at + "view".len(), "TABLE");
                if let PlannedStatement::Rename(rename) = Box::pin(self.plan(&Statement::one(&text)?)).await?
                {
                    return Ok(PlannedStatement::Rename(Rename { is_view: true, ..rename }));
                }
            }
            _ => {}
        }
        let parsed = match self.dialect.as_ref().and_then(|dialect| dialect.parse(statement)) {
            Some(parsed) => Parsed::Statement(Box::new(parsed)),
            None => statement.parse()?,
        };
        match &parsed {
            Parsed::CreateExternalTable(table) => {
                let plan = self.plan_text(&statement.to_string()).await?;
                self.external_table(&plan).await?;
                let entry = CatalogEntry::External { statement: statement.to_string() };
                return create_action(
                    &table.name,
                    table.or_replace,
                    table.if_not_exists,
                    NewCatalogObject::CatalogEntry(entry),
                );
            }
            Parsed::Statement(ansi) => match &**ansi {
                Ansi::CreateTable(table) => return Box::pin(self.plan_table(table)).await,
                Ansi::CreateView(view) => return Box::pin(self.plan_view(view)).await,
                Ansi::AlterTable(table) if let Some(rename) = as_rename(table)? => {
                    return Ok(PlannedStatement::Rename(rename));
                }
                Ansi::Truncate(truncate) => return Box::pin(self.plan_truncate(truncate)).await,
                Ansi::CreateSchema { schema_name, if_not_exists, .. } => {
                    return match schema_name {
                        SchemaName::Simple(name)
                            if unqualified_table_name(name).is_ok_and(|name| name == "public") =>
                        {
                            match if_not_exists {
                                true => Ok(PlannedStatement::Nothing),
                                false => {
                                    Err(ErrorKind::Exists.with_message("there is a schema public already"))
                                }
                            }
                        }
                        _ => plan_err!("there is only the schema public, and no other can be created"),
                    };
                }
                Ansi::AlterTable(table) => {
                    return Box::pin(self.plan_alter(table)).await.map(PlannedStatement::AddColumns);
                }
                Ansi::CreateIndex(index) => return NewIndex::of(index).map(PlannedStatement::CreateIndex),
                Ansi::Drop { object_type: ObjectType::Index, names, table, if_exists, .. } => {
                    return Ok(PlannedStatement::DropIndexes {
                        names: names.iter().map(unqualified_table_name).collect::<Result<_>>()?,
                        table: table.as_ref().map(unqualified_table_name).transpose()?,
                        if_exists: *if_exists,
                    });
                }
                Ansi::Drop {
                    object_type: kind @ (ObjectType::Table | ObjectType::View | ObjectType::MaterializedView),
                    names,
                    if_exists,
                    cascade,
                    ..
                } => {
                    return Ok(PlannedStatement::Drop {
                        kind: match kind {
                            ObjectType::View => ObjectKind::View,
                            ObjectType::MaterializedView => ObjectKind::MaterializedView,
                            _ => ObjectKind::Table,
                        },
                        names: names.iter().map(unqualified_table_name).collect::<Result<_>>()?,
                        if_exists: *if_exists,
                        cascade: *cascade,
                    });
                }
                other => {
                    if let Some(write) = Box::pin(self.plan_table_write(other)).await? {
                        return Ok(PlannedStatement::Write(Box::new(write)));
                    }
                }
            },
            _ => {}
        }
        Ok(PlannedStatement::Run(Box::new(self.plan_parsed(parsed, WindowAssigner::Query).await?.0)))
    }

    async fn plan_table(&self, table: &ast::CreateTable) -> Result<PlannedStatement> {
        let mut plain = table.clone();
        let options = Options::take(
            &mut plain.table_options,
            &["format", "topic", "schema", "schema_id", "partitions", "decimal_handling_mode"],
        )?;
        // Plan under a placeholder name, so that an existing object with the real name, which may be broken, is not opened.
        plain.name = ast::Ident::new("new table").into();
        let is_temporary = std::mem::take(&mut plain.temporary);
        plain.global.take_if(|_| is_temporary);
        plain.on_commit.take_if(|on_commit| is_temporary && *on_commit == ast::OnCommit::PreserveRows);
        let clauses = ColumnClauses::of(&table.columns)?;
        check_constraints(&table.constraints)?;
        let plan = self.plan_table_without_options(plain).await?;
        let object = if options.is_empty() {
            clauses.check_for_table()?;
            NewCatalogObject::Table { plan, clauses, is_temporary }
        } else if is_temporary || !plan.constraints.is_empty() {
            return plan_err!("a table over a topic is not temporary, and has no primary key");
        } else if table.query.is_none() {
            clauses.check_for_topic()?;
            NewCatalogObject::Topic { columns: plan.input.schema().fields().clone(), options, rows: None }
        } else {
            clauses.check_for_topic()?;
            if !matches!(options.text("format"), None | Some("json" | "csv"))
                || options.text("schema").is_some()
            {
                return plan_err!(
                    "AS SELECT fills a topic of the format json or csv; otherwise create the topic, then INSERT"
                );
            }
            let state = self.context.state();
            let analyzed = klamm_sql_core::exact::analyze(&state, LogicalPlan::clone(&plan.input))?;
            let stored = cast_to_delta_types(DataFrame::new(state, analyzed))?;
            let nullable = |field: &Arc<Field>| Field::new(field.name(), field.data_type().clone(), true);
            let columns = stored.schema().fields().iter().map(nullable).collect();
            NewCatalogObject::Topic { columns, options, rows: Some(plan.input) }
        };
        create_action(&table.name, table.or_replace, table.if_not_exists, object)
    }

    async fn plan_truncate(&self, truncate: &ast::Truncate) -> Result<PlannedStatement> {
        if truncate.partitions.is_some() || truncate.on_cluster.is_some() || truncate.if_exists {
            return plan_err!("expected TRUNCATE and the names of tables");
        }
        // `CASCADE` and `RESTART IDENTITY` have nothing to do, because there are no foreign keys and no sequences.
        let mut writes = Vec::new();
        for target in &truncate.table_names {
            let name = unqualified_table_name(&target.name)?;
            match self.open_for_write(&name, false).await? {
                Some(table) => writes.push(TableWrite::truncate(table)),
                None if self.find(&name).await?.is_none() => {
                    return Err(self.table_not_found_error(&name).await);
                }
                None if self.has_topic(&name).await? => {
                    return plan_err!("{name} is a topic, which takes INSERT only");
                }
                None => return plan_err!("{name} can only be read"),
            }
        }
        Ok(PlannedStatement::Truncate(writes))
    }

    /// Plans a `CREATE TABLE` without options.
    pub(crate) async fn plan_table_without_options(
        &self,
        table: ast::CreateTable,
    ) -> Result<CreateMemoryTable> {
        let parsed = Parsed::Statement(Box::new(Ansi::CreateTable(table)));
        match Box::pin(self.plan_parsed(parsed, WindowAssigner::Query)).await?.0 {
            LogicalPlan::Ddl(DdlStatement::CreateMemoryTable(plan)) => Ok(plan),
            _ => plan_err!("this form of CREATE TABLE is not supported"),
        }
    }

    async fn plan_view(&self, view: &ast::CreateView) -> Result<PlannedStatement> {
        let options = Options::take(&mut view.options.clone(), continuous::VIEW_OPTIONS)?;
        let query = match Vec::from_iter(view.columns.iter().map(ToString::to_string)) {
            names if names.is_empty() => view.query.to_string(),
            names => format!("SELECT * FROM ({}) AS renamed ({})", view.query, names.join(", ")),
        };
        let has_other_clauses = view.or_alter
            || view.secure
            || view.temporary
            || view.with_no_schema_binding
            || view.copy_grants
            || view.comment.is_some()
            || view.to.is_some()
            || view.params.is_some()
            || !view.cluster_by.is_empty();
        if has_other_clauses || if view.materialized { !view.columns.is_empty() } else { !options.is_empty() }
        {
            return plan_err!(
                "expected CREATE VIEW name AS SELECT …, or CREATE MATERIALIZED VIEW name WITH (…) AS SELECT …"
            );
        }
        let object = match view.materialized {
            true => NewCatalogObject::Materialized { query, options },
            false => {
                if !is_query(&self.plan_text(&query).await?) {
                    return plan_err!("a view needs a SELECT");
                }
                NewCatalogObject::CatalogEntry(CatalogEntry::View { query: stored_query::new(&query) })
            }
        };
        create_action(&view.name, view.or_replace, view.if_not_exists, object)
    }

    /// Plans an `INSERT` of JSON objects. A column that appears in none of the objects gets its default.
    pub(crate) async fn plan_json_insert(&self, name: &str, rows: &[Value]) -> Result<PlannedStatement> {
        let Some(table) = self.resolve_insert_target(name).await? else {
            return Err(self.table_not_found_error(name).await);
        };
        let schema = table.schema();
        let is_given = |name: &str| {
            table.get_column_default(name).is_none() || rows.iter().any(|row| row.get(name).is_some())
        };
        let fields = table.downcast_ref::<TopicTable>().map_or(schema.fields().clone(), TopicTable::fields);
        let fields: Vec<_> = fields.iter().filter(|field| is_given(field.name())).cloned().collect();
        self.plan_batch_insert(name, vec![json::rows(&Arc::new(Schema::new(fields)), rows)?]).await
    }

    /// Plans an `INSERT` of record batches, whose columns are matched to the table's by name.
    pub(crate) async fn plan_batch_insert(
        &self,
        name: &str,
        rows: Vec<RecordBatch>,
    ) -> Result<PlannedStatement> {
        let Some(schema) = rows.first().map(RecordBatch::schema) else {
            return plan_err!("there is no batch");
        };
        let columns: Vec<_> = schema.fields().iter().map(|field| quoted(field.name())).collect();
        self.bind_table("new rows", Arc::new(MemTable::try_new(schema, vec![rows])?));
        let insert =
            format!("INSERT INTO {} ({}) SELECT * FROM \"new rows\"", quoted(name), columns.join(", "));
        Box::pin(self.plan(&Statement::one(&insert)?)).await
    }
}

fn as_rename(statement: &ast::AlterTable) -> Result<Option<Rename>> {
    let (column, to) = match &statement.operations[..] {
        [AlterTableOperation::RenameColumn { old_column_name, new_column_name }] => {
            (Some(old_column_name.clone()), new_column_name.clone())
        }
        [
            AlterTableOperation::RenameTable {
                table_name: RenameTableNameKind::To(name) | RenameTableNameKind::As(name),
            },
        ] => (None, ast::Ident::with_quote('"', unqualified_table_name(name)?)),
        _ => return Ok(None),
    };
    let name = unqualified_table_name(&statement.name)?;
    Ok(Some(Rename { name, if_exists: statement.if_exists, is_view: false, column, to }))
}

fn create_action(
    name: &ObjectName,
    or_replace: bool,
    if_not_exists: bool,
    object: NewCatalogObject,
) -> Result<PlannedStatement> {
    let if_exists = match (or_replace, if_not_exists) {
        (false, false) => IfExists::Fail,
        (false, true) => IfExists::Keep,
        (true, false) => IfExists::Replace,
        (true, true) => return plan_err!("OR REPLACE and IF NOT EXISTS exclude each other"),
    };
    Ok(PlannedStatement::Create { name: unqualified_table_name(name)?, if_exists, object })
}

pub(crate) fn is_query(plan: &LogicalPlan) -> bool {
    !matches!(
        plan,
        LogicalPlan::Dml(_) | LogicalPlan::Ddl(_) | LogicalPlan::Copy(_) | LogicalPlan::Statement(_)
    )
}

impl PlannedStatement {
    /// Returns true if the action changes anything. That includes `EXPLAIN ANALYZE` of a write, which is a query but executes its
    /// statement.
    pub(crate) fn writes(&self) -> bool {
        let Self::Run(plan) = self else { return !matches!(self, Self::Show(_)) };
        let mut executed = &**plan;
        while let LogicalPlan::Analyze(analyze) = executed {
            executed = &analyze.input;
        }
        !is_query(executed)
    }

    pub(crate) fn is_query(&self) -> bool {
        match self {
            Self::Run(plan) => is_query(plan),
            Self::Write(write) => write.returns_rows(),
            other => matches!(other, Self::Show(_)),
        }
    }
}
