//! `klamm apply`, `klamm diff` and `klamm export`: a cluster's topics, access rules and schemas as YAML files.

mod files;

use std::{collections::BTreeSet, path::PathBuf};

use clap::Args;
use klamm_apply::{Action, ApplyError, Change, Cluster, Options, Plan, Resources, RiskKind};
use klamm_text_files::printable;
use serde_json::json;

use super::{
    CliError, ConnectionArgs,
    listing::{OutputArgs, OutputFormat, print, print_json},
    registry::RegistryArgs,
    say::{plural, print_stderr},
    target,
};

/// The files, and the flags that `apply` and `diff` share.
#[derive(Debug, Args)]
struct PlanArgs {
    /// YAML files, or folders with them; - is standard input
    #[arg(value_name = "PATH", required_unless_present = "filenames")]
    paths: Vec<PathBuf>,
    /// A path, as kubectl spells it
    #[arg(short = 'f', long = "filename", hide = true)]
    filenames: Vec<PathBuf>,
    /// A name under which the cluster remembers what these files have created and set
    #[arg(long, value_name = "NAME")]
    set: Option<String>,
    /// Delete what the set has created and no longer has
    #[arg(long, requires = "set")]
    prune: bool,
    /// Prune the whole set if the files have no resources
    #[arg(long, requires = "prune")]
    allow_empty: bool,
    #[command(flatten)]
    list: OutputArgs,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// The arguments of `klamm apply`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm apply kafka.yaml
  klamm apply kafka.yaml --set shop --prune     also delete what has left the set since its last apply

All files are checked before the first change. docs/use/apply.md has their format, and `klamm export` writes a first one.")]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    plan: PlanArgs,
    /// Only show the changes
    #[arg(long)]
    dry_run: bool,
    /// Allow changes that delete records or schemas, such as a shorter retention
    #[arg(long)]
    allow_data_loss: bool,
    /// Allow more partitions, which send the new records of a key to another one
    #[arg(long)]
    allow_key_remap: bool,
    /// Allow changes after which this user can't change ACLs
    #[arg(long)]
    allow_lockout: bool,
}

/// The arguments of `klamm diff`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm diff kafka.yaml

The exit code is 0 if the cluster matches the files, 2 if it differs, and 1 after an error.")]
pub(crate) struct DiffArgs {
    #[command(flatten)]
    plan: PlanArgs,
}

/// The arguments of `klamm export`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm export > kafka.yaml
  klamm export --prefix billing. --cluster events     one team's resources, also for the operator")]
pub(crate) struct ExportArgs {
    /// Only the resources whose names begin with this
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// The value of spec.cluster, which the operator needs
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    registry: RegistryArgs,
}

impl From<ApplyError> for CliError {
    fn from(error: ApplyError) -> Self {
        match error {
            ApplyError::Registry(error) => error.into(),
            ApplyError::Invalid(problems) => Self::failed(
                Vec::from_iter(problems.iter().map(|problem| printable(&problem.to_string())))
                    .join("\nklamm: "),
            ),
            ApplyError::NoResources => {
                Self::failed(format!("{error}; only --prune --allow-empty takes that"))
            }
            _ => Self::failed(error),
        }
    }
}

async fn cluster(registry: &RegistryArgs, remote: &ConnectionArgs) -> Result<Cluster, CliError> {
    Ok(Cluster { client: remote.client().await?, registry: registry.client(remote).await? })
}

fn flag_of(risk: RiskKind) -> &'static str {
    match risk {
        RiskKind::DataLoss => "--allow-data-loss",
        RiskKind::KeyRemap => "--allow-key-remap",
        RiskKind::Lockout => "--allow-lockout",
    }
}

impl PlanArgs {
    async fn plan(
        &self,
        remote: &ConnectionArgs,
        is_preview: bool,
    ) -> Result<(Cluster, Resources, Plan), CliError> {
        let resources = files::read(&[&self.paths[..], &self.filenames].concat()).await?;
        let cluster = cluster(&self.registry, remote).await?;
        target::announce(remote).await?;
        RegistryArgs::announce(&cluster.registry);
        let options = Options { set: self.set.clone(), prunes: self.prune, allows_empty: self.allow_empty };
        let mut plan = Box::pin(Plan::new(&cluster, &resources, &options)).await?;
        Box::pin(plan.validate(&cluster, is_preview)).await?;
        plan.notes().iter().for_each(|note| print_stderr(format_args!("note: {}", printable(note))));
        Ok((cluster, resources, plan))
    }

    /// Prints changes, and in a table a summary that ends with `state`.
    fn print<'a>(&self, changes: impl Iterator<Item = &'a Change>, state: &str) -> Result<(), CliError> {
        let changes = Vec::from_iter(changes);
        if self.list.output == OutputFormat::Json {
            return print_json(&json!(changes));
        }
        let mut lines = Vec::new();
        for change in &changes {
            let sign = match change.action {
                Action::Create => '+',
                Action::Update => '~',
                Action::Delete => '-',
            };
            lines.push(format!("{sign} {}", change.resource));
            lines.extend(change.details.iter().map(|detail| format!("    {detail}")));
            lines.extend(
                change.risks.iter().map(|risk| format!("    ! {} ({})", risk.reason, flag_of(risk.kind))),
            );
        }
        lines.push(format!("{} {state}", plural(changes.len(), "change")));
        print(&lines.iter().map(|line| printable(line) + "\n").collect::<String>())
    }
}

/// Runs `klamm apply`.
pub(super) async fn apply(args: ApplyArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let (cluster, resources, mut plan) = args.plan.plan(remote, false).await?;
    let is_allowed = |risk: &RiskKind| match risk {
        RiskKind::DataLoss => args.allow_data_loss,
        RiskKind::KeyRemap => args.allow_key_remap,
        RiskKind::Lockout => args.allow_lockout,
    };
    let risks = plan.changes().flat_map(|change| &change.risks).map(|risk| risk.kind);
    let missing = Vec::from_iter(BTreeSet::from_iter(risks.filter(|risk| !is_allowed(risk)).map(flag_of)));
    if args.dry_run || !missing.is_empty() {
        let printed = args.plan.print(plan.changes(), "to make");
        return match missing.is_empty() {
            true => printed,
            false => Err(CliError::failed(format!(
                "nothing was changed: the changes with a ! need {}",
                missing.join(" and ")
            ))),
        };
    }
    let applied = Box::pin(plan.apply(&cluster, &resources)).await;
    // Print last, so that a closed standard output can't prevent a change.
    let printed = args.plan.print(plan.changes().filter(|change| change.applied), "made");
    applied?;
    printed
}

/// Runs `klamm diff`.
pub(super) async fn diff(DiffArgs { plan: args }: DiffArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let (.., plan) = args.plan(remote, true).await?;
    match args.print(plan.changes(), "to make") {
        Ok(()) | Err(CliError::Quiet) if plan.changes().next().is_some() => Err(CliError::Negative),
        printed => printed,
    }
}

/// Runs `klamm export`.
pub(super) async fn export(args: ExportArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let cluster = cluster(&args.registry, remote).await?;
    let export = Box::pin(klamm_apply::export(&cluster, &args.prefix, args.cluster)).await?;
    export.notes.iter().for_each(|note| print_stderr(format_args!("note: {}", printable(note))));
    print(&export.yaml)
}
