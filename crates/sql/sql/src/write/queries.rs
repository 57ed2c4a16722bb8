//! Plans `INSERT`, `UPDATE` and `DELETE` on a stored table as queries.
//!
//! `UPDATE` and `DELETE` select the ids of their rows. `ON CONFLICT` is an update from the proposed rows, and an insert of those that match
//! no stored row.

use std::{ops::ControlFlow, sync::Arc};

use datafusion::{
    arrow::datatypes::{Field, SchemaRef},
    catalog::TableProvider,
    common::{plan_datafusion_err, plan_err},
    datasource::{MemTable, provider_as_source},
    error::Result,
    logical_expr::{self, DmlStatement, LogicalPlan, Projection, WriteOp},
    sql::{
        parser::Statement as Parsed,
        sqlparser::{
            ast::{
                Assignment, AssignmentTarget, ConflictTarget, Delete, Expr, FromTable, Ident, Insert,
                ObjectName, OnConflict, OnConflictAction, OnInsert, Query, Select, SelectItem, SetExpr,
                SqliteOnConflict, Statement as Ansi, TableFactor, TableObject, TableWithJoins, Update,
                UpdateTableFromKind, VisitMut as _, With, visit_expressions,
            },
            dialect::GenericDialect,
            parser::Parser,
        },
    },
};
use klamm_sql_core::{normalized_name, postgres::assign, quoted, windows::WindowAssigner};

use super::{
    BufferedPlan, ChangedRows, RepeatedKeys, TableWrite,
    numbered::{NumberedRows, ROW_ID_COLUMN},
};
use crate::{
    Access, Statement,
    dependents::SchemaRemover,
    entry::CatalogEntry,
    scope::Scope,
    syntax::{find_column, unqualified_table_name},
    table::StoredTable,
};

// These names have a space, which no table's name has.
const NUMBERED_TABLE: &str = "stored rows";
const PROPOSED_TABLE: &str = "proposed rows";
const WRITTEN_TABLE: &str = "written rows";

/// Plans the queries of one statement.
struct WritePlanner<'a> {
    scope: &'a Scope,
    write: TableWrite,
    name: String,
    /// The name by which the statement refers to its table, quoted.
    alias: String,
    schema: SchemaRef,
    with: Option<With>,
}

/// The clauses that select and change stored rows.
struct ChangeClauses {
    /// The new value of each column, where it has one. `None` for a `DELETE`.
    values: Option<Vec<Option<Expr>>>,
    from: Vec<TableWithJoins>,
    condition: Option<Expr>,
}

impl Scope {
    /// Returns `None` if the statement is no write to a stored table.
    pub(crate) async fn plan_table_write(&self, statement: &Ansi) -> Result<Option<TableWrite>> {
        let (statement, with) = match statement {
            Ansi::Query(query) => match &*query.body {
                SetExpr::Insert(write) | SetExpr::Update(write) | SetExpr::Delete(write) => {
                    (write, query.with.clone())
                }
                _ => return Ok(None),
            },
            other => (other, None),
        };
        let (target, returning) = match statement {
            Ansi::Insert(Insert { table: TableObject::TableName(name), table_alias, returning, .. }) => {
                (Some((name, table_alias.as_ref().map(|alias| &alias.alias))), returning)
            }
            Ansi::Update(Update { table, returning, .. }) => (plain_table(table), returning),
            Ansi::Delete(Delete {
                from: FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from),
                returning,
                ..
            }) => (if let [table] = &from[..] { plain_table(table) } else { None }, returning),
            _ => return Ok(None),
        };
        let Some((name, alias)) = target else {
            return plan_err!("UPDATE and DELETE name one table; join others with FROM or USING");
        };
        let name = unqualified_table_name(name)?;
        let only_appends = matches!(statement, Ansi::Insert(insert)
            if insert.on.is_none() && insert.or.is_none() && !insert.replace_into && !insert.overwrite);
        let Some(table) = self.open_for_write(&name, only_appends).await? else { return Ok(None) };
        if returning.is_some() {
            self.check_access(Access::Read, &name)?;
        }
        let mut planner = WritePlanner {
            scope: self,
            schema: table.schema(),
            write: TableWrite::new(table),
            alias: quoted(&alias.map_or(name.clone(), normalized_name)),
            name,
            with,
        };
        if let Some(items) = returning {
            Box::pin(planner.plan_returning(items.clone())).await?;
        }
        match statement.clone() {
            Ansi::Insert(insert) => Box::pin(planner.plan_insert(insert)).await?,
            Ansi::Update(update) => Box::pin(planner.plan_update(update)).await?,
            Ansi::Delete(delete) => Box::pin(planner.plan_delete(delete)).await?,
            _ => unreachable!("other statements have returned"),
        }
        Ok(Some(planner.write))
    }

    /// Resolves the target of a write, and checks the caller's rights. Returns `None` if it is no stored table.
    pub(crate) async fn open_for_write(
        &self,
        name: &str,
        only_appends: bool,
    ) -> Result<Option<Arc<dyn TableProvider>>> {
        let Some(CatalogEntry::Table(definition)) = self.entry(name).await? else { return Ok(None) };
        self.check_access(Access::Write, name)?;
        if !only_appends {
            self.check_access(Access::Read, name)?;
            self.lock_for_rewrite(&definition.id).await?;
        }
        Ok(self.find(name).await?.filter(|table| table.is::<StoredTable>()))
    }
}

/// Returns the name and the alias of a table without joins, arguments or other clauses.
fn plain_table(table: &TableWithJoins) -> Option<(&ObjectName, Option<&Ident>)> {
    match &table.relation {
        TableFactor::Table { name, alias, args: None, sample: None, version: None, partitions, .. }
            if table.joins.is_empty()
                && partitions.is_empty()
                && alias.as_ref().is_none_or(|alias| alias.columns.is_empty()) =>
        {
            Some((name, alias.as_ref().map(|alias| &alias.name)))
        }
        _ => None,
    }
}

fn parser(text: &str) -> Result<Parser<'static>> {
    Ok(Parser::new(&GenericDialect {}).try_with_sql(text)?)
}

fn is_default(value: &Expr) -> bool {
    matches!(value, Expr::Identifier(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("default"))
}

impl WritePlanner<'_> {
    /// Plans the query `text`, after `complete` has added parts of the user's statement to it.
    async fn plan_query(&self, text: &str, complete: impl FnOnce(&mut Select)) -> Result<LogicalPlan> {
        let mut query: Box<Query> = parser(text)?.parse_query()?;
        if let SetExpr::Select(select) = &mut *query.body {
            complete(select);
        }
        query.with.clone_from(&self.with);
        let _ = query.visit(&mut SchemaRemover(&self.name));
        self.plan_statement(Ansi::Query(query)).await
    }

    async fn plan_statement(&self, statement: Ansi) -> Result<LogicalPlan> {
        let parsed = Parsed::Statement(Box::new(statement));
        Ok(Box::pin(self.scope.plan_parsed(parsed, WindowAssigner::Query)).await?.0)
    }

    fn as_write(&self, operation: WriteOp, rows: LogicalPlan) -> LogicalPlan {
        let target = provider_as_source(Arc::clone(&self.write.table));
        LogicalPlan::Dml(DmlStatement::new(self.name.as_str().into(), target, operation, Arc::new(rows)))
    }

    /// Binds `name` to an empty table in memory with the target's columns.
    fn bind_buffer(&self, name: &str) -> Result<Arc<MemTable>> {
        let rows = Arc::new(MemTable::try_new(self.write.stored().stored_schema()?, vec![Vec::new()])?);
        self.scope.bind_table(name, Arc::clone(&rows) as _);
        Ok(rows)
    }

    fn default_of(&self, column: usize) -> Result<Expr> {
        let text = self.write.stored().default_texts.get(self.schema.field(column).name());
        // The text is the user's, so it needs the grammar of statements.
        let select = Statement::one(&format!("SELECT {}", text.map_or("NULL", String::as_str)))?;
        if let Parsed::Statement(parsed) = select.parse()?
            && let Ansi::Query(query) = *parsed
            && let SetExpr::Select(mut select) = *query.body
            && let Some(SelectItem::UnnamedExpr(value)) = select.projection.pop()
        {
            return Ok(value);
        }
        plan_err!("the default of {} is no expression", self.schema.field(column).name())
    }

    fn column_index(&self, name: &ObjectName) -> Result<usize> {
        let column = name.0.last().and_then(|column| column.as_ident()).filter(|_| name.0.len() == 1);
        find_column(
            &self.name,
            &self.schema,
            column.ok_or_else(|| plan_datafusion_err!("{name} is not a column's name"))?,
        )
    }

    async fn plan_returning(&mut self, items: Vec<SelectItem>) -> Result<()> {
        let rows = self.bind_buffer(WRITTEN_TABLE)?;
        let text = format!("SELECT 1 FROM \"{WRITTEN_TABLE}\" AS {}", self.alias);
        let plan = self.plan_query(&text, |select| select.projection = items).await?;
        self.write.returning = Some(BufferedPlan { plan, rows });
        Ok(())
    }

    async fn plan_insert(&mut self, mut insert: Insert) -> Result<()> {
        let replaces = insert.or.take_if(|or| *or == SqliteOnConflict::Replace).is_some()
            | std::mem::take(&mut insert.replace_into);
        let on_conflict = insert.on.take();
        (insert.returning, insert.table_alias) = (None, None);
        if std::mem::take(&mut insert.overwrite) {
            if replaces || on_conflict.is_some() {
                return plan_err!("INSERT OVERWRITE deletes all rows, so it has no conflicts");
            }
            self.write.changed = Some(ChangedRows::All);
        }
        self.complete_source(&mut insert)?;
        let plan = self.plan_statement(Ansi::Insert(insert)).await?;
        let key = self.write.stored().change.primary_key.clone();
        let (action, target) = match on_conflict {
            None if replaces && key.is_empty() => {
                return plan_err!("INSERT OR REPLACE needs a table with a primary key");
            }
            None if replaces => (None, None),
            None
            | Some(OnInsert::OnConflict(OnConflict {
                conflict_target: None,
                action: OnConflictAction::DoNothing,
            })) if on_conflict.is_none() || key.is_empty() => {
                self.write.inserted = Some(plan);
                return Ok(());
            }
            Some(OnInsert::OnConflict(OnConflict { conflict_target, action })) if !replaces => {
                (Some(action), conflict_target)
            }
            _ => return plan_err!("expected either INSERT OR REPLACE, or INSERT … ON CONFLICT"),
        };
        match (&target, &action) {
            (Some(target), _) => self.check_conflict_target(target, &key)?,
            (None, Some(OnConflictAction::DoUpdate(_))) => {
                return plan_err!(
                    "ON CONFLICT DO UPDATE needs the primary key: ON CONFLICT ({})",
                    key.join(", ")
                );
            }
            (None, _) => {}
        }
        self.plan_conflicts(plan, action, &key).await
    }

    /// Replaces `DEFAULT VALUES` and each `DEFAULT` in `VALUES`, which DataFusion does not know, and moves `WITH` into the source.
    fn complete_source(&self, insert: &mut Insert) -> Result<()> {
        if insert.source.is_none() && insert.assignments.is_empty() {
            let row = vec!["DEFAULT"; self.schema.fields().len()].join(", ");
            insert.source = Some(parser(&format!("VALUES ({row})"))?.parse_query()?);
        }
        let Some(source) = &mut insert.source else { return Ok(()) };
        if source.with.is_some() && self.with.is_some() {
            return plan_err!("WITH stands either before INSERT or before its query");
        }
        source.with = source.with.take().or_else(|| self.with.clone());
        // As in PostgreSQL, the columns after a short row get their defaults.
        let is_value =
            |item: &SelectItem| matches!(item, SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. });
        let width = match &*source.body {
            SetExpr::Values(values) => values.rows.first().map_or(0, |row| row.content.len()),
            SetExpr::Select(select) if select.projection.iter().all(is_value) => select.projection.len(),
            _ => return Ok(()),
        };
        if insert.columns.is_empty() && width < self.schema.fields().len() {
            let named = |field: &Arc<Field>| Ident::with_quote('"', field.name()).into();
            insert.columns = self.schema.fields()[..width].iter().map(named).collect();
        }
        let SetExpr::Values(values) = &mut *source.body else { return Ok(()) };
        for row in &mut values.rows {
            for (index, value) in row.content.iter_mut().enumerate().filter(|(_, value)| is_default(value)) {
                let column = insert.columns.get(index).map_or(Ok(index), |name| self.column_index(name))?;
                if column < self.schema.fields().len() {
                    *value = self.default_of(column)?;
                }
            }
        }
        // DataFusion evaluates `VALUES` before it runs subqueries.
        let find_subquery = |expr: &Expr| match expr {
            Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. } => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        };
        if let [row] = &values.rows[..]
            && visit_expressions(&row.content, find_subquery).is_break()
            && let SetExpr::Select(mut select) = *parser("SELECT 1")?.parse_query()?.body
        {
            let named = |(index, expr)| SelectItem::ExprWithAlias {
                expr,
                alias: Ident::new(format!("value{index}")),
            };
            select.projection = row.content.iter().cloned().enumerate().map(named).collect();
            *source.body = SetExpr::Select(select);
        }
        Ok(())
    }

    fn check_conflict_target(&self, target: &ConflictTarget, key: &[String]) -> Result<()> {
        let is_key = match target {
            ConflictTarget::OnConstraint(name) => {
                unqualified_table_name(name)? == format!("{}_pkey", self.name)
            }
            ConflictTarget::Columns(columns) => {
                let name =
                    |column| Ok(self.schema.field(find_column(&self.name, &self.schema, column)?).name());
                let names = columns.iter().map(name).collect::<Result<Vec<_>>>()?;
                names.iter().all(|name| key.contains(name)) && key.iter().all(|name| names.contains(&name))
            }
        };
        match key {
            [] => plan_err!("ON CONFLICT needs a primary key, and {} has none", self.name),
            _ if is_key => Ok(()),
            _ => plan_err!("ON CONFLICT takes only the primary key of {}: ({})", self.name, key.join(", ")),
        }
    }

    /// `action` is `None` for `INSERT OR REPLACE`.
    async fn plan_conflicts(
        &mut self,
        proposed: LogicalPlan,
        action: Option<OnConflictAction>,
        key: &[String],
    ) -> Result<()> {
        let (rows, alias) = (self.bind_buffer(PROPOSED_TABLE)?, self.alias.clone());
        let same_key = key.iter().map(|column| format!("{alias}.{0} = excluded.{0}", quoted(column)));
        let same_key = Vec::from_iter(same_key).join(" AND ");
        let (repeated, update) = match action {
            Some(OnConflictAction::DoNothing) => (RepeatedKeys::KeepFirst, None),
            Some(OnConflictAction::DoUpdate(update)) => (
                RepeatedKeys::RefuseAsChangedTwice,
                Some((self.assigned_values(update.assignments)?, update.selection)),
            ),
            None => {
                let value = |field: &Arc<Field>| {
                    let parts = vec![Ident::new("excluded"), Ident::with_quote('"', field.name())];
                    (!key.contains(field.name())).then_some(Expr::CompoundIdentifier(parts))
                };
                (
                    RepeatedKeys::RefuseAsDuplicate,
                    Some((self.schema.fields().iter().map(value).collect(), None)),
                )
            }
        };
        if let Some((values, condition)) = update {
            let join = format!("JOIN \"{PROPOSED_TABLE}\" AS excluded ON {same_key}");
            self.plan_change(&join, ChangeClauses { values: Some(values), from: Vec::new(), condition })
                .await?;
        }
        let table = quoted(&self.name);
        let unmatched = parser(&format!(
            "SELECT excluded.* FROM \"{PROPOSED_TABLE}\" AS excluded LEFT ANTI JOIN public.{table} AS {alias} ON {same_key}"
        ))?
        .parse_query()?;
        let unmatched = self.plan_statement(Ansi::Query(unmatched)).await?;
        self.write.inserted = Some(self.as_write(WriteOp::Update, unmatched));
        self.write.proposed = Some((BufferedPlan { plan: proposed, rows }, repeated));
        Ok(())
    }

    async fn plan_update(&mut self, update: Update) -> Result<()> {
        if update.or.is_some()
            || update.limit.is_some()
            || update.output.is_some()
            || !update.order_by.is_empty()
        {
            return plan_err!("UPDATE takes SET, FROM, WHERE and RETURNING; choose its rows with a subquery");
        }
        let from = match update.from {
            Some(UpdateTableFromKind::BeforeSet(from) | UpdateTableFromKind::AfterSet(from)) => from,
            None => Vec::new(),
        };
        let values = Some(self.assigned_values(update.assignments)?);
        self.plan_change("", ChangeClauses { values, from, condition: update.selection }).await
    }

    async fn plan_delete(&mut self, delete: Delete) -> Result<()> {
        if !delete.tables.is_empty()
            || delete.limit.is_some()
            || delete.output.is_some()
            || !delete.order_by.is_empty()
        {
            return plan_err!(
                "DELETE takes FROM, USING, WHERE and RETURNING; choose its rows with a subquery"
            );
        }
        if delete.using.is_none() && delete.selection.is_none() && delete.returning.is_none() {
            self.write.changed = Some(ChangedRows::All);
            return Ok(());
        }
        let from = delete.using.unwrap_or_default();
        self.plan_change("", ChangeClauses { values: None, from, condition: delete.selection }).await
    }

    fn assigned_values(&self, assignments: Vec<Assignment>) -> Result<Vec<Option<Expr>>> {
        let mut values = vec![None; self.schema.fields().len()];
        for Assignment { target, value } in assignments {
            let pairs: Vec<_> = match (target, value) {
                (AssignmentTarget::ColumnName(name), value) => vec![(name, value)],
                (AssignmentTarget::Tuple(names), Expr::Tuple(row)) if names.len() == row.len() => {
                    names.into_iter().zip(row).collect()
                }
                (target, _) => return plan_err!("SET {target} needs a list with a value for each column"),
            };
            for (name, value) in pairs {
                let column = self.column_index(&name)?;
                let value = if is_default(&value) { self.default_of(column)? } else { value };
                if values[column].replace(value).is_some() {
                    return plan_err!("the column {name} is assigned twice");
                }
            }
        }
        Ok(values)
    }

    /// Plans the query for the rows to update or delete. `join` is SQL that follows the table.
    async fn plan_change(
        &mut self,
        join: &str,
        ChangeClauses { values, from, condition }: ChangeClauses,
    ) -> Result<()> {
        let (stored, alias) = (self.write.stored(), &self.alias);
        let source = Arc::new(NumberedRows::new(&stored.delta, &self.schema, self.scope.context.state())?);
        self.scope.bind_table(NUMBERED_TABLE, Arc::clone(&source) as _);
        let (is_update, values) = (values.is_some(), values.unwrap_or_default());
        let fields = if is_update || self.write.returns_rows() { &self.schema.fields()[..] } else { &[] };
        let is_key = |field: &Arc<Field>| stored.change.primary_key.contains(field.name());
        let assigns_key = fields.iter().zip(&values).any(|(field, value)| value.is_some() && is_key(field));
        // The output names are neutral at first, so that no clause of the statement can refer to a new value.
        let names = fields.iter().map(|field| field.name().as_str()).chain([ROW_ID_COLUMN]);
        let items =
            names.enumerate().map(|(index, name)| format!("{alias}.{} AS \"value {index}\"", quoted(name)));
        let text = format!(
            "SELECT {} FROM \"{NUMBERED_TABLE}\" AS {alias} {join}",
            Vec::from_iter(items).join(", ")
        );
        let complete = |select: &mut Select| {
            for (item, value) in select.projection.iter_mut().zip(values) {
                if let (SelectItem::ExprWithAlias { expr, .. }, Some(value)) = (item, value) {
                    *expr = value;
                }
            }
            select.from.extend(from);
            select.selection = condition;
        };
        let rows = cast_to_columns(self.plan_query(&text, complete).await?, fields)?;
        let plan = Box::new(self.as_write(WriteOp::Update, rows));
        self.write.changed = Some(ChangedRows::Selected { plan, source, is_update, assigns_key });
        Ok(())
    }
}

/// Gives the first columns of a query the names and types of `fields`. A parameter gets the type too.
fn cast_to_columns(rows: LogicalPlan, fields: &[Arc<Field>]) -> Result<LogicalPlan> {
    let (mut values, input) = match rows {
        LogicalPlan::Projection(projection) => (projection.expr, projection.input),
        other => (other.schema().columns().into_iter().map(Into::into).collect(), Arc::new(other)),
    };
    if matches!(*input, LogicalPlan::Window(_) | LogicalPlan::Unnest(_)) {
        return plan_err!(
            "a new value can't come from a window function or unnest; compute it in a subquery of FROM"
        );
    }
    for (value, field) in values.iter_mut().zip(fields) {
        let mut plain = value.clone().unalias();
        if let logical_expr::Expr::Placeholder(parameter) = &mut plain {
            parameter.field.get_or_insert_with(|| Arc::new(Field::new("", field.data_type().clone(), true)));
        }
        *value = assign(plain, field.data_type(), &input)?.alias(field.name());
    }
    Projection::try_new(values, input).map(LogicalPlan::Projection)
}
