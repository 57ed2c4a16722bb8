//! Runs each kind of statement, and returns its result and the write that it would make.

use std::sync::Arc;

use datafusion::{
    arrow::{
        array::{RecordBatch, UInt64Array},
        datatypes::{Field, Schema, SchemaRef},
    },
    common::{not_impl_err, plan_err},
    error::Result,
    logical_expr::{CreateMemoryTable, DdlStatement, DmlStatement, LogicalPlan, WriteOp, dml::InsertOp},
    physical_plan::collect,
    prelude::{DataFrame, SQLOptions},
};
use klamm_sql_core::{
    Statement, UpdateOrDelete, exact,
    legacy::Rules,
    planning, postgres,
    windows::{self, WindowAssigner},
    zones,
};

use crate::{Engine, Rows, Write};

impl Engine {
    pub(crate) async fn run(&self, text: &str) -> Result<(Rows, Option<Write>)> {
        let mut parsed = Statement::one(text)?.parse()?;
        zones::rewrite_at_time_zone(&mut parsed, Rules::Postgres);
        exact::rewrite_literals(&mut parsed)?;
        postgres::resolve_joins(&mut parsed, Rules::Postgres, &|name| {
            let visible =
                self.table(name).ok()?.schema.fields().iter().map(|field| field.name().clone()).collect();
            Some(postgres::TableColumns { visible, primary_key: Vec::new() })
        })?;
        windows::expand_windows(&mut parsed, WindowAssigner::Query)?;
        let state = self.context.state();
        let mut plan = planning::plan(&state, parsed).await?;
        if matches!(plan, LogicalPlan::Dml(_)) {
            // Don't retry with wider types, because the table's columns could not hold the wider values.
            self.widening.forbid_retry();
            plan = exact::analyze(&state, plan)?;
        }
        let write = match plan {
            LogicalPlan::Ddl(DdlStatement::CreateMemoryTable(create)) => self.create(create).await?,
            LogicalPlan::Ddl(DdlStatement::DropTable(drop)) => match self.table(drop.name.table()) {
                Err(error) if !drop.if_exists => return Err(error),
                _ => Some(Write {
                    table: drop.name.table().to_owned(),
                    replaces: true,
                    rows: Vec::new(),
                    inference: None,
                }),
            },
            LogicalPlan::Dml(statement) => {
                let (count, write) = self.change(&statement).await?;
                let count = RecordBatch::try_from_iter([(
                    "count",
                    Arc::new(UInt64Array::from(vec![count as u64])) as _,
                )])?;
                return Ok((Rows::of(count), Some(write)));
            }
            query => return Ok((self.query(&query).await?, None)),
        };
        Ok((Rows { schema: Schema::empty().into(), batches: Vec::new() }, write))
    }

    async fn query(&self, plan: &LogicalPlan) -> Result<Rows> {
        SQLOptions::new()
            .with_allow_ddl(false)
            .with_allow_dml(false)
            .with_allow_statements(false)
            .verify_plan(plan)?;
        let plan = self.context.state().create_physical_plan(plan).await?;
        Ok(Rows { schema: plan.schema(), batches: collect(plan, self.context.task_ctx()).await? })
    }

    async fn create(&self, create: CreateMemoryTable) -> Result<Option<Write>> {
        let name = create.name.table();
        if !create.constraints.is_empty() || !create.column_defaults.is_empty() {
            return not_impl_err!("tables in the browser have no primary keys and no defaults");
        }
        if self.tables.contains_key(name) && !create.or_replace {
            return if create.if_not_exists {
                Ok(None)
            } else {
                plan_err!("there is a table {name} already")
            };
        }
        let (rows, is_declared) =
            (self.query(&create.input).await?, matches!(*create.input, LogicalPlan::EmptyRelation(_)));
        let fields = rows.schema.fields().iter().map(|field| {
            Field::new(field.name(), field.data_type().clone(), field.is_nullable() || !is_declared)
        });
        with_schema(&rows, &Arc::new(Schema::new(fields.collect::<Vec<_>>())))?.write(name, true).map(Some)
    }

    async fn change(&self, statement: &DmlStatement) -> Result<(usize, Write)> {
        let name = statement.table_name.table();
        let (count, rows, replaces) = match statement.op {
            WriteOp::Insert(insert_op @ (InsertOp::Append | InsertOp::Overwrite)) => {
                let rows = self.query(&statement.input).await?;
                (rows.batches.iter().map(RecordBatch::num_rows).sum(), rows, insert_op == InsertOp::Overwrite)
            }
            WriteOp::Update | WriteOp::Delete => {
                let change = UpdateOrDelete::from_plan(&statement.input)?;
                let table: DataFrame = self.context.table(statement.table_name.clone()).await?;
                (
                    change.matching_rows(table.clone())?.count().await?,
                    self.query(change.apply_to(table)?.logical_plan()).await?,
                    true,
                )
            }
            _ => return not_impl_err!("{} is not supported in the browser", statement.op),
        };
        Ok((count, with_schema(&rows, &self.table(name)?.schema)?.write(name, replaces)?))
    }
}

/// Returns the rows with the table's schema, which enforces its `NOT NULL` constraints.
fn with_schema(rows: &Rows, schema: &SchemaRef) -> Result<Rows> {
    let batches =
        rows.batches.iter().map(|batch| RecordBatch::try_new(Arc::clone(schema), batch.columns().to_vec()));
    Ok(Rows { schema: Arc::clone(schema), batches: batches.collect::<Result<_, _>>()? })
}
