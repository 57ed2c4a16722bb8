//! Runs the statements of one caller, within the database's limits.
//!
//! Contract: a statement is canceled when it reaches its time limit, or when the caller drops its future or its [`Answer`]. A slow reader
//! applies backpressure, so a large result needs little memory. Dropping the session rolls back its transaction.

use std::{sync::Arc, time::Duration};

use datafusion::{
    arrow::{
        array::{AsArray as _, RecordBatch},
        datatypes::{DataType, Schema, SchemaRef, UInt64Type},
    },
    common::{ScalarValue, runtime::JoinSet},
    error::Result,
};
use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::{
    runtime::Handle,
    sync::{OnceCell, OwnedSemaphorePermit, mpsc, oneshot},
    time::timeout,
};

use crate::{
    Caller, Dialect, Error, ErrorKind, Progress, Statement, TransactionControl, TransactionModes,
    TransactionStatus, scope::Scope, shared::Shared, start::SessionRequest, transaction::Transaction,
};

/// If the caller reads no rows for this long, its statement releases its run permit so that another statement can run.
const STALLED_READER_TIMEOUT: Duration = Duration::from_millis(200);

/// Runs the statements of one caller, one at a time.
// The methods return boxed futures. Otherwise each crate that awaits one would compile the entire SQL engine again.
pub struct Session {
    inner: Arc<SessionInner>,
    time_max: Duration,
    modes: TransactionModes,
    allows_transactions: bool,
}

/// The part of a session that its tasks share. The first statement creates the `Scope`, on the database's threads.
struct SessionInner {
    shared: Arc<Shared>,
    caller: Caller,
    dialect: Option<Arc<dyn Dialect>>,
    progress: Arc<Progress>,
    scope: OnceCell<Arc<Scope>>,
    transaction: Arc<Mutex<Transaction>>,
    /// Held while a task may change the transaction. A canceled task still runs until its next await point.
    turn: tokio::sync::Mutex<()>,
}

/// The parameter types and result columns of a statement.
#[derive(Debug, Clone, Default)]
pub struct Description {
    /// The types of `$1`, `$2`, …. A type is `None` if it is neither given nor implied by the statement.
    pub parameters: Vec<Option<DataType>>,
    /// The result columns of a query. `None` for a statement that is not a query.
    pub columns: Option<SchemaRef>,
    /// Whether the statement changes anything.
    pub writes: bool,
    /// The rows that each execution inserts, if [`Session::run_repeatedly`] takes the statement.
    pub inserted_rows: Option<u64>,
}

/// The result of a statement, as a stream of record batches. A statement that writes rows returns the column `count`, and a DDL statement
/// returns no columns.
pub struct Answer {
    schema: SchemaRef,
    is_query: bool,
    rows: mpsc::Receiver<RecordBatch>,
    task: StatementTask<Vec<String>>,
    warnings: Vec<String>,
    threads: Handle,
}

/// A task on the database's threads, which is aborted when this handle is dropped.
struct StatementTask<T>(JoinSet<Result<T>>);

impl<T: Default + 'static> StatementTask<T> {
    async fn outcome(&mut self) -> Result<T, Error> {
        Ok(match self.0.join_next().await {
            Some(Ok(outcome)) => outcome,
            Some(Err(error)) if error.is_panic() => {
                Err(ErrorKind::Internal.with_message(format!("internal error in the statement: {error}")))
            }
            Some(Err(_)) => Err(ErrorKind::Unavailable.with_message("the database has stopped")),
            None => Ok(T::default()),
        }?)
    }
}

impl Session {
    pub(crate) fn new(shared: Arc<Shared>, caller: Caller, dialect: Option<Arc<dyn Dialect>>) -> Self {
        let time_max = shared.limits.time;
        Self {
            inner: Arc::new(SessionInner {
                shared,
                caller,
                dialect,
                progress: Arc::default(),
                scope: OnceCell::new(),
                transaction: Arc::default(),
                turn: tokio::sync::Mutex::default(),
            }),
            time_max,
            modes: TransactionModes::default(),
            allows_transactions: false,
        }
    }

    /// Sets the time limit of later statements, capped at the database's limit. `None` restores the database's limit.
    pub fn limit_time(&mut self, time_max: Option<Duration>) {
        self.time_max = time_max.unwrap_or(Duration::MAX).min(self.inner.shared.limits.time);
    }

    /// Sets whether later statements that would write fail with [`ErrorKind::ReadOnly`].
    pub fn set_read_only(&mut self, is_read_only: bool) {
        self.modes.is_read_only = Some(is_read_only);
    }

    /// Sets modes for later statements, in addition to those that `BEGIN` declares.
    pub fn set_modes(&mut self, modes: TransactionModes) {
        self.modes = modes;
    }

    /// Lets the session accept `BEGIN`. That suits only a session which outlasts its statement.
    #[must_use]
    pub fn with_transactions(self) -> Self {
        Self { allows_transactions: true, ..self }
    }

    /// Returns whether the session is in a transaction.
    pub fn transaction_status(&self) -> TransactionStatus {
        self.inner.transaction.lock().status
    }

    /// Opens a transaction unless one is open. Unlike one from `BEGIN`, it has no savepoints, and an error ends it.
    pub fn begin_implicit(&self) -> BoxFuture<'_, ()> {
        self.change_transaction(|transaction| {
            if transaction.status == TransactionStatus::Idle {
                transaction.status = TransactionStatus::Implicit;
            }
        })
    }

    /// Fails the transaction, as an error of a statement does.
    pub fn fail_transaction(&self) -> BoxFuture<'_, ()> {
        self.change_transaction(Transaction::fail)
    }

    fn change_transaction<'a, T>(
        &'a self,
        change: impl FnOnce(&mut Transaction) -> T + Send + 'a,
    ) -> BoxFuture<'a, T> {
        async move {
            let _turn = self.inner.turn.lock().await;
            change(&mut self.inner.transaction.lock())
        }
        .boxed()
    }

    /// Begins or ends a transaction, or works on its savepoints. Returns PostgreSQL's warning if the statement has nothing to do.
    ///
    /// # Errors
    /// If the statement does not fit the transaction's status, or a commit fails. The transaction ends with its commit even then.
    pub fn control(&self, control: TransactionControl) -> BoxFuture<'_, Result<Option<String>, Error>> {
        use TransactionStatus::{Failed, Idle, Implicit, Open};
        async move {
            if !self.allows_transactions {
                return Err(ErrorKind::NotTransactional.with_message(
                    "over HTTP each statement commits by itself; for a transaction, use PostgreSQL's protocol or `klamm sql --db`",
                ).into());
            }
            let status = self.change_transaction(|transaction| transaction.status).await;
            let warning = match (&control, status) {
                (TransactionControl::Begin(_), Open) => Some("there is a transaction already"),
                (TransactionControl::Commit | TransactionControl::Rollback, Idle) => Some("there is no transaction"),
                (TransactionControl::Commit, Failed) => Some("the transaction has failed, and was rolled back"),
                _ => None,
            };
            if control == TransactionControl::Commit && matches!(status, Open | Implicit) {
                return self.commit().await.map(|()| None);
            }
            let change = move |transaction: &mut Transaction| {
                let outcome = match control {
                    TransactionControl::Begin(modes) => transaction.check_not_failed().map(|()| {
                        transaction.status = Open;
                        transaction.is_read_only |= modes.is_read_only == Some(true);
                        transaction.is_serializable |= modes.is_serializable == Some(true);
                    }),
                    TransactionControl::Commit | TransactionControl::Rollback => {
                        transaction.end();
                        Ok(())
                    }
                    TransactionControl::Savepoint(name) => transaction.add_savepoint(name),
                    TransactionControl::Release(name) => transaction.release_savepoint(&name),
                    TransactionControl::RollbackTo(name) => transaction.roll_back_to(&name),
                };
                outcome.inspect_err(|_| transaction.fail())
            };
            self.change_transaction(change).await?;
            Ok(warning.map(str::to_owned))
        }
        .boxed()
    }

    async fn commit(&self) -> Result<(), Error> {
        if !self.inner.transaction.lock().has_written() {
            self.change_transaction(Transaction::end).await;
            return Ok(());
        }
        let inner = Arc::clone(&self.inner);
        let mut task = self.spawn(async move |scope, _permit| {
            let _turn = inner.turn.lock().await;
            Box::pin(scope.commit()).await
        });
        let outcome = task.outcome().await;
        // The time limit may have passed before the commit started.
        self.change_transaction(Transaction::end).await;
        outcome
    }

    /// Returns how far the current statement has read its topics.
    pub fn progress(&self) -> &Progress {
        &self.inner.progress
    }

    /// Plans a statement without running it. `given` has the parameter types that the caller already knows.
    ///
    /// # Errors
    /// If the statement is invalid, or refers to a table or topic that the caller may not see.
    pub fn describe(
        &self,
        statement: Statement,
        given: Vec<Option<DataType>>,
    ) -> BoxFuture<'_, Result<Description, Error>> {
        let inner = Arc::clone(&self.inner);
        let mut task = self.spawn(async move |scope, _permit| {
            let _turn = inner.turn.lock().await;
            scope.transaction.lock().check_not_failed()?;
            let statement = statement.with_time_parameters(&given)?;
            scope
                .run_with_retries(|| {
                    async { scope.plan(&statement).await?.describe(&scope.context.state(), given.clone()) }
                        .boxed()
                })
                .await
        });
        async move { task.outcome().await }.boxed()
    }

    /// Runs a statement, with values for `$1`, `$2`, ….
    ///
    /// # Errors
    /// As for [`Self::describe`]. Errors that occur after the statement has started are returned by the `Answer`.
    pub fn run(
        &self,
        statement: Statement,
        parameters: Vec<ScalarValue>,
    ) -> BoxFuture<'_, Result<Answer, Error>> {
        async move {
            let control = match TransactionControl::parse(&statement) {
                Ok(Some(control)) => control,
                Ok(None) => return self.submit(SessionRequest::Statement(statement, parameters)).await,
                Err(error) => {
                    self.fail_transaction().await;
                    return Err(error);
                }
            };
            Ok(Answer {
                warnings: Vec::from_iter(self.control(control).await?),
                schema: Arc::new(Schema::empty()),
                is_query: false,
                rows: mpsc::channel(1).1,
                task: StatementTask(JoinSet::new()),
                threads: self.inner.shared.threads.clone(),
            })
        }
        .boxed()
    }

    /// Runs an `INSERT … VALUES` once for each set of parameters, as one write. [`Description::inserted_rows`] tells whether it can.
    ///
    /// # Errors
    /// As for [`Self::run`].
    pub fn run_repeatedly(
        &self,
        statement: Statement,
        executions: Vec<Vec<ScalarValue>>,
    ) -> BoxFuture<'_, Result<Answer, Error>> {
        self.submit(SessionRequest::Repeated(statement, executions)).boxed()
    }

    /// Inserts JSON objects into a table or a topic, and returns the number of rows written.
    ///
    /// # Errors
    /// As for `INSERT`, and if an object does not fit the columns.
    pub fn insert(&self, table: String, rows: Vec<Value>) -> BoxFuture<'_, Result<u64, Error>> {
        self.submit(SessionRequest::Insert(table, rows)).and_then(Answer::count).boxed()
    }

    /// Inserts record batches into a table or a topic, in one statement. All batches must have the same columns, which are matched to the
    /// table's by name.
    ///
    /// # Errors
    /// As for `INSERT`.
    pub fn insert_batches(
        &self,
        table: String,
        rows: Vec<RecordBatch>,
    ) -> BoxFuture<'_, Result<Answer, Error>> {
        self.submit(SessionRequest::Batches(table, rows)).boxed()
    }

    async fn submit(&self, request: SessionRequest) -> Result<Answer, Error> {
        let ((started, schema), (sender, rows)) = (oneshot::channel(), mpsc::channel(1));
        let (inner, modes) = (Arc::clone(&self.inner), self.modes);
        let mut task = self.spawn(async move |scope, mut permit| {
            let turn = inner.turn.lock().await;
            let (is_query, mut batches) = scope.start(&request, modes).boxed().await?;
            drop(turn);
            let _ = started.send((batches.schema(), is_query));
            while let Some(batch) = batches.next().await {
                if timeout(STALLED_READER_TIMEOUT, sender.reserve()).await.is_err()
                    && let Ok(_stall_permit) = scope.shared.stalled.try_acquire()
                {
                    drop(permit);
                    let _ = sender.reserve().await;
                    permit = acquire_run_permit(&scope.shared).await;
                }
                if batch.is_err() {
                    let _turn = inner.turn.lock().await;
                    scope.transaction.lock().fail();
                }
                if sender.send(batch?).await.is_err() {
                    break;
                }
            }
            Ok(scope.progress.warnings.texts())
        });
        match schema.await {
            Ok((schema, is_query)) => Ok(Answer {
                schema,
                is_query,
                rows,
                task,
                warnings: Vec::new(),
                threads: self.inner.shared.threads.clone(),
            }),
            Err(_) => Err(task.outcome().await.expect_err("a successful statement sends its schema")),
        }
    }

    fn spawn<T: Send + 'static, F>(
        &self,
        work: impl FnOnce(Arc<Scope>, OwnedSemaphorePermit) -> F + Send + 'static,
    ) -> StatementTask<T>
    where
        F: Future<Output = Result<T>> + Send,
    {
        let (inner, time_max) = (Arc::clone(&self.inner), self.time_max);
        let with_permit = async move {
            let SessionInner { shared, caller, dialect, progress, scope, transaction, .. } = &*inner;
            let permit = acquire_run_permit(shared).await;
            let new = || async {
                let (runtime, progress) = (&shared.statement_runtime, Arc::clone(progress));
                Scope::with_transaction(
                    shared,
                    caller,
                    runtime,
                    dialect.clone(),
                    progress,
                    Arc::clone(transaction),
                )
            };
            let scope = scope.get_or_try_init(new).await?;
            work(Arc::clone(scope), permit).await
        }
        .boxed();
        let progress = Arc::clone(&self.inner.progress);
        let timed_out = move |_| {
            match progress.take_interrupted_commit() {
            true => ErrorKind::Unavailable.with_message(format!(
                "the time limit of {time_max:?} passed during the commit, which may or may not have taken effect"
            )),
            false => ErrorKind::TimedOut.with_message(format!("the statement was stopped at its time limit of {time_max:?}")),
        }
        };
        let mut task = JoinSet::new();
        task.spawn_on(
            async move { timeout(time_max, with_permit).await.map_err(timed_out)? },
            &self.inner.shared.threads,
        );
        StatementTask(task)
    }
}

async fn acquire_run_permit(shared: &Shared) -> OwnedSemaphorePermit {
    Arc::clone(&shared.running).acquire_owned().await.expect("it is never closed")
}

impl Answer {
    /// Returns the columns of the result.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns true if the statement is a query, as opposed to a write or a DDL statement.
    pub fn is_query(&self) -> bool {
        self.is_query
    }

    /// Returns the next batch of rows, or `None` at the end. It is cancel-safe: dropping the future loses no rows.
    ///
    /// # Errors
    /// If the statement fails.
    pub async fn next(&mut self) -> Result<Option<RecordBatch>, Error> {
        match self.rows.recv().await {
            Some(rows) => Ok(Some(rows)),
            None => {
                self.warnings.append(&mut self.task.outcome().await?);
                Ok(None)
            }
        }
    }

    /// Returns the warnings about data that the statement could not decode or has omitted, one line for each kind. They are available once
    /// [`Self::next`] has returned `None`.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Runs CPU-heavy work, such as encoding rows, on the database's threads. On the caller's threads it would delay other clients.
    ///
    /// # Errors
    /// If the work panics, or the database stops.
    pub async fn aside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        Ok(self
            .threads
            .spawn(async { work() })
            .await
            .map_err(|error| ErrorKind::Internal.with_message(error))?)
    }

    /// Reads all remaining rows into memory.
    ///
    /// # Errors
    /// If the statement fails.
    pub async fn collect(mut self) -> Result<Vec<RecordBatch>, Error> {
        let mut all = Vec::new();
        while let Some(rows) = self.next().await? {
            all.push(rows);
        }
        Ok(all)
    }

    /// Waits for a statement that is not a query to finish, and returns the number of rows that it wrote.
    ///
    /// # Errors
    /// If the statement fails.
    pub async fn count(self) -> Result<u64, Error> {
        let all = self.collect().await?;
        let counts =
            all.iter().filter_map(|rows| rows.column_by_name("count")?.as_primitive_opt::<UInt64Type>());
        Ok(counts.flatten().flatten().sum())
    }
}
