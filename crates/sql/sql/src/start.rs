//! One attempt at a statement, up to the point at which its caller gets the columns.

use datafusion::{
    arrow::array::RecordBatch, common::ScalarValue, error::Result, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;

use crate::{Statement, scope::Scope};

/// A query over inferred columns holds so much of its result back. Until then it can run again with wider ones.
const HELD_ROWS: usize = 100_000;
const HELD_BYTES: usize = 8 << 20;

/// What a caller asks for.
pub(crate) enum Request {
    /// With the values of its parameters.
    Statement(Statement, Vec<ScalarValue>),
    /// JSON objects for a table.
    Insert(String, Vec<Value>),
    /// Rows for a table.
    Batches(String, Vec<RecordBatch>),
}

impl Scope {
    /// Whether it is a query, and its rows.
    pub(crate) async fn start(&self, request: &Request) -> Result<(bool, SendableRecordBatchStream)> {
        let action = match request {
            Request::Statement(statement, parameters) => {
                self.plan(statement).await?.bind(parameters.clone())?
            }
            Request::Batches(table, rows) => self.plan_batches(table, rows.clone()).await?,
            Request::Insert(table, rows) => self.plan_insert(table, rows).await?,
        };
        let guesses = &self.progress.guesses;
        if action.writes() {
            guesses.note_writes();
            // What writes to a topic or a file does so only once its rows are asked for.
            return Ok((action.is_query(), self.execute(action).await?));
        }
        let mut batches = self.execute(action).await?;
        let (schema, mut held, mut rows, mut bytes) = (batches.schema(), Vec::new(), 0, 0);
        while rows == 0 || guesses.has_inferred() && rows < HELD_ROWS && bytes < HELD_BYTES {
            let Some(batch) = batches.try_next().await? else {
                return Ok((true, Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(held)))));
            };
            (rows, bytes) = (rows + batch.num_rows(), bytes + batch.get_array_memory_size());
            held.push(Ok(batch));
        }
        Ok((true, Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(held).chain(batches)))))
    }
}
