//! Runs the statements of one caller, within the database's limits.
//!
//! Contract: a statement ends when its time is over, or when the caller drops its future or its [`Answer`]. Rows wait for a slow reader, so
//! a large result needs little memory.

use std::{sync::Arc, time::Duration};

use datafusion::{
    arrow::{
        array::{AsArray as _, RecordBatch},
        datatypes::{DataType, SchemaRef, UInt64Type},
    },
    common::{ScalarValue, runtime::JoinSet},
    error::Result,
};
use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _, future::BoxFuture};
use serde_json::Value;
use tokio::{
    runtime::Handle,
    sync::{OnceCell, OwnedSemaphorePermit, mpsc, oneshot},
    time::timeout,
};

use crate::{
    Caller, Dialect, Error, ErrorKind, Progress, Statement, scope::Scope, shared::Shared, start::Request,
};

/// A statement whose reader takes no rows for so long lets another run.
const STALL: Duration = Duration::from_millis(200);

/// The statements of one caller, one after the other.
// The futures are boxed, or each crate that awaits one would compile all of SQL again.
pub struct Session {
    seed: Arc<Seed>,
    time_max: Duration,
}

/// The scope is made with the first statement, on the database's threads.
struct Seed {
    shared: Arc<Shared>,
    caller: Caller,
    dialect: Option<Arc<dyn Dialect>>,
    progress: Arc<Progress>,
    scope: OnceCell<Arc<Scope>>,
}

/// What a statement takes and gives.
#[derive(Debug, Clone, Default)]
pub struct Description {
    /// The types of `$1`, `$2`, …, as far as the statement tells them.
    pub parameters: Vec<Option<DataType>>,
    /// The columns of a query. None for a statement that changes something.
    pub columns: Option<SchemaRef>,
}

/// The rows of a statement, as they come. One that writes rows has the column `count`. One that defines something has no column.
pub struct Answer {
    schema: SchemaRef,
    is_query: bool,
    rows: mpsc::Receiver<RecordBatch>,
    task: Task<Vec<String>>,
    warnings: Vec<String>,
    threads: Handle,
}

/// Work on the database's threads. Dropping this ends it.
struct Task<T>(JoinSet<Result<T>>);

impl<T: Default + 'static> Task<T> {
    async fn outcome(&mut self) -> Result<T, Error> {
        Ok(match self.0.join_next().await {
            Some(Ok(outcome)) => outcome,
            Some(Err(error)) if error.is_panic() => {
                Err(ErrorKind::Internal.because(format!("internal error in the statement: {error}")))
            }
            Some(Err(_)) => Err(ErrorKind::Unavailable.because("the database has stopped")),
            None => Ok(T::default()),
        }?)
    }
}

impl Session {
    pub(crate) fn new(shared: Arc<Shared>, caller: Caller, dialect: Option<Arc<dyn Dialect>>) -> Self {
        let time_max = shared.limits.time;
        Self {
            seed: Arc::new(Seed {
                shared,
                caller,
                dialect,
                progress: Arc::default(),
                scope: OnceCell::new(),
            }),
            time_max,
        }
    }

    /// Gives later statements less time than the database does. None goes back to the database's limit.
    pub fn limit_time(&mut self, time_max: Option<Duration>) {
        self.time_max = time_max.unwrap_or(Duration::MAX).min(self.seed.shared.limits.time);
    }

    /// How far the current statement has read its topics.
    pub fn progress(&self) -> &Progress {
        &self.seed.progress
    }

    /// Plans a statement, and does not run it. `given` has the types of parameters that the caller knows.
    ///
    /// # Errors
    /// If the statement is wrong, or names what the caller may not see.
    pub fn describe(
        &self,
        statement: Statement,
        given: Vec<Option<DataType>>,
    ) -> BoxFuture<'_, Result<Description, Error>> {
        let mut task = self.spawn(async move |scope, _turn| {
            scope
                .attempts(|| {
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
    /// As [`Self::describe`]. Errors that come later are in the answer.
    pub fn run(
        &self,
        statement: Statement,
        parameters: Vec<ScalarValue>,
    ) -> BoxFuture<'_, Result<Answer, Error>> {
        self.answer(Request::Statement(statement, parameters)).boxed()
    }

    /// Adds JSON objects to a table or a topic, and counts them.
    ///
    /// # Errors
    /// As `INSERT`, and if an object does not fit the columns.
    pub fn insert(&self, table: String, rows: Vec<Value>) -> BoxFuture<'_, Result<u64, Error>> {
        self.answer(Request::Insert(table, rows)).and_then(Answer::count).boxed()
    }

    /// Adds rows to a table or a topic, in one statement. The batches have the same columns, which are named as the table's.
    ///
    /// # Errors
    /// As `INSERT`.
    pub fn insert_batches(
        &self,
        table: String,
        rows: Vec<RecordBatch>,
    ) -> BoxFuture<'_, Result<Answer, Error>> {
        self.answer(Request::Batches(table, rows)).boxed()
    }

    async fn answer(&self, request: Request) -> Result<Answer, Error> {
        let ((began, schema), (sender, rows)) = (oneshot::channel(), mpsc::channel(1));
        let mut task = self.spawn(async move |scope, mut turn| {
            let (is_query, mut batches) = scope.attempts(|| scope.start(&request).boxed()).await?;
            let _ = began.send((batches.schema(), is_query));
            while let Some(batch) = batches.next().await {
                if timeout(STALL, sender.reserve()).await.is_err()
                    && let Ok(_place) = scope.shared.stalled.try_acquire()
                {
                    drop(turn);
                    let _ = sender.reserve().await;
                    turn = next_turn(&scope.shared).await;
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
                threads: self.seed.shared.threads.clone(),
            }),
            Err(_) => Err(task.outcome().await.expect_err("a statement that succeeds has begun")),
        }
    }

    fn spawn<T: Send + 'static, F>(
        &self,
        work: impl FnOnce(Arc<Scope>, OwnedSemaphorePermit) -> F + Send + 'static,
    ) -> Task<T>
    where
        F: Future<Output = Result<T>> + Send,
    {
        let (seed, time_max) = (Arc::clone(&self.seed), self.time_max);
        let in_turn = async move {
            let Seed { shared, caller, dialect, progress, scope } = &*seed;
            let turn = next_turn(shared).await;
            let new = || async {
                Scope::new(shared, caller, &shared.for_statements, dialect.clone(), Arc::clone(progress))
            };
            let scope = scope.get_or_try_init(new).await?;
            work(Arc::clone(scope), turn).await
        }
        .boxed();
        let late = move |_| {
            ErrorKind::TimedOut
                .because(format!("the statement was stopped at its time limit of {time_max:?}"))
        };
        let mut task = JoinSet::new();
        task.spawn_on(
            async move { timeout(time_max, in_turn).await.map_err(late)? },
            &self.seed.shared.threads,
        );
        Task(task)
    }
}

async fn next_turn(shared: &Shared) -> OwnedSemaphorePermit {
    Arc::clone(&shared.running).acquire_owned().await.expect("it is never closed")
}

impl Answer {
    /// The columns.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Whether the statement asked for rows, and did not change something.
    pub fn is_query(&self) -> bool {
        self.is_query
    }

    /// The next rows; None at the end. Dropping the future loses none.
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

    /// What the statement could not decode or has left out, a line for each kind. They are known once [`Self::next`] has given None.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Does work on the database's threads, such as encoding rows. It would hold up other clients on the caller's.
    ///
    /// # Errors
    /// If the work panics, or the database stops.
    pub async fn aside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        Ok(self.threads.spawn(async { work() }).await.map_err(|error| ErrorKind::Internal.because(error))?)
    }

    /// All rows, in memory.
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

    /// Waits for a statement that is no query, and tells how many rows it wrote.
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
