//! Names the cluster before a command destroys something in it, because a variable or a context may have chosen that cluster.

use clap::ArgMatches;

use super::{CliError, ConnectionArgs, say::print_stderr};

/// The commands that can delete records, offsets or rights. `apply`, `topic copy` and `topic redrive` name their clusters themselves.
const DESTRUCTIVE_COMMANDS: &[&str] = &[
    "topic alter",
    "topic move",
    "topic delete",
    "schema delete",
    "group reset",
    "group delete",
    "group delete-offsets",
    "txn abort",
    "user set",
    "user delete",
    "user revoke",
    "acl deny",
    "acl remove",
    "role remove",
    "role delete",
    "quota delete",
    "cluster drain",
    "cluster upgrade",
    "config set",
    "config unset",
    "restore",
    "mirror promote",
    "mirror stop",
];

pub(super) fn is_destructive(mut matches: &ArgMatches) -> bool {
    let mut path = Vec::new();
    while let Some((name, inner)) = matches.subcommand() {
        path.push(name);
        matches = inner;
    }
    let flag = |id| matches.try_get_one::<bool>(id).ok().flatten().copied();
    let is_dry_run = flag("execute") == Some(false) || flag("dry_run") == Some(true);
    let has_other_registry = path.first() == Some(&"schema")
        && (matches.contains_id("registry_url") || super::registry::is_named_by_variable());
    DESTRUCTIVE_COMMANDS.contains(&path.join(" ").as_str())
        && !is_dry_run
        && !has_other_registry
        && flag("quiet") != Some(true)
}

pub(super) async fn announce(remote: &ConnectionArgs) -> Result<(), CliError> {
    print_stderr(format_args!("cluster: {}", remote.cluster_name().await?));
    Ok(())
}
