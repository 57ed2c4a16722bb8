//! `klamm team`: creates a role that owns a prefix, with its members and its quota. The cluster has no separate record of a team, so each
//! step can be repeated. `caps` limits what a team owns.

mod caps;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use klamm_api::access::AccessClient;
use klamm_client::Effect;
use klamm_security::{
    ANY, Acl, AclFilter, Membership, Named, Operation, Pattern, Permission, Quota, QuotaOwner, ResourceType,
    role_principal,
};

use super::{
    CliError, ConnectionArgs,
    acl::principal,
    listing::{OutputArgs, print},
};

/// The resource types that a team owns. Permissions on a topic also cover its schema subjects.
const TEAM_RESOURCE_TYPES: [ResourceType; 3] =
    [ResourceType::Topic, ResourceType::Group, ResourceType::TransactionalId];

/// The subcommands of `klamm team`.
#[derive(Debug, Subcommand)]
pub(crate) enum TeamCommand {
    /// Create a role that owns the topics, groups, transactional ids and schema subjects with a prefix
    #[command(after_help = "\
Examples:
  klamm team create billing --member alice --member Group:finance     owns names that begin with billing.
  klamm team create search --prefix s- --member bob --produce 5000000

Running it again adds members and changes quotas. `klamm role` lists, changes and deletes teams.")]
    Create(Team),
    /// Limit what a team may own
    #[command(after_help = "\
Examples:
  klamm team cap billing --partitions 500 --bytes 200GB --retention 30d
  klamm team cap billing --classes memory,disk --groups none     the other caps stay

A cap refuses more; it deletes nothing that the team has.")]
    Cap(caps::CapArgs),
    /// List teams, with their caps and their use
    #[command(after_help = "\
Examples:
  klamm team list")]
    List(OutputArgs),
}

/// The arguments of `klamm team create`.
#[derive(Debug, Args)]
pub(crate) struct Team {
    /// The name of the team's role
    name: String,
    /// The start of the team's names; without it, a new team gets NAME and a dot
    #[arg(long)]
    prefix: Option<String>,
    /// A user, or a group as Group:NAME
    #[arg(long = "member", value_name = "MEMBER")]
    members: Vec<String>,
    /// Bytes per second that the team may produce to each broker
    #[arg(long, value_name = "BYTES")]
    produce: Option<u64>,
    /// Bytes per second that the team may fetch from each broker
    #[arg(long, value_name = "BYTES")]
    fetch: Option<u64>,
    /// The team's request processing time on each broker, in percent of one CPU
    #[arg(long, value_name = "PERCENT")]
    requests: Option<f64>,
}

/// Runs `klamm team`.
pub(super) async fn run(command: TeamCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    match command {
        TeamCommand::Create(team) => create(team, remote).await,
        TeamCommand::Cap(args) => caps::set(args, remote).await,
        TeamCommand::List(args) => caps::list(&args, remote).await,
    }
}

async fn create(team: Team, remote: &ConnectionArgs) -> Result<(), CliError> {
    let role = role_principal(&team.name).map_err(CliError::failed)?;
    let prefix = team.prefix.clone().unwrap_or_else(|| format!("{}.", team.name));
    if prefix.is_empty() || !prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    {
        return Err(CliError::failed(format!(
            "{prefix:?} is not a prefix; expected letters, digits, '.', '_' and '-'"
        )));
    }
    let members: Vec<_> = team.members.iter().map(|member| principal(member)).collect();
    for member in &members {
        Membership::new(&team.name, member).map_err(CliError::failed)?;
    }
    let rates = [
        (Quota::Produce, team.produce.map(|bytes| bytes as f64)),
        (Quota::Fetch, team.fetch.map(|bytes| bytes as f64)),
        (Quota::Requests, team.requests),
    ];
    let rates: Vec<_> = rates.into_iter().filter(|(_, rate)| rate.is_some()).collect();

    let client = remote.client().await?;
    let access = AccessClient::of(&client);
    // List the roles only for the error: unlike Kafka's APIs, this call names the remedy if the cluster has no authorizer or no roles API.
    access.roles().await?;
    let existing = client.acls(&AclFilter::default()).await?;
    let owned = existing.iter().filter(|acl| acl.principal == role && acl.is_team_grant());
    let mut prefixes = BTreeSet::from_iter(owned.map(|acl| acl.name.as_str()));
    let adds_prefix = team.prefix.is_some() || prefixes.is_empty();
    if let Some(other) = existing.iter().find(|acl| adds_prefix && acl.overlaps_team(&role, &prefix)) {
        return Err(CliError::failed(format!(
            "the prefix {prefix} overlaps {}, which {} owns; choose another one with --prefix",
            other.resource_text(),
            other.principal
        )));
    }
    let owner = QuotaOwner { user: Some(Named::Exactly(role.clone())), ..QuotaOwner::default() };
    if !rates.is_empty() {
        client.alter_quotas(&owner, &rates, Effect::Validate).await?;
    }
    // The ACLs are added last, so a failed step never leaves a team with permissions but without its quota.
    access.add_members(&team.name, members).await?;
    if !rates.is_empty() {
        client.alter_quotas(&owner, &rates, Effect::Apply).await?;
    }
    let acl = |resource| Acl {
        resource,
        pattern: Pattern::Prefixed,
        name: prefix.clone(),
        principal: role.clone(),
        host: ANY.to_owned(),
        operation: Operation::All,
        permission: Permission::Allow,
    };
    if adds_prefix {
        client.add_acls(&TEAM_RESOURCE_TYPES.map(acl)).await?;
        prefixes.insert(&prefix);
    }
    print(&format!(
        "team {} owns the topics, groups, transactional ids and subjects that begin with {}\n",
        team.name,
        Vec::from_iter(prefixes).join(" or ")
    ))
}
