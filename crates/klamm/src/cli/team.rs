//! `klamm team`: a role that owns a prefix, with its members and its quota. The cluster knows only the role, so each step can be repeated.

use clap::{Args, Subcommand};
use klamm_access_api::Access;
use klamm_security::{
    ANY, Acl, AclFilter, Membership, Named, Operation, Pattern, Permission, Quota, QuotaOwner, ROLE_PREFIX,
    ResourceType, role_principal,
};

use super::{Remote, Stop, acl::principal, listing::print};

/// The rights on a topic cover its schema subjects.
const RESOURCES: [ResourceType; 3] =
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
}

/// A team.
#[derive(Debug, Args)]
pub(crate) struct Team {
    /// The name of the team's role
    name: String,
    /// The start of the team's names; NAME and a dot if it is not given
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

/// Runs the command.
pub(super) async fn run(TeamCommand::Create(team): TeamCommand, remote: &Remote) -> Result<(), Stop> {
    let role = role_principal(&team.name).map_err(Stop::failed)?;
    let prefix = team.prefix.unwrap_or_else(|| format!("{}.", team.name));
    if prefix.is_empty() || !prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    {
        return Err(Stop::failed(format!(
            "{prefix:?} is not a prefix; expected letters, digits, '.', '_' and '-'"
        )));
    }
    let members: Vec<_> = team.members.iter().map(|member| principal(member)).collect();
    for member in &members {
        Membership::new(&team.name, member).map_err(Stop::failed)?;
    }
    let rates = [
        (Quota::Produce, team.produce.map(|bytes| bytes as f64)),
        (Quota::Fetch, team.fetch.map(|bytes| bytes as f64)),
        (Quota::Requests, team.requests),
    ];
    let rates: Vec<_> = rates.into_iter().filter(|(_, rate)| rate.is_some()).collect();

    let client = remote.client().await?;
    let access = Access::of(&client);
    // Unlike Kafka's APIs, this call names the remedy if the cluster has no authorizer or no roles API.
    access.roles().await?;
    let existing = client.acls(&AclFilter::default()).await?;
    if let Some(other) = existing.iter().find(|acl| is_overlapping_team(acl, &role, &prefix)) {
        return Err(Stop::failed(format!(
            "the prefix {prefix} overlaps {}, which {} owns; choose another one with --prefix",
            other.resource_text(),
            other.principal
        )));
    }
    // The rights come last, so a step that fails leaves no team without its quota.
    access.add_members(&team.name, members).await?;
    if !rates.is_empty() {
        let owner = QuotaOwner { user: Some(Named::Exactly(role.clone())), ..QuotaOwner::default() };
        client.alter_quotas(&owner, &rates).await?;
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
    client.add_acls(&RESOURCES.map(acl)).await?;
    print(&format!(
        "team {} owns the topics, groups, transactional ids and subjects that begin with {prefix}\n",
        team.name
    ))
}

/// Whether an ACL gives another role all rights on some names with this prefix.
fn is_overlapping_team(acl: &Acl, role: &str, prefix: &str) -> bool {
    let is_team = acl.principal.starts_with(ROLE_PREFIX)
        && RESOURCES.contains(&acl.resource)
        && (acl.pattern, acl.operation, acl.permission)
            == (Pattern::Prefixed, Operation::All, Permission::Allow);
    // Topic names that differ only in '.' and '_' collide.
    let (own, other) = (prefix.replace('.', "_"), acl.name.replace('.', "_"));
    is_team && acl.principal != role && (other.starts_with(&own) || own.starts_with(&other))
}
