//! The command line. `klamm` without a command runs `klamm serve`. The other commands connect to a broker, either Klamm or Apache Kafka.
//!
//! Contract: an error is printed on standard error as `klamm: <what, where, what to do>`, and the exit code is 1. A denial by `klamm acl
//! check` and a difference in `klamm diff` are results, and have the exit code 2. Results go to standard output, and everything else goes to standard error. When the reader
//! closes standard output, the command exits quietly.

mod acl;
mod apply;
mod backup;
mod cert;
mod choices;
mod client;
mod client_file;
mod cluster;
mod config;
mod consume;
mod container;
mod context;
mod datetime;
mod dev;
mod doctor;
mod escape;
mod format;
mod group;
mod help;
mod iceberg;
mod invalid_value;
mod lines;
mod listing;
mod log;
mod mirror;
mod pages;
mod produce;
mod progress;
mod quota;
mod range;
mod recovery;
mod registry;
mod remote;
mod reset;
mod role;
mod say;
mod schema;
mod serve;
mod signals;
mod spellings;
#[cfg(feature = "sql")]
mod sql;
mod storage;
mod suggest;
mod target;
mod team;
mod tls_files;
mod top;
mod topic;
#[cfg(feature = "traces")]
mod traces;
mod txn;
mod units;
mod user;
mod version;

use std::{ffi::OsString, fmt, process::ExitCode};

use clap::{
    CommandFactory as _, FromArgMatches as _, Parser, Subcommand,
    error::{ContextKind, ContextValue, ErrorKind},
};
use klamm_node::config::ConfigError;

use invalid_value::InvalidValue;
pub(crate) use remote::ConnectionArgs;
pub(crate) use serve::ServeArgs;

/// A Kafka-compatible broker in one binary, and its tools. Without a command: serve.
#[derive(Debug, Parser)]
#[command(name = "klamm", version = version::line(), after_help = EXAMPLES, disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    remote: ConnectionArgs,
    #[command(flatten)]
    serve: ServeArgs,
}

/// The top-level commands of `klamm`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a broker
    #[command(after_help = serve::EXAMPLES)]
    Serve(ServeArgs),
    /// Run a broker in memory, for development and tests; nothing is persisted
    Dev(dev::DevArgs),
    /// Create, list, describe, alter, copy and delete topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Write records: lines, CSV rows or JSON objects of standard input or files
    Produce(produce::ProduceArgs),
    /// Read records
    Consume(consume::ConsumeArgs),
    /// List, register, check, delete and import the schemas of a schema registry
    Schema(schema::SchemaArgs),
    /// Query topics and files with SQL
    #[cfg(feature = "sql")]
    Sql(sql::SqlArgs),
    /// List, describe, configure, reset and delete consumer groups and share groups
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// List, describe and abort transactions
    #[command(subcommand)]
    Txn(txn::TxnCommand),
    /// Manage users and their passwords
    #[command(subcommand)]
    User(user::UserCommand),
    /// Manage ACLs
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Manage roles: sets of users and groups that share ACLs
    #[command(subcommand)]
    Role(role::RoleCommand),
    /// Set up teams with prefixes and caps
    #[command(subcommand)]
    Team(team::TeamCommand),
    /// Manage client quotas
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Bring topics, ACLs, roles, teams, quotas and schemas to the state that YAML files describe
    Apply(apply::ApplyArgs),
    /// Show what apply would change; the exit code is 2 if there is something
    Diff(apply::DiffArgs),
    /// Write the cluster's topics, ACLs, roles, teams, quotas and schemas as YAML for apply
    Export(apply::ExportArgs),
    /// List the connected clients and their load
    #[command(subcommand)]
    Client(client::ClientCommand),
    /// Generate certificates for development
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Inspect a cluster; drain, add and remove brokers
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Show, check or change the configuration of brokers
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Manage contexts: named connection settings for clusters
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Check the stores, and measure their cost
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Create, list, verify and prune backups
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Restore a backup into a new cluster
    Restore(backup::RestoreArgs),
    /// Copy another Kafka cluster into this one at the same offsets, and switch over
    Mirror(mirror::MirrorArgs),
    /// Show the Iceberg tables of topics
    #[command(subcommand)]
    Iceberg(iceberg::IcebergCommand),
    /// Show the throughput of topics, the lag of groups and the busiest clients
    Top(top::TopArgs),
    /// Check this machine for running a broker: ports, disk, limits, certificates, stores
    Doctor(Box<doctor::DoctorArgs>),
    /// Generate shell completions
    Completion(pages::CompletionArgs),
    /// Generate man pages
    Man(pages::ManArgs),
}

const EXAMPLES: &str = "\
Examples:
  klamm                                       a broker on 127.0.0.1:9092, data in ./klamm-data
  klamm --data /data                          another data directory
  klamm --listen 0.0.0.0:9092 --insecure      for other machines, without authentication
  klamm -c num.partitions=6                   any configuration key
  KLAMM_NUM_PARTITIONS=6 klamm                the same from the environment
  klamm --config klamm.toml                   the same from a file: num.partitions = 6
  klamm dev                                   a broker in memory, to try things out

  klamm topic create orders -p 6              from another shell; -b HOST:PORT names another broker
  echo hello | klamm produce orders
  klamm consume orders -e

`klamm help COMMAND` has examples of each; `klamm help serve` lists every configuration key.";

const NO_SQL_SUPPORT_MESSAGE: &str = "\
this binary was built without SQL; get it in a clone of Klamm with
  cargo install --locked --path crates/klamm --features sql";

/// A parsed command line.
#[derive(Debug)]
pub(crate) struct Invocation {
    /// The command to run.
    pub(crate) command: Command,
    /// The connection settings, for commands that connect to a broker.
    pub(crate) remote: ConnectionArgs,
    /// Whether the command can destroy something in the cluster of `remote`.
    is_destructive: bool,
}

/// Returns the definition of the command line.
fn definition() -> clap::Command {
    help::complete(Cli::command())
}

fn parse_key_value(text: &str) -> Result<(String, String), InvalidValue> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.trim().to_owned())),
        _ => Err(InvalidValue::Assignment),
    }
}

/// Parses a configuration that is sent to a broker. Durations and sizes may have a unit.
fn parse_config(text: &str) -> Result<(String, String), InvalidValue> {
    let (key, value) = parse_key_value(text)?;
    units::config_value(&key, value).map(|value| (key, value))
}

/// Parses the command line. The first argument is the program's name.
pub(crate) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Invocation, CliError> {
    let keys = format!("{}\n\n{}", serve::EXAMPLES, serve::keys_help());
    let command = definition().mut_subcommand("serve", |serve| serve.after_long_help(keys));
    let args: Vec<_> = args.into_iter().collect();
    let matches = spellings::parse(command.clone(), &args);
    let matches = matches.map_err(|error| match error.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(name))
            if name == "sql" && cfg!(not(feature = "sql")) && is_sql_top_level_command(&command, &args) =>
        {
            CliError::failed(NO_SQL_SUPPORT_MESSAGE)
        }
        _ => CliError::Clap(suggest_json_flag(error, &command, &args)),
    })?;
    let cli = Cli::from_arg_matches(&matches).map_err(CliError::Clap)?;
    let serves = matches!(cli.command, None | Some(Command::Serve(_)));
    if cli.command.is_some() && cli.serve != ServeArgs::default() {
        return Err(CliError::failed(
            "flags of a broker (--listen, --data, --config, -c) go after the command",
        ));
    }
    if serves && cli.remote.bootstrap.is_some() {
        return Err(CliError::failed(
            "-b is for commands that talk to a broker; a broker takes --listen HOST:PORT",
        ));
    }
    if serves && cli.remote.command_config.is_some() {
        return Err(CliError::failed(
            "--command-config is for commands that talk to a broker; a broker takes --config FILE",
        ));
    }
    let command = cli.command.unwrap_or(Command::Serve(cli.serve));
    Ok(Invocation { command, remote: cli.remote, is_destructive: target::is_destructive(&matches) })
}

/// Returns true if no command precedes the word `sql`. In `klamm topic sql`, one does.
fn is_sql_top_level_command(root: &clap::Command, args: &[OsString]) -> bool {
    let before = args.iter().take_while(|word| *word != "sql");
    let lenient = root.clone().ignore_errors(true).try_get_matches_from(before);
    lenient.is_ok_and(|matches| matches.subcommand().is_none())
}

/// Suggests the right flag to a user who confuses `--json`, which formats records, with `--output json`, which formats lists.
fn suggest_json_flag(mut error: clap::Error, root: &clap::Command, args: &[OsString]) -> clap::Error {
    let command = args.iter().fold(root, |command, word| command.find_subcommand(word).unwrap_or(command));
    let has = |long| command.get_arguments().any(|argument| argument.get_long() == Some(long));
    let suggestion = match error.get(ContextKind::InvalidArg) {
        _ if error.kind() != ErrorKind::UnknownArgument => return error,
        Some(ContextValue::String(flag)) if flag == "--json" && has("output") => "--output json",
        Some(ContextValue::String(flag)) if flag == "--output" && has("json") => "--json",
        _ => return error,
    };
    error.insert(ContextKind::SuggestedArg, ContextValue::String(suggestion.to_owned()));
    // The usage line would show the flag that clap had guessed.
    error.remove(ContextKind::Usage);
    error
}

/// Runs the parsed command.
pub(crate) async fn run(Invocation { command, remote, is_destructive }: Invocation) -> Result<(), CliError> {
    if is_destructive {
        target::announce(&remote).await?;
    }
    match run_command(command, &remote).await {
        Err(CliError::NoTopic { topic, message }) => {
            let suggestion = suggest::topic(&remote.client().await?, &topic).await;
            Err(CliError::Failed(message + &suggestion))
        }
        result => result,
    }
}

async fn run_command(command: Command, remote: &ConnectionArgs) -> Result<(), CliError> {
    // These write records and secrets, partly through libraries that choose no permissions.
    if matches!(command, Command::Serve(_) | Command::Dev(_) | Command::Storage(_) | Command::Cluster(_)) {
        klamm_env::Umask::PRIVATE.apply();
    }
    match command {
        Command::Serve(args) => serve::run(&args).await,
        Command::Dev(args) => Box::pin(dev::run(&args)).await,
        Command::Topic(command) => topic::run(command, remote).await,
        Command::Produce(args) => Box::pin(produce::run(args, remote)).await,
        Command::Consume(args) => Box::pin(consume::run(args, remote)).await,
        Command::Schema(args) => Box::pin(schema::run(args, remote)).await,
        #[cfg(feature = "sql")]
        Command::Sql(args) => Box::pin(sql::run(args, remote)).await,
        Command::Group(command) => group::run(command, remote).await,
        Command::Txn(command) => txn::run(command, remote).await,
        Command::User(command) => user::run(command, remote).await,
        Command::Acl(command) => acl::run(command, remote).await,
        Command::Role(command) => role::run(command, remote).await,
        Command::Team(command) => team::run(command, remote).await,
        Command::Quota(command) => quota::run(command, remote).await,
        Command::Apply(args) => Box::pin(apply::apply(args, remote)).await,
        Command::Diff(args) => Box::pin(apply::diff(args, remote)).await,
        Command::Export(args) => Box::pin(apply::export(args, remote)).await,
        Command::Client(command) => client::run(command, remote).await,
        Command::Cert(command) => cert::run(&command).await,
        Command::Cluster(command) => cluster::run(command, remote).await,
        Command::Config(command) => config::run(command, remote).await,
        Command::Context(command) => context::run(command, remote).await,
        Command::Storage(command) => storage::run(command, remote).await,
        Command::Backup(command) => Box::pin(backup::run(command, remote)).await,
        Command::Restore(args) => Box::pin(backup::restore(args, remote)).await,
        Command::Mirror(args) => Box::pin(mirror::run(args, remote)).await,
        Command::Iceberg(command) => Box::pin(iceberg::run(command, remote)).await,
        Command::Top(args) => top::run(&args, remote).await,
        Command::Doctor(args) => doctor::run(&args, remote).await,
        Command::Completion(args) => pages::print_completion_script(&args, definition()),
        Command::Man(args) => pages::write_man_pages(&args, definition()).await,
    }
}

/// The reason why a command exits early. It determines the message and the exit code.
#[derive(Debug)]
pub(crate) enum CliError {
    /// A request for help or for the version, or an invalid command line.
    Clap(clap::Error),
    /// A failure, with a message that states what went wrong, where, and what to do.
    Failed(String),
    /// A failure because a topic does not exist. A similar name is added to the message, if there is one.
    NoTopic { topic: String, message: String },
    /// The command has failed, and the reason is already in its output or in the log.
    Logged,
    /// A check has printed a negative result: a denial, or a difference.
    Negative,
    /// The reader has closed standard output. The command exits without a message, with the code 0.
    Quiet,
}

impl CliError {
    /// Creates a failure with this message.
    pub(crate) fn failed(message: impl fmt::Display) -> Self {
        Self::Failed(message.to_string())
    }

    /// Prints help on standard output, or any other message on standard error, and returns the exit code.
    pub(crate) fn print(&self) -> ExitCode {
        match self {
            Self::Clap(help) if !help.use_stderr() => match help.print() {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => Self::from(error).print(),
            },
            Self::Quiet => ExitCode::SUCCESS,
            Self::Logged => ExitCode::FAILURE,
            Self::Negative => ExitCode::from(2),
            Self::Clap(_) | Self::Failed(_) | Self::NoTopic { .. } => {
                say::print_stderr(self);
                ExitCode::FAILURE
            }
        }
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quiet | Self::Logged | Self::Negative => Ok(()),
            Self::Failed(message) | Self::NoTopic { message, .. } => write!(f, "klamm: {message}"),
            Self::Clap(help) if help.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                write!(f, "klamm: a command is missing\n\n{}", help.to_string().trim_end())
            }
            Self::Clap(error) => {
                let text = error.to_string();
                write!(f, "klamm: {}", text.strip_prefix("error: ").unwrap_or(&text).trim_end())
            }
        }
    }
}

impl From<ConfigError> for CliError {
    fn from(error: ConfigError) -> Self {
        Self::failed(error)
    }
}

impl From<klamm_client::Error> for CliError {
    fn from(error: klamm_client::Error) -> Self {
        match &error {
            klamm_client::Error::NoTopic { topic, .. } => {
                Self::NoTopic { topic: topic.clone(), message: error.to_string() }
            }
            _ => Self::failed(error),
        }
    }
}

impl From<klamm_copy::CopyError> for CliError {
    fn from(error: klamm_copy::CopyError) -> Self {
        match error {
            klamm_copy::CopyError::Client(error) => error.into(),
            klamm_copy::CopyError::OutsideLog { .. } => {
                Self::failed(format!("{error}; -p PARTITION reads one partition"))
            }
            _ => Self::failed(choices::explain(&error)),
        }
    }
}

impl From<klamm_api::access::Error> for CliError {
    fn from(error: klamm_api::access::Error) -> Self {
        Self::failed(error)
    }
}

/// Treats an I/O error as a failed write to standard output. Commands convert their other I/O errors explicitly.
impl From<std::io::Error> for CliError {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::BrokenPipe => Self::Quiet,
            _ => Self::failed(format!("can't write to standard output: {error}")),
        }
    }
}

#[cfg(test)]
mod tests;
