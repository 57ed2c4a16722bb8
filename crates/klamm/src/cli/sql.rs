//! `klamm sql`: queries over topics, tables and files. It needs the feature `sql`.
//!
//! Contract: rows go to standard output, and each warning is a line on standard error. No control character of a value, a name or a message
//! reaches a terminal.

mod screen;
mod server;
mod shell;

use std::{
    io::{IsTerminal as _, Write},
    pin::pin,
    time::Duration,
};

use clap::Args;
use futures_util::FutureExt as _;
use klamm_node::sql::{DatabaseEngine, DbConfig};
use klamm_sql::{Error, Limits, Renderer, ResultFormat, Session, Statement, TransactionStatus, terminal};
use tokio::{io::AsyncReadExt as _, time::timeout};

use self::{screen::TerminalWriter, server::Server};
use super::{CliError, ConnectionArgs, registry::RegistryArgs, say::print_stderr, signals::Signals};

/// The interval between progress updates of a long query on a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The arguments of `klamm sql`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm sql                                          a shell; .help lists its commands
  klamm sql -c 'SHOW TOPICS'
  klamm sql -c 'SELECT item, sum(price) FROM orders GROUP BY item'
  klamm sql -c \"SELECT * FROM orders WHERE _timestamp > now() - interval '1 hour'\" -o csv
  klamm sql -c \"COPY (SELECT * FROM orders) TO 'orders.parquet'\"
  klamm sql --db shop < report.sql                   with the tables in the directory shop
  klamm sql --server -c 'SHOW QUERIES'               with the broker's tables and materialized views

Each topic is a table. Its columns are the fields of its JSON values or of its schema in the registry, and _topic, _partition,
_offset, _timestamp, _key, _value, _headers.")]
pub(crate) struct SqlArgs {
    /// Statements; may be repeated. Without any, they come from standard input
    #[arg(short, long = "command", value_name = "SQL")]
    commands: Vec<String>,
    /// The output format: table, box, csv, safe-csv (for spreadsheets), json, ndjson, markdown, arrow
    #[arg(short, long, value_name = "FORM", default_value = "table")]
    output: ResultFormat,
    /// Where tables are stored: a directory, or a URL such as s3://BUCKET/PREFIX
    #[arg(long, value_name = "DIR|URL", default_value = "memory:")]
    db: String,
    /// Run the statements in the broker, through its HTTP listener [default: http://127.0.0.1:8080]
    #[arg(short, long, value_name = "URL", value_parser = server::ServerAddress::parse, num_args = 0..=1)]
    #[arg(default_missing_value = "127.0.0.1:8080", conflicts_with_all = ["db", "memory"])]
    server: Option<server::ServerAddress>,
    /// The memory limit of queries, in MiB; beyond it, sorts and aggregations spill to temporary files
    #[arg(long, value_name = "MIB", default_value_t = 1024)]
    memory: usize,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// Runs `klamm sql`, and escapes control characters in its error.
pub(super) async fn run(args: SqlArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    run_statements(args, remote).await.map_err(|error| match error {
        CliError::Failed(reason) => CliError::failed(terminal::escaped(&reason)),
        other => other,
    })
}

async fn run_statements(args: SqlArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let engine = match args.server {
        Some(_) if args.registry.is_given() => {
            return Err(CliError::failed(
                "with --server, statements use the broker's schema registry; its key registry.url names another",
            ));
        }
        Some(address) => {
            let (options, token) = remote.settings().await?;
            Engine::Server(Box::new(Server { url: address.url(options.tls.is_some()), options, token }))
        }
        None => {
            let limits = Limits { memory_bytes: args.memory.saturating_mul(1 << 20), ..Limits::default() };
            let config =
                DbConfig { store: args.db, client: Some(remote.client().await?), runs_views: false, limits };
            let database =
                DatabaseEngine::with_registry(config, args.registry.external_client(remote).await?)
                    .map_err(failed)?;
            Engine::InProcess { session: database.session(), database }
        }
    };
    let mut runner = StatementRunner { engine, format: args.output, signals: Signals::new()? };
    if !args.commands.is_empty() {
        for command in &args.commands {
            runner.execute(command.trim_start_matches('\u{feff}')).await?;
        }
        return runner.check_is_committed();
    }
    if std::io::stdin().is_terminal() {
        return shell::run(runner).await;
    }
    let mut bytes = Vec::new();
    let read = tokio::io::stdin().read_to_end(&mut bytes).await;
    read.map_err(|error| CliError::failed(format!("can't read standard input: {error}")))?;
    let unreadable = |reason| CliError::failed(format!("standard input {reason}"));
    runner.execute(&klamm_text_files::decode(&bytes).map_err(unreadable)?).await?;
    runner.check_is_committed()
}

fn failed(error: impl Into<Error>) -> CliError {
    CliError::failed(error.into())
}

/// The engine that runs statements: in this process, or in a broker (`--server`).
enum Engine {
    InProcess { session: Session, database: DatabaseEngine },
    Server(Box<Server>),
}

impl Engine {
    /// Runs a statement, writes its rows to `out`, and returns its warnings.
    async fn run(
        &self,
        statement: Statement,
        format: ResultFormat,
        out: &mut impl Write,
    ) -> Result<Vec<String>, CliError> {
        let session = match self {
            Self::InProcess { session, .. } => session,
            Self::Server(server) => return server.run(&statement, format, out).await,
        };
        let mut result = with_progress(session, session.run(statement, Vec::new())).await.map_err(failed)?;
        let mut renderer = Renderer::new(format, result.schema()).map_err(failed)?;
        while let Some(rows) = with_progress(session, result.next()).await.map_err(failed)? {
            out.write_all(&renderer.push(&rows).map_err(failed)?)?;
        }
        out.write_all(&renderer.finish_with_warnings(result.warnings()))?;
        Ok(result.warnings().to_vec())
    }
}

/// Awaits `work`, and meanwhile shows on a terminal what percentage of the records has been read.
async fn with_progress<T>(session: &Session, work: impl Future<Output = T>) -> T {
    let (mut work, mut terminal, mut is_shown) = (pin!(work), std::io::stderr(), false);
    loop {
        let done = timeout(PROGRESS_INTERVAL, &mut work).await;
        if is_shown {
            let _ = write!(terminal, "\r\x1b[K");
        }
        match (done, session.progress().offsets()) {
            (Ok(done), _) => return done,
            (_, (read, total @ 1..)) if terminal.is_terminal() => {
                is_shown = write!(terminal, "{} % of {total} records", read * 100 / total).is_ok();
            }
            _ => {}
        }
    }
}

/// Runs statements, and prints their results.
struct StatementRunner {
    engine: Engine,
    format: ResultFormat,
    signals: Signals,
}

impl StatementRunner {
    async fn execute(&mut self, text: &str) -> Result<(), CliError> {
        let mut out: Box<dyn Write + Send> = match std::io::stdout() {
            out if !out.is_terminal() => Box::new(out),
            _ if self.format == ResultFormat::Arrow => {
                return Err(CliError::failed("the form arrow is binary; send it to a file or a pipe"));
            }
            out => Box::new(TerminalWriter::new(out, self.format)),
        };
        for statement in Statement::split(text).map_err(failed)? {
            let warnings = tokio::select! { biased;
                signal = self.signals.next() => Err(CliError::failed(format!("stopped by {signal}"))),
                warnings = self.engine.run(statement, self.format, &mut out) => warnings,
            };
            let flushed = out.flush();
            for warning in warnings? {
                print_stderr(format_args!("warning: {}", terminal::escaped(&warning)));
            }
            flushed?;
        }
        Ok(())
    }

    /// Fails if the statements have left a transaction open, which the exit rolls back.
    fn check_is_committed(&self) -> Result<(), CliError> {
        match &self.engine {
            Engine::InProcess { session, .. } if session.transaction_status() != TransactionStatus::Idle => {
                Err(CliError::failed("the transaction has no COMMIT, and was rolled back"))
            }
            _ => Ok(()),
        }
    }

    /// Runs a statement outside the user's transaction, and returns the first column of its rows. Errors are ignored.
    async fn first_column(&self, text: &str) -> Vec<String> {
        let mut lines = Vec::new();
        if let Ok(statement) = Statement::one(text) {
            let apart = match &self.engine {
                Engine::InProcess { database, .. } => {
                    Some(Engine::InProcess { session: database.session(), database: database.clone() })
                }
                Engine::Server(_) => None,
            };
            let _ =
                apart.as_ref().unwrap_or(&self.engine).run(statement, ResultFormat::Csv, &mut lines).await;
        }
        String::from_utf8_lossy(&lines)
            .lines()
            .skip(1)
            .filter_map(|line| line.split(',').next())
            .filter(|name| !name.contains(terminal::is_control))
            .map(str::to_owned)
            .collect()
    }

    /// Drains the signals that arrived while no query ran, and returns the first that should exit the shell. SIGINT is ignored, because
    /// Ctrl-C only cancels queries.
    fn pending_exit_signal(&mut self) -> Option<&'static str> {
        std::iter::from_fn(|| self.signals.next().now_or_never()).find(|signal| *signal != "SIGINT")
    }

    /// Runs statements like `execute`, but prints a failure instead of returning it.
    async fn execute_or_report(&mut self, text: &str) -> Result<(), CliError> {
        match self.execute(text).await {
            Err(CliError::Failed(reason)) => {
                print_stderr(terminal::escaped(&reason));
                Ok(())
            }
            result => result,
        }
    }
}
