//! `klamm schema`: manages the subjects, schemas and settings of Klamm's schema registry, or of any other with Confluent's API.

pub(super) mod file;
mod import;
mod infer;
mod settings;
mod show;

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser, value_parser};
use klamm_registry_client::{Error, RegistryClient};
use serde_json::json;

use self::file::SchemaFile;
use super::{
    CliError, ConnectionArgs,
    listing::{OutputArgs, OutputFormat, print, print_json},
    registry::RegistryArgs,
    say::print_stderr,
    suggest,
};

/// The arguments of `klamm schema`: the subcommand, and the registry that it applies to.
#[derive(Debug, Args)]
pub(crate) struct SchemaArgs {
    #[command(subcommand)]
    command: SchemaCommand,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// The subcommands of `klamm schema`.
#[derive(Debug, Subcommand)]
enum SchemaCommand {
    /// List the subjects with their latest versions, or the versions of one subject
    List(show::ListSchemasArgs),
    /// Print a schema
    Show(show::ShowArgs),
    /// Print a JSON Schema that describes a topic's records
    Infer(infer::InferArgs),
    /// Register a schema as a subject's next version, unless the subject has it
    #[command(after_help = "\
Examples:
  klamm schema register orders-value order.avsc       the schema of the values of topic orders
  klamm schema register money.proto money.proto
  klamm schema register payments-value payment.proto --reference money.proto=money.proto:1
  klamm schema register orders-key - --type avro < order.avsc")]
    Register {
        #[command(flatten)]
        file: SchemaFile,
        /// Normalize it first, so that the order of its attributes makes no new version
        #[arg(long)]
        normalize: bool,
        #[command(flatten)]
        list: OutputArgs,
    },
    /// Check that a schema is compatible with a subject; if not, print the reasons and exit with 1
    #[command(after_help = "\
Examples:
  klamm schema check orders-value order.avsc                 by the subject's compatibility level
  klamm schema check orders-value order.avsc --version 1     against one version
  klamm schema check orders-value order.avsc --require-subject    in CI, so that a mistyped subject fails")]
    Check {
        #[command(flatten)]
        file: SchemaFile,
        /// Only against this version
        #[arg(long, value_name = "NUMBER", value_parser = value_parser!(i32).range(1..))]
        version: Option<i32>,
        /// Fail if the subject does not exist [default: only if another one has a similar name]
        #[arg(long)]
        require_subject: bool,
        /// Only validate the schema if the subject does not exist
        #[arg(long, conflicts_with = "require_subject")]
        new_subject: bool,
        #[command(flatten)]
        list: OutputArgs,
    },
    /// Delete a subject, or one of its versions
    #[command(after_help = "\
Examples:
  klamm schema delete orders-value --version 1     soft: its records can still be decoded
  klamm schema delete orders-value --permanent     all versions, for good")]
    Delete {
        /// The subject
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: String,
        /// Only this version
        #[arg(long, value_name = "NUMBER", value_parser = value_parser!(i32).range(1..))]
        version: Option<i32>,
        /// Delete it for good; its records can't be decoded unless another subject has the schema
        #[arg(long)]
        permanent: bool,
    },
    /// Show or set the compatibility level of a subject, or of the registry
    Config(settings::CompatibilityArgs),
    /// Show or set the mode of a subject, or of the registry
    Mode(settings::ModeArgs),
    /// Copy another registry into this one, with its ids and versions
    Import(import::ImportArgs),
}

/// Runs `klamm schema`.
pub(super) async fn run(args: SchemaArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let registry = args.registry.client(remote).await?;
    if matches!(args.command, SchemaCommand::Delete { .. }) {
        RegistryArgs::announce(&registry);
    }
    let api = registry.api();
    match args.command {
        SchemaCommand::List(args) => show::list(args, api).await,
        SchemaCommand::Show(args) => show::show(args, api).await,
        SchemaCommand::Infer(args) => infer::run(args, remote.client().await?, api).await,
        SchemaCommand::Register { file, normalize, list } => {
            register(&file, normalize, &list, &registry).await
        }
        SchemaCommand::Check { file, version, require_subject, new_subject, list } => {
            let must_exist = require_subject.then_some(true).or(new_subject.then_some(false));
            check_compatibility(&file, version, must_exist, &list, &registry).await
        }
        SchemaCommand::Delete { subject, version, permanent } => {
            let target = version.map_or(format!("subject {subject}"), |version| {
                format!("version {version} of subject {subject}")
            });
            match api.delete(&subject, version, permanent).await {
                Err(error) if error.is_not_found() => {
                    let suggestion = suggest::subject(api, &subject).await;
                    return Err(CliError::failed(suggest::append(
                        &format!("can't delete {target}: {error}"),
                        &suggestion,
                    )));
                }
                deleted => deleted.map_err(|error| registry_failure(&format!("delete {target}"), error))?,
            }
            print(&format!("deleted {target}{}\n", if permanent { " permanently" } else { "" }))
        }
        SchemaCommand::Config(args) => settings::run_compatibility(args, api).await,
        SchemaCommand::Mode(args) => settings::run_mode(args, api).await,
        SchemaCommand::Import(args) => import::run(args, &registry).await,
    }
}

/// Converts a registry error. If the request was refused or invalid, the message starts with the failed `action`.
fn registry_failure(action: &str, error: Error) -> CliError {
    match error {
        Error::Refused { .. } | Error::Invalid(_) => CliError::failed(format!("can't {action}: {error}")),
        other => other.into(),
    }
}

async fn register(
    file: &SchemaFile,
    normalize: bool,
    list: &OutputArgs,
    registry: &RegistryClient,
) -> Result<(), CliError> {
    let subject = &file.subject;
    let registered = registry.api().register(subject, &file.read().await?, normalize).await;
    let registered =
        registered.map_err(|error| registry_failure(&format!("register {}", file.name()), error))?;
    let id = registered.id;
    match (list.output, registered.version) {
        (OutputFormat::Json, version) => {
            print_json(&json!({"subject": subject, "version": version, "id": id}))
        }
        (OutputFormat::Table, Some(version)) => {
            print(&format!("subject {subject} has the schema as version {version}, with id {id}\n"))
        }
        (OutputFormat::Table, None) => print(&format!("subject {subject} has the schema, with id {id}\n")),
    }
}

async fn check_compatibility(
    file: &SchemaFile,
    version: Option<i32>,
    must_exist: Option<bool>,
    list: &OutputArgs,
    registry: &RegistryClient,
) -> Result<(), CliError> {
    let (subject, name, definition) = (&file.subject, file.name(), file.read().await?);
    let failed = |error| registry_failure(&format!("check {name}"), error);
    let exists = registry.api().version(subject, version, false).await.map_err(failed)?.is_some();
    let reasons = match (exists, version) {
        (true, _) => registry.api().check(subject, version, &definition).await.map_err(failed)?,
        (false, Some(_)) => return Err(show::no_version_error(registry.api(), subject, version).await),
        // Registries differ in whether they validate a subject's first schema, so parse it here.
        (false, None) => registry.parse(subject, definition).await.map(|_| Vec::new()).map_err(failed)?,
    };
    if !exists {
        let suggestion = suggest::subject(registry.api(), subject).await;
        let message = format!("there is no subject {subject}, so {name} was compared with nothing");
        match must_exist {
            Some(true) => return Err(CliError::failed(format!("{message}{suggestion}"))),
            None if !suggestion.is_empty() => {
                return Err(CliError::failed(format!("{message} (--new-subject accepts that){suggestion}")));
            }
            _ => {}
        }
        print_stderr(format_args!("warning: {message} (--require-subject fails on that){suggestion}"));
    }
    match list.output {
        OutputFormat::Json => print_json(
            &json!({"subject": subject, "subject_exists": exists, "compatible": reasons.is_empty(), "reasons": reasons}),
        )?,
        OutputFormat::Table if !exists => {
            print(&format!("{name} is valid, and subject {subject} has no version yet\n"))?
        }
        OutputFormat::Table if reasons.is_empty() => {
            print(&format!("{name} is compatible with subject {subject}\n"))?
        }
        OutputFormat::Table => {}
    }
    if reasons.is_empty() {
        return Ok(());
    }
    Err(CliError::failed(format!(
        "{name} is not compatible with subject {subject}:\n  {}",
        reasons.join("\n  ")
    )))
}
