//! Turns a parsed statement into a DataFusion plan: resolves its tables, and rewrites the syntax that DataFusion does not support.

mod insert;

use std::{ops::ControlFlow, sync::Arc};

use datafusion::{
    arrow::datatypes::Fields,
    catalog::TableProvider,
    common::tree_node::{TreeNode as _, TreeNodeRecursion},
    datasource::{ViewTable, source_as_provider},
    error::{DataFusionError, Result},
    execution::SessionState,
    logical_expr::{DescribeTable, LogicalPlan, LogicalPlanBuilder, col},
    prelude::SessionContext,
    sql::{
        parser::Statement as Parsed,
        sqlparser::{
            ast::{
                DescribeAlias, Insert, Query, SetExpr, Statement as Ansi, TableObject, VisitMut as _,
                VisitorMut,
            },
            dialect::GenericDialect,
            parser::Parser,
        },
    },
};
use klamm_sql_core::{
    exact,
    legacy::{self, Rules},
    normalized_name, planning,
    postgres::{self, TableColumns},
    windows::{self, WindowAssigner, WindowCall},
    zones,
};

use self::insert::Order;
use crate::{
    Statement,
    entry::stored_query,
    files::FileTable,
    scope::{Scope, unqualified_name},
    size::{check_cte_expansion, check_plan_size},
    syntax::{has_wildcard, unqualified_table_name},
    table::StoredTable,
    topic::{TopicTable, hidden},
    usage,
};

impl Scope {
    pub(crate) async fn plan_text(&self, text: &str) -> Result<LogicalPlan> {
        Ok(Box::pin(self.plan_parsed(Statement::one(text)?.parse()?, WindowAssigner::Query)).await?.0)
    }

    /// Plans a plain view by the rules with which it was created.
    pub(crate) async fn plan_stored_view(&self, stored: &str) -> Result<LogicalPlan> {
        let (query, state) = (stored_query::read(stored), Box::new(self.context.state()));
        if !stored_query::is_former(stored) || Rules::of(state.config_options()) != Rules::Postgres {
            return self.plan_text(&query).await;
        }
        let former = SessionContext::new_with_state(*state);
        planning::use_rules(&former, Rules::DataFusion);
        let parsed = Statement::one(&query)?.parse()?;
        legacy::mark_as_former(Box::pin(self.plan_in(&former, parsed, WindowAssigner::Query)).await?.0)
    }

    /// Resolves the target of an `INSERT`. A topic's inferred timestamp columns become text, so that strings are written exactly as given.
    pub(crate) async fn resolve_insert_target(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let table = self.find(name).await?;
        let topic = table.as_ref().and_then(|table| table.downcast_ref::<TopicTable>());
        let Some(as_text) = topic.map(TopicTable::with_timestamps_as_text).transpose()?.flatten() else {
            return Ok(table);
        };
        self.bind_table(name, Arc::new(as_text));
        Ok(self.resolved_table(name))
    }

    /// Returns the columns that `*` has for a table that the statement has resolved.
    fn visible_columns(&self, name: &str) -> Option<Fields> {
        let table = self.resolved_table(name)?;
        Some(table.downcast_ref::<TopicTable>().map_or(table.schema().fields().clone(), TopicTable::fields))
    }

    /// Gives an `INSERT … SELECT` a list of columns, if it must not fill them by position.
    async fn name_inserted_columns(&self, parsed: &mut Parsed) -> Result<()> {
        let Parsed::Statement(statement) = parsed else { return Ok(()) };
        let Ansi::Insert(Insert {
            table: TableObject::TableName(name), columns, source: Some(source), ..
        }) = &mut **statement
        else {
            return Ok(());
        };
        if !columns.is_empty() || matches!(*source.body, SetExpr::Values(_)) {
            return Ok(());
        }
        let name = unqualified_table_name(name)?;
        let Some((target, fields)) =
            self.resolve_insert_target(&name).await?.zip(self.visible_columns(&name))
        else {
            return Ok(());
        };
        let order_of = |table: &dyn TableProvider| match table.downcast_ref::<TopicTable>() {
            Some(topic) if topic.layout.inference.is_some() => Order::Incidental,
            None if table.is::<FileTable>() => Order::Incidental,
            _ => Order::Declared,
        };
        let (mut order, mut query) =
            (order_of(&*target), Parsed::Statement(Box::new(Ansi::Query(source.clone()))));
        let takes_all = has_wildcard(&mut query);
        if order == Order::Declared && !takes_all {
            return Ok(());
        }
        let (plan, _) = Box::pin(self.plan_parsed(query, WindowAssigner::Query)).await?;
        plan.apply(|node| {
            if let (LogicalPlan::TableScan(scan), true) = (node, takes_all) {
                order = order.max(order_of(&*source_as_provider(&scan.source)?));
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        *columns = insert::columns_by_name(plan.schema().fields(), &fields, order)?
            .into_iter()
            .flatten()
            .map(Into::into)
            .collect();
        Ok(())
    }

    /// Plans the source query of an `INSERT` separately if it contains a nested `VALUES`, because DataFusion gives every `VALUES` in an
    /// `INSERT` the target's columns, even one in a subquery.
    async fn plan_insert_source(&self, parsed: &mut Parsed) -> Result<()> {
        const NAME: &str = "inserted rows";
        if let Parsed::Statement(statement) = parsed
            && let Ansi::Insert(Insert { source: Some(source), .. }) = &mut **statement
            && !matches!(*source.body, SetExpr::Values(_))
            && source.visit(&mut ValuesFinder).is_break()
        {
            let query = Parsed::Statement(Box::new(Ansi::Query(source.clone())));
            let (plan, _) = Box::pin(self.plan_parsed(query, WindowAssigner::Query)).await?;
            // The source becomes a temporary view, whose columns need distinct names.
            let columns = plan
                .schema()
                .columns()
                .into_iter()
                .enumerate()
                .map(|(at, column)| col(column).alias(format!("column{at}")));
            let plan = LogicalPlanBuilder::from(plan.clone()).project(columns)?.build()?;
            self.bind_table(NAME, Arc::new(ViewTable::new(plan, None)));
            *source = Parser::new(&GenericDialect {})
                .try_with_sql(&format!("SELECT * FROM \"{NAME}\""))?
                .parse_query()?;
        }
        Ok(())
    }

    /// Plans `DESCRIBE SELECT …`. DataFusion would show the types from before the analyzer.
    async fn plan_describe(&self, parsed: &Parsed) -> Result<Option<LogicalPlan>> {
        let Parsed::Statement(statement) = parsed else { return Ok(None) };
        match &**statement {
            Ansi::Explain {
                describe_alias: DescribeAlias::Describe | DescribeAlias::Desc,
                statement: query,
                ..
            } if matches!(**query, Ansi::Query(_)) => {
                let (plan, _) =
                    Box::pin(self.plan_parsed(Parsed::Statement(query.clone()), WindowAssigner::Query))
                        .await?;
                let schema = Arc::clone(exact::analyze(&self.context.state(), plan)?.schema().inner());
                let output_schema = Arc::new(LogicalPlan::describe_schema().try_into()?);
                Ok(Some(LogicalPlan::DescribeTable(DescribeTable { schema, output_schema })))
            }
            _ => Ok(None),
        }
    }

    /// Records how the plan uses inferred columns. Fails if the statement has to be planned again with timestamps as text.
    fn check_type_assumptions(&self, state: &SessionState, plan: &LogicalPlan) -> Result<()> {
        let guesses = &self.progress.guesses;
        if usage::uses_whole_structs_or_lists(plan)? {
            guesses.record_takes_all_fields();
        }
        // An analyzer error is ignored here, because it occurs again when the statement runs.
        if guesses.reads_text_as_times()
            && let Ok(analysed) = exact::analyze(state, plan.clone())
            && usage::uses_timestamps_as_text(&analysed)?
        {
            return Err(guesses.retry_with_times_as_text());
        }
        Ok(())
    }

    /// Resolves the statement's table names, and plans it.
    pub(crate) async fn plan_parsed(
        &self,
        parsed: Parsed,
        assigner: WindowAssigner,
    ) -> Result<(LogicalPlan, Vec<WindowCall>)> {
        self.plan_in(&self.context, parsed, assigner).await
    }

    async fn plan_in(
        &self,
        context: &SessionContext,
        mut parsed: Parsed,
        assigner: WindowAssigner,
    ) -> Result<(LogicalPlan, Vec<WindowCall>)> {
        if let Some(plan) = Box::pin(self.plan_describe(&parsed)).await? {
            return Ok((plan, Vec::new()));
        }
        check_cte_expansion(&mut parsed)?;
        Box::pin(self.name_inserted_columns(&mut parsed)).await?;
        Box::pin(self.plan_insert_source(&mut parsed)).await?;
        Box::pin(self.resolve_file_calls(&mut parsed)).await?;
        let state = Box::new(context.state());
        let rules = Rules::of(state.config_options());
        if rules != Rules::LabelledZones {
            zones::rewrite_at_time_zone(&mut parsed, rules);
        }
        exact::rewrite_literals(&mut parsed)?;
        let mut missing = Vec::new();
        if !matches!(parsed, Parsed::CreateExternalTable(_)) {
            let mut expanded = parsed.clone();
            windows::expand_windows(&mut expanded, assigner)?;
            for name in state.resolve_table_references(&expanded)? {
                match name.schema() {
                    Some("information_schema" | "pg_catalog") => self.resolve_all_tables().await?,
                    _ if self.find(unqualified_name(&name)?).await?.is_none() => {
                        missing.push(name.table().to_owned())
                    }
                    _ => {}
                }
            }
        }
        if let Parsed::Statement(statement) = &parsed
            && let Ansi::Insert(insert) = &**statement
            && let TableObject::TableName(name) = &insert.table
            && let Some(name) = name.0.last().and_then(|name| name.as_ident())
        {
            self.resolve_insert_target(&normalized_name(name)).await?;
        }
        if has_wildcard(&mut parsed) {
            self.progress.guesses.record_takes_all_fields();
        }
        postgres::resolve_joins(&mut parsed, rules, &|name| {
            let visible = self.visible_columns(name)?.iter().map(|field| field.name().clone()).collect();
            let keys = self.resolved_table(name)?.downcast_ref::<StoredTable>().map(StoredTable::keys);
            Some(TableColumns { visible, primary_key: keys.unwrap_or_default().0 })
        })?;
        hidden::exclude_from_wildcards(&mut parsed, |name| {
            Some(self.resolved_table(name)?.downcast_ref::<TopicTable>()?.fields())
        });
        let windows = windows::expand_windows(&mut parsed, assigner)?;
        match Box::pin(planning::plan(&state, parsed)).await {
            Ok(plan) => {
                check_plan_size(&plan)?;
                self.check_type_assumptions(&state, &plan).map(|()| (plan, windows))
            }
            // Report a missing name only if planning failed on it: it may also be a table function, or the object that the statement
            // creates.
            Err(error) => match missing.iter().find(|name| is_table_not_found(&error, name)) {
                Some(name) => Err(self.table_not_found_error(name).await),
                None => Err(error),
            },
        }
    }
}

/// Returns true if planning failed because the table `name` does not exist. DataFusion names the table only in its message.
fn is_table_not_found(error: &DataFusionError, name: &str) -> bool {
    error.message().contains(&format!(".{name}' not found"))
}

/// A visitor that breaks at the first `VALUES` query.
struct ValuesFinder;

impl VisitorMut for ValuesFinder {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if matches!(*query.body, SetExpr::Values(_)) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}
