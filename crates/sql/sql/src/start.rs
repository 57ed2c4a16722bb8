//! Runs one attempt of a statement, up to the point at which the caller receives the result's schema.

use datafusion::{
    arrow::array::RecordBatch, common::ScalarValue, error::Result, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;

use crate::{ErrorKind, Statement, scope::Scope};

/// A query over inferred columns buffers up to this many rows before it returns any. Until then, it can be retried with wider columns.
const BUFFERED_ROWS_MAX: usize = 100_000;
const BUFFERED_BYTES_MAX: usize = 8 << 20;

/// The work that a caller submits to a session.
pub(crate) enum SessionRequest {
    /// A SQL statement, with the values of its parameters.
    Statement(Statement, Vec<ScalarValue>),
    /// JSON objects to insert into the named table.
    Insert(String, Vec<Value>),
    /// Record batches to insert into the named table.
    Batches(String, Vec<RecordBatch>),
}

impl Scope {
    /// Plans and starts a request. Returns whether it is a query, and the stream of its rows.
    pub(crate) async fn start(
        &self,
        request: &SessionRequest,
        is_read_only: bool,
    ) -> Result<(bool, SendableRecordBatchStream)> {
        let action = match request {
            SessionRequest::Statement(statement, parameters) => {
                self.plan(statement).await?.bind(parameters.clone())?
            }
            SessionRequest::Batches(table, rows) => self.plan_batch_insert(table, rows.clone()).await?,
            SessionRequest::Insert(table, rows) => self.plan_json_insert(table, rows).await?,
        };
        let guesses = &self.progress.guesses;
        if action.writes() {
            if is_read_only {
                return Err(
                    ErrorKind::ReadOnly.with_message("a read-only transaction or session can't write")
                );
            }
            guesses.mark_as_writing();
            // A write to a topic or a file is lazy: it happens only when the returned stream is polled.
            return Ok((action.is_query(), self.execute(action).await?));
        }
        let mut batches = self.execute(action).await?;
        let (schema, mut buffered, mut rows, mut bytes) = (batches.schema(), Vec::new(), 0, 0);
        while rows == 0
            || guesses.has_inferred_columns() && rows < BUFFERED_ROWS_MAX && bytes < BUFFERED_BYTES_MAX
        {
            let Some(batch) = batches.try_next().await? else {
                return Ok((true, Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(buffered)))));
            };
            (rows, bytes) = (rows + batch.num_rows(), bytes + batch.get_array_memory_size());
            buffered.push(Ok(batch));
        }
        Ok((true, Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(buffered).chain(batches)))))
    }
}
