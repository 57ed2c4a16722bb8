//! Executes the `PlannedStatement` that a statement was planned into.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{RecordBatch, UInt64Array},
        datatypes::Schema,
    },
    common::{not_impl_err, plan_err, tree_node::TreeNodeRecursion},
    datasource::source_as_provider,
    error::Result,
    execution::SendableRecordBatchStream,
    logical_expr::{LogicalPlan, Statement, WriteOp},
    physical_plan::stream::RecordBatchStreamAdapter,
    prelude::DataFrame,
};
use futures_util::stream;

use crate::{
    Access, Caller, lossless, plan::PlannedStatement, scope::Scope, table::StoredTable, topic::TopicTable,
};

impl Scope {
    pub(crate) async fn execute(&self, action: PlannedStatement) -> Result<SendableRecordBatchStream> {
        match action {
            PlannedStatement::Run(plan) => return Box::pin(self.run(*plan)).await,
            PlannedStatement::Show(show) => return Box::pin(show.rows(self)).await.map(single_batch_stream),
            PlannedStatement::Create { name, if_exists, object } => {
                Box::pin(self.create(&name, if_exists, object)).await?
            }
            PlannedStatement::Drop { kind, names, if_exists } => {
                Box::pin(self.drop_all(kind, &names, if_exists)).await?
            }
            PlannedStatement::AddColumns(new) => Box::pin(self.add_columns(new)).await?,
            PlannedStatement::CreateIndex(new) => Box::pin(self.create_index(&new)).await?,
            PlannedStatement::DropIndexes { names, table, if_exists } => {
                Box::pin(self.drop_indexes(&names, table.as_deref(), if_exists)).await?
            }
            PlannedStatement::Pause { name, is_paused } => Box::pin(self.pause(&name, is_paused)).await?,
        }
        Ok(single_batch_stream(RecordBatch::new_empty(Arc::new(Schema::empty()))))
    }

    async fn run(&self, mut plan: LogicalPlan) -> Result<SendableRecordBatchStream> {
        plan.apply_with_subqueries(|node| self.check_plan_node(node).map(|()| TreeNodeRecursion::Continue))?;
        if let LogicalPlan::Dml(statement) = &mut plan
            && source_as_provider(&statement.target)?.is::<StoredTable>()
        {
            if matches!(statement.op, WriteOp::Insert(_)) {
                lossless::add_table_insert_checks(&mut statement.input, &self.progress.warnings)?;
            }
            plan = klamm_sql_core::exact::analyze(&self.context.state(), plan)?;
        }
        if let LogicalPlan::Dml(statement) = &plan
            && let Some(table) = source_as_provider(&statement.target)?.downcast_ref::<StoredTable>()
        {
            let count = UInt64Array::from(vec![Box::pin(table.change(self, statement)).await?]);
            return Ok(single_batch_stream(RecordBatch::try_from_iter([("count", Arc::new(count) as _)])?));
        }
        if let LogicalPlan::Dml(statement) = &mut plan {
            let target = source_as_provider(&statement.target)?;
            if let Some(topic) =
                target.downcast_ref::<TopicTable>().filter(|topic| topic.layout.inference.is_some())
            {
                lossless::add_topic_insert_checks(&mut statement.input, &topic.name, &target.schema())?;
            }
            // Run on one partition: the order of a topic's records matters, and parallel execution would reorder the rows.
            let mut state = self.context.state();
            state.config_mut().options_mut().execution.target_partitions = 1;
            return Box::pin(DataFrame::new(state, plan).execute_stream()).await;
        }
        let explains = matches!(plan, LogicalPlan::Explain(_) | LogicalPlan::Analyze(_));
        let rows = self.context.execute_logical_plan(plan).await?.execute_stream().await?;
        Ok(if explains { self.explain_used_indexes(rows) } else { rows })
    }

    /// Rejects a plan node that DataFusion would execute without regard to Klamm's catalog and limits.
    fn check_plan_node(&self, node: &LogicalPlan) -> Result<()> {
        match node {
            LogicalPlan::Copy(copy) => {
                self.shared.authorize_file_access(&self.caller, Access::Write, &copy.output_url).map(drop)
            }
            LogicalPlan::Dml(statement) => match (source_as_provider(&statement.target)?, &statement.op) {
                (table, _) if table.is::<StoredTable>() => Ok(()),
                (table, WriteOp::Insert(_)) if table.is::<TopicTable>() => Ok(()),
                (table, _) if table.is::<TopicTable>() => {
                    plan_err!("{} is a topic, which takes INSERT only", statement.table_name)
                }
                _ => plan_err!("{} can only be read", statement.table_name),
            },
            LogicalPlan::Statement(Statement::SetVariable(set)) if self.caller == Caller::PROGRAM => {
                if set.variable == "datafusion.execution.time_zone"
                    && !["UTC", "+00:00"].contains(&&*set.value.to_uppercase())
                {
                    self.progress.warnings.note(
                        "the zone applies only to now() and to casts to TIMESTAMPTZ: columns and windows stay in UTC; use AT TIME ZONE",
                    );
                }
                Ok(())
            }
            LogicalPlan::Statement(statement) => {
                not_impl_err!("the statement {} is not supported", statement.name())
            }
            LogicalPlan::Ddl(statement) => {
                not_impl_err!("the statement {} is not supported", statement.name())
            }
            _ => Ok(()),
        }
    }
}

fn single_batch_stream(rows: RecordBatch) -> SendableRecordBatchStream {
    Box::pin(RecordBatchStreamAdapter::new(rows.schema(), stream::iter([Ok(rows)])))
}
