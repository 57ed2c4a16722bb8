//! Runs a statement in the session's transaction, up to the point at which the caller receives the result's schema.
//!
//! Contract: a statement that fails or is canceled fails its transaction. One that is its own transaction commits before it returns any
//! row, and is run again after a conflict.

use std::time::Duration;

use datafusion::{
    arrow::array::RecordBatch, common::ScalarValue, error::Result, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use serde_json::Value;

use crate::{
    ErrorKind, Statement, TransactionModes, TransactionStatus, parameters, plan::PlannedStatement,
    scope::Scope,
};

/// A query buffers up to this many rows before it returns any. Until then, it can be retried with wider types.
const BUFFERED_ROWS_MAX: usize = 8192;
/// The same for a query over inferred columns, which may be too narrow for any record.
const BUFFERED_INFERRED_ROWS_MAX: usize = 100_000;
const BUFFERED_BYTES_MAX: usize = 8 << 20;
/// How often a statement is planned or run again because of the commits of other sessions.
const CONFLICT_RETRIES_MAX: u32 = 30;

/// The work that a caller submits to a session.
pub(crate) enum SessionRequest {
    /// A SQL statement, with the values of its parameters.
    Statement(Statement, Vec<ScalarValue>),
    /// An `INSERT … VALUES`, with the values of its parameters for each execution.
    Repeated(Statement, Vec<Vec<ScalarValue>>),
    /// JSON objects to insert into the named table.
    Insert(String, Vec<Value>),
    /// Record batches to insert into the named table.
    Batches(String, Vec<RecordBatch>),
}

/// Fails the session's transaction when it is dropped, unless it was disarmed.
struct FailureGuard<'a>(Option<&'a Scope>);

impl Drop for FailureGuard<'_> {
    fn drop(&mut self) {
        if let Some(scope) = self.0 {
            scope.transaction.lock().fail();
        }
    }
}

impl Scope {
    /// Plans and starts a request. Returns whether it is a query, and the stream of its rows.
    pub(crate) async fn start(
        &self,
        request: &SessionRequest,
        modes: TransactionModes,
    ) -> Result<(bool, SendableRecordBatchStream)> {
        let (mut guard, mut conflicts) = (FailureGuard(Some(self)), 0);
        loop {
            let (is_autocommit, is_read_only, before) = {
                let mut transaction = self.transaction.lock();
                transaction.check_not_failed()?;
                transaction.is_autocommit = transaction.status == TransactionStatus::Idle;
                transaction.is_serializable |= modes.is_serializable == Some(true);
                let is_read_only = transaction.is_read_only || modes.is_read_only == Some(true);
                (transaction.is_autocommit, is_read_only, transaction.changes.clone())
            };
            let attempt = || {
                self.transaction.lock().changes = before.clone();
                self.attempt(request, is_read_only).boxed()
            };
            let started = self.run_with_retries(attempt).await;
            let committed = match started {
                Ok(started) if is_autocommit => Box::pin(self.commit()).await.map(|()| started),
                other => other,
            };
            match committed {
                Err(error)
                    if is_autocommit
                        && ErrorKind::Conflict.matches(&error)
                        && conflicts < CONFLICT_RETRIES_MAX =>
                {
                    self.transaction.lock().fail();
                    conflicts += 1;
                    let delay_ms = self.shared.env.entropy.u64() % u64::from(20 * conflicts);
                    tokio::time::sleep(Duration::from_millis(delay_ms)).await;
                }
                outcome => return outcome.inspect(|_| guard.0 = None),
            }
        }
    }

    async fn plan_request(&self, request: &SessionRequest) -> Result<PlannedStatement> {
        for _ in 0..CONFLICT_RETRIES_MAX {
            let action = match request {
                SessionRequest::Statement(statement, values) => {
                    let types = Vec::from_iter(values.iter().map(|value| Some(value.data_type())));
                    self.plan(&*statement.with_time_parameters(&types)?).await?.bind(values)?
                }
                SessionRequest::Repeated(statement, executions) => {
                    parameters::bind_repeatedly(self.plan(statement).await?, executions)?
                }
                SessionRequest::Batches(table, rows) => self.plan_batch_insert(table, rows.clone()).await?,
                SessionRequest::Insert(table, rows) => self.plan_json_insert(table, rows).await?,
            };
            if Box::pin(self.has_consistent_snapshot()).await? {
                return Ok(action);
            }
            self.start_statement();
        }
        Err(ErrorKind::conflict_error("the tables of this statement"))
    }

    async fn attempt(
        &self,
        request: &SessionRequest,
        is_read_only: bool,
    ) -> Result<(bool, SendableRecordBatchStream)> {
        let (action, guesses) = (Box::pin(self.plan_request(request)).await?, &self.progress.guesses);
        if action.writes() {
            if is_read_only {
                return Err(
                    ErrorKind::ReadOnly.with_message("a read-only transaction or session can't write")
                );
            }
            self.transaction.lock().start_write(self.shared.env.clock.wall_ms())?;
            guesses.mark_as_writing();
            // Outside a transaction, a write to a topic or a file is lazy: it happens only when the returned stream is polled.
            return Ok((action.is_query(), self.execute(action).await?));
        }
        let mut batches = self.execute(action).await?;
        let (schema, mut buffered, mut rows, mut bytes) = (batches.schema(), Vec::new(), 0, 0);
        let rows_max =
            if guesses.has_inferred_columns() { BUFFERED_INFERRED_ROWS_MAX } else { BUFFERED_ROWS_MAX };
        while rows == 0 || rows < rows_max && bytes < BUFFERED_BYTES_MAX {
            let Some(batch) = batches.try_next().await? else {
                return Ok((true, Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(buffered)))));
            };
            (rows, bytes) = (rows + batch.num_rows(), bytes + batch.get_array_memory_size());
            buffered.push(Ok(batch));
        }
        Ok((true, Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(buffered).chain(batches)))))
    }
}
