//! Executes the `PlannedStatement` that a statement was planned into.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{RecordBatch, UInt64Array},
        datatypes::Schema,
    },
    common::{not_impl_err, plan_err, tree_node::TreeNodeRecursion},
    datasource::{ViewTable, source_as_provider},
    error::Result,
    execution::{SendableRecordBatchStream, memory_pool::MemoryConsumer},
    logical_expr::{LogicalPlan, Statement, WriteOp},
    physical_plan::stream::RecordBatchStreamAdapter,
    prelude::DataFrame,
};
use futures_util::{TryStreamExt as _, stream};
use klamm_sql_core::{postgres, quoted};
use parking_lot::Mutex;

use crate::{
    Access, Caller, ErrorKind,
    entry::CatalogEntry,
    export, lossless,
    plan::{IfExists, NewCatalogObject, PlannedStatement},
    scope::Scope,
    table::StoredTable,
    topic::TopicTable,
    transaction::{HELD_BYTES_MAX, HeldRecords, RecordCollector},
    write::TableWrite,
};

impl Scope {
    pub(crate) async fn execute(&self, action: PlannedStatement) -> Result<SendableRecordBatchStream> {
        if !matches!(action, PlannedStatement::Run(_) | PlannedStatement::Show(_)) {
            self.transaction.lock().check_target(None)?;
        }
        match action {
            PlannedStatement::Run(plan) => return Box::pin(self.run(*plan)).await,
            PlannedStatement::Write(write) => return Box::pin(self.write_table(*write)).await,
            PlannedStatement::Show(show) => return Box::pin(show.rows(self)).await.map(single_batch_stream),
            PlannedStatement::Truncate(writes) => {
                let mut count = 0;
                for write in writes {
                    count += Box::pin(write.run(self)).await?.0;
                }
                return count_stream(count);
            }
            PlannedStatement::Create {
                name,
                if_exists,
                object: object @ NewCatalogObject::Topic { rows: Some(_), .. },
            } => Box::pin(self.create_filled_topic(&name, if_exists, object)).await?,
            PlannedStatement::Create { name, if_exists, object } => {
                _ = Box::pin(self.create(&name, if_exists, object)).await?
            }
            PlannedStatement::Drop { kind, names, if_exists, cascade } => {
                Box::pin(self.drop_all(kind, &names, if_exists, cascade)).await?
            }
            PlannedStatement::Rename(rename) => Box::pin(self.rename(&rename)).await?,
            PlannedStatement::AddColumns(new) => Box::pin(self.add_columns(new)).await?,
            PlannedStatement::CreateIndex(new) => Box::pin(self.create_index(&new)).await?,
            PlannedStatement::DropIndexes { names, table, if_exists } => {
                Box::pin(self.drop_indexes(&names, table.as_deref(), if_exists)).await?
            }
            PlannedStatement::Pause { name, is_paused } => Box::pin(self.pause(&name, is_paused)).await?,
            PlannedStatement::Nothing => {}
        }
        Ok(single_batch_stream(RecordBatch::new_empty(Arc::new(Schema::empty()))))
    }

    async fn write_table(&self, mut write: TableWrite) -> Result<SendableRecordBatchStream> {
        for plan in write.plans_mut() {
            self.check_plan(plan)?;
            *plan = postgres::assign_texts(std::mem::take(plan))?;
        }
        match Box::pin(write.run(self)).await? {
            // `RETURNING` is evaluated now, because its errors must prevent the commit.
            (_, Some(returned)) => buffered(returned).await,
            (count, None) => count_stream(count),
        }
    }

    async fn run(&self, mut plan: LogicalPlan) -> Result<SendableRecordBatchStream> {
        self.check_plan(&plan)?;
        if let LogicalPlan::Dml(statement) = &mut plan
            && let target = source_as_provider(&statement.target)?
            && let Some(topic) = target.downcast_ref::<TopicTable>()
        {
            if topic.layout.inference.is_some() {
                lossless::add_topic_insert_checks(&mut statement.input, &topic.name, &target.schema())?;
            }
            return Box::pin(self.insert_into_topic(&topic.name, plan)).await;
        }
        if PlannedStatement::Run(Box::new(plan.clone())).writes()
            && !matches!(plan, LogicalPlan::Statement(_))
        {
            self.transaction.lock().check_is_autocommit("a write to a file, or in EXPLAIN ANALYZE,")?;
        }
        if matches!(plan, LogicalPlan::Copy(_)) {
            return Box::pin(export::copy_to_file(DataFrame::new(self.context.state(), plan))).await;
        }
        let explains = matches!(plan, LogicalPlan::Explain(_) | LogicalPlan::Analyze(_));
        let rows = self.context.execute_logical_plan(plan).await?.execute_stream().await?;
        Ok(if explains { self.explain_used_indexes(rows) } else { rows })
    }

    /// Sends the rows of an `INSERT` to a topic, or holds them for the commit of the open transaction.
    async fn insert_into_topic(&self, topic: &str, plan: LogicalPlan) -> Result<SendableRecordBatchStream> {
        // Run on one partition: the order of a topic's records matters, and parallel execution would reorder the rows.
        let mut state = self.context.state();
        state.config_mut().options_mut().execution.target_partitions = 1;
        let held_bytes = {
            let transaction = self.transaction.lock();
            let held = transaction.changes.records.iter().flat_map(|(_, held)| held);
            (!transaction.is_autocommit).then(|| held.map(|held| held.memory.size()).sum::<usize>())
        };
        let Some(held_bytes) = held_bytes else { return DataFrame::new(state, plan).execute_stream().await };
        self.transaction.lock().check_target(Some(topic))?;
        self.check_access(Access::Write, topic)?;
        let memory =
            MemoryConsumer::new("the records of a transaction").register(&state.runtime_env().memory_pool);
        let empty = HeldRecords { records: Vec::new(), memory: memory.new_empty() };
        let collector = Arc::new(RecordCollector {
            held: Mutex::new(HeldRecords { records: Vec::new(), memory }),
            bytes_max: HELD_BYTES_MAX - held_bytes,
        });
        state.config_mut().set_extension(Arc::clone(&collector));
        let count = buffered(DataFrame::new(state, plan).execute_stream().await?).await?;
        let held = Arc::new(std::mem::replace(&mut *collector.held.lock(), empty));
        self.transaction
            .lock()
            .changes
            .records
            .get_or_insert_with(|| (topic.to_owned(), Vec::new()))
            .1
            .push(held);
        Ok(count)
    }

    /// Runs `CREATE TABLE … WITH (format = …) AS SELECT`. If the query fails, the new topic is deleted.
    async fn create_filled_topic(
        &self,
        name: &str,
        if_exists: IfExists,
        object: NewCatalogObject,
    ) -> Result<()> {
        let NewCatalogObject::Topic { rows: Some(rows), options, .. } = &object else { return Ok(()) };
        let (rows, topic) = (LogicalPlan::clone(rows), options.text("topic").unwrap_or(name).to_owned());
        self.transaction.lock().check_is_autocommit("creating a topic")?;
        self.check_access(Access::Write, &topic)?;
        if topic != name && self.has_topic(&topic).await? && self.entry(name).await?.is_none() {
            return Err(ErrorKind::Exists
                .with_message(format!("there is a topic {topic} already; INSERT adds to it")));
        }
        if if_exists == IfExists::Replace {
            return plan_err!("a topic's records can't be replaced: delete the topic first");
        }
        if !self.create(name, if_exists, object).await? {
            return Ok(());
        }
        let filled = async {
            self.bind_table("new rows", Arc::new(ViewTable::new(rows, None)));
            let Some(CatalogEntry::Topic { layout, .. }) = self.entry(name).await? else { return Ok(()) };
            let columns = Vec::from_iter(layout.columns.iter().map(|(column, _)| quoted(column))).join(", ");
            let insert = format!("INSERT INTO {} ({columns}) SELECT * FROM \"new rows\"", quoted(name));
            buffered(self.run(self.plan_text(&insert).await?).await?).await.map(drop)
        };
        let outcome = Box::pin(filled).await;
        if outcome.is_err()
            && let Err(error) = self.client()?.delete_topics(std::slice::from_ref(&topic)).await
        {
            tracing::warn!(topic, %error, "can't delete the topic of a CREATE TABLE that has failed");
        }
        outcome
    }

    fn check_plan(&self, plan: &LogicalPlan) -> Result<()> {
        plan.apply_with_subqueries(|node| self.check_plan_node(node).map(|()| TreeNodeRecursion::Continue))
            .map(drop)
    }

    /// Rejects a plan node that DataFusion would execute without regard to Klamm's catalog and limits.
    fn check_plan_node(&self, node: &LogicalPlan) -> Result<()> {
        match node {
            LogicalPlan::TableScan(scan) => {
                let held = self.transaction.lock().changes.records.as_ref().map(|(topic, _)| topic.clone());
                let Some(held) = held else { return Ok(()) };
                let table = source_as_provider(&scan.source).ok();
                let entry = self.resolved.lock().entries.get(scan.table_name.table()).cloned();
                if table.is_some_and(|table| {
                    table.downcast_ref::<TopicTable>().is_some_and(|topic| topic.name == held)
                }) || matches!(entry, Some(CatalogEntry::Topic { topic, .. }) if topic == held)
                {
                    return Err(ErrorKind::NotTransactional.with_message(format!(
                        "this transaction's records reach {held} only at COMMIT; commit before you read it, or turn on autocommit"
                    )));
                }
                Ok(())
            }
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

/// Runs a stream to its end, and returns a stream of the same rows.
async fn buffered(rows: SendableRecordBatchStream) -> Result<SendableRecordBatchStream> {
    let (schema, all): (_, Vec<_>) = (rows.schema(), rows.try_collect().await?);
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(all.into_iter().map(Ok)))))
}

fn count_stream(count: u64) -> Result<SendableRecordBatchStream> {
    let count = UInt64Array::from(vec![count]);
    Ok(single_batch_stream(RecordBatch::try_from_iter([("count", Arc::new(count) as _)])?))
}

fn single_batch_stream(rows: RecordBatch) -> SendableRecordBatchStream {
    Box::pin(RecordBatchStreamAdapter::new(rows.schema(), stream::iter([Ok(rows)])))
}
