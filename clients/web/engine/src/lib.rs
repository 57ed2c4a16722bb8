//! Klamm's SQL engine for browsers: DataFusion with Klamm's functions and windows, over in-memory tables.
//!
//! Contract: a statement does not change the tables directly. It returns a [`Write`], which the web worker persists and then passes to
//! [`Engine::apply`]. So the tables always match the state that a page reload would restore.

mod arrival;
mod statement;

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{
    arrow::{array::RecordBatch, compute::concat_batches, datatypes::SchemaRef, ipc::reader::StreamReader},
    common::{TableReference, plan_datafusion_err},
    datasource::MemTable,
    error::{DataFusionError, Result},
    execution::{
        SessionStateBuilder,
        disk_manager::{DiskManagerBuilder, DiskManagerMode},
        runtime_env::RuntimeEnvBuilder,
    },
    prelude::{SessionConfig, SessionContext},
};
use klamm_sql_core::{
    Renderer, ResultFormat, Statement, TableSchema, Warnings, exact::OverflowRetry, functions, json, planning,
};
use tokio::runtime::{Builder, Runtime};
use wasm_bindgen::prelude::*;

/// The memory limit for sorts, aggregations and joins. WebAssembly has 4 GiB in total.
const MEMORY_BYTES: usize = 1 << 30;

/// A SQL engine and its in-memory tables.
#[wasm_bindgen]
pub struct Engine {
    /// A single-threaded runtime. No task waits for I/O or timers, so it runs all of DataFusion's tasks to completion.
    runtime: Runtime,
    context: SessionContext,
    tables: BTreeMap<String, Rows>,
    warnings: Arc<Warnings>,
    widening: OverflowRetry,
}

/// A change to one table, which has not been applied yet.
#[wasm_bindgen(getter_with_clone)]
#[derive(Clone)]
pub struct Write {
    /// The name of the table.
    pub table: String,
    /// Whether the table's existing rows are discarded.
    pub replaces: bool,
    /// The new rows, as an Arrow IPC stream. It is empty if the table is dropped.
    pub rows: Vec<u8>,
    /// The serialized type inference, if records created or widened the columns. The caller must pass it to the next [`Engine::arrival`].
    pub inference: Option<String>,
}

/// The outcome of one statement.
#[wasm_bindgen(getter_with_clone)]
pub struct Outcome {
    /// The statement's result, in the requested format.
    pub result: Vec<u8>,
    /// The change that the statement makes to a table, if any.
    pub write: Option<Write>,
}

struct Rows {
    schema: SchemaRef,
    batches: Vec<RecordBatch>,
}

/// An error that is thrown in JavaScript with this message.
pub struct Failure(String);

impl<E: Into<DataFusionError>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.into().find_root().to_string())
    }
}

impl From<Failure> for JsValue {
    fn from(failure: Failure) -> Self {
        JsError::new(&failure.0).into()
    }
}

#[wasm_bindgen]
impl Engine {
    /// Creates an engine without any tables.
    #[wasm_bindgen(constructor)]
    pub fn new() -> Result<Engine, Failure> {
        let no_disk = DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled);
        let limits = RuntimeEnvBuilder::new()
            .with_disk_manager_builder(no_disk)
            .with_memory_limit(MEMORY_BYTES, 1.0)
            .build_arc()?;
        let config = SessionConfig::new()
            .with_target_partitions(1)
            .with_information_schema(true)
            .set_str("datafusion.execution.time_zone", "+00:00")
            .with_default_catalog_and_schema("klamm", "public");
        let (warnings, widening) = (Arc::default(), OverflowRetry::default());
        let state =
            SessionStateBuilder::new_with_default_features().with_config(config).with_runtime_env(limits);
        let context =
            SessionContext::new_with_state(planning::add_rules(state, &warnings, &widening).build());
        functions::register(&context, &warnings);
        let runtime = Builder::new_current_thread().build()?;
        Ok(Self { runtime, context, tables: BTreeMap::new(), warnings, widening })
    }

    /// Splits a text into statements.
    pub fn split(text: &str) -> Result<Vec<String>, Failure> {
        Ok(Statement::split(text)?.iter().map(ToString::to_string).collect())
    }

    /// Returns the `CREATE TABLE` statement for a table definition in JSON.
    pub fn definition(table: &str) -> Result<String, Failure> {
        Ok(serde_json::from_str::<TableSchema>(table)
            .map_err(|error| Failure(error.to_string()))?
            .to_sql()?)
    }

    /// Runs one statement.
    pub fn execute(&self, statement: &str, form: &str) -> Result<Outcome, Failure> {
        self.widening.allow_retry();
        let (result, write) = match self.runtime.block_on(self.run(statement)) {
            Err(error) if self.widening.should_retry_after(&error) => {
                self.warnings.clear();
                self.runtime.block_on(self.run(statement))?
            }
            outcome => outcome?,
        };
        let format = form.parse::<ResultFormat>().map_err(|error| Failure(error.to_string()))?;
        Ok(Outcome { result: result.render(format)?, write })
    }

    /// Returns the write that appends a JSON array of objects to a table. It fails unless all of them fit the columns.
    pub fn insertion(&self, table: &str, rows: &str) -> Result<Write, Failure> {
        let rows: Vec<_> = serde_json::from_str(rows).map_err(|error| Failure(error.to_string()))?;
        Ok(Rows::of(json::rows(&self.table(table)?.schema, &rows)?).write(table, false)?)
    }

    /// Returns the write that adds record values to a table. `places` has the location of each record, for warnings. The columns of a new
    /// table are inferred from the values.
    pub fn arrival(
        &self,
        table: &str,
        inference: Option<String>,
        values: Vec<String>,
        places: Vec<String>,
    ) -> Result<Write, Failure> {
        let inference = inference.and_then(|text| serde_json::from_str(&text).ok());
        Ok(self.ingest_records(table, inference, &values, &places)?)
    }

    /// Returns the write that creates a table from a CSV or JSON file. `options` alternates names and values.
    pub fn file(
        &self,
        table: &str,
        name: &str,
        bytes: &[u8],
        options: Vec<String>,
    ) -> Result<Write, Failure> {
        Ok(self.import(table, name, bytes, &options)?)
    }

    /// Returns and clears the warnings that have accumulated since the last call.
    pub fn take_warnings(&self) -> Vec<String> {
        let texts = self.warnings.texts();
        self.warnings.clear();
        texts
    }

    /// Applies a [`Write`] to the in-memory tables.
    pub fn apply(&mut self, table: &str, replaces: bool, rows: &[u8]) -> Result<(), Failure> {
        let old = self.tables.remove(table).filter(|_| !replaces);
        self.context.deregister_table(TableReference::bare(table))?;
        if rows.is_empty() {
            return Ok(());
        }
        let new = StreamReader::try_new(rows, None)?;
        let mut rows = old.unwrap_or(Rows { schema: new.schema(), batches: Vec::new() });
        for batch in new {
            rows.push(batch?)?;
        }
        self.context.register_table(
            TableReference::bare(table),
            Arc::new(MemTable::try_new(rows.schema.clone(), vec![rows.batches.clone()])?),
        )?;
        self.tables.insert(table.to_owned(), rows);
        Ok(())
    }

    /// Returns the names of the tables, sorted.
    pub fn tables(&self) -> Vec<String> {
        self.tables.keys().cloned().collect()
    }

    /// Returns all rows of a table as an Arrow IPC stream.
    pub fn export(&self, table: &str) -> Result<Vec<u8>, Failure> {
        Ok(self.table(table)?.render(ResultFormat::Arrow)?)
    }

    fn table(&self, name: &str) -> Result<&Rows> {
        self.tables.get(name).ok_or_else(|| plan_datafusion_err!("there is no table {name}"))
    }
}

impl Rows {
    /// Adjacent batches are merged up to this number of rows, because each batch adds overhead to queries.
    const BATCH_ROWS: usize = 1024;

    fn of(batch: RecordBatch) -> Self {
        Self { schema: batch.schema(), batches: vec![batch] }
    }

    fn push(&mut self, batch: RecordBatch) -> Result<()> {
        let small = self.batches.pop_if(|last| last.num_rows() + batch.num_rows() <= Self::BATCH_ROWS);
        self.batches.push(concat_batches(&self.schema, small.iter().chain([&batch]))?);
        Ok(())
    }

    fn render(&self, form: ResultFormat) -> Result<Vec<u8>> {
        let (mut renderer, mut bytes) = (Renderer::new(form, &self.schema)?, Vec::new());
        for batch in &self.batches {
            bytes.extend(renderer.push(batch)?);
        }
        bytes.extend(renderer.finish());
        Ok(bytes)
    }

    fn write(&self, table: &str, replaces: bool) -> Result<Write> {
        Ok(Write {
            table: table.to_owned(),
            replaces,
            rows: self.render(ResultFormat::Arrow)?,
            inference: None,
        })
    }
}
