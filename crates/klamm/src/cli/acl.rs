//! `klamm acl`: access control lists.

use clap::{Args, Subcommand};
use klamm_api::access::{AccessClient, Check, Decision, Reason};
use klamm_security::{ANY, Acl, AclFilter, GROUP_PREFIX, Operation, Permission};
use serde_json::json;

use super::{
    CliError, ConnectionArgs,
    listing::{OutputArgs, OutputFormat, OutputTable, print, print_json},
    say::print_stderr,
};

/// The subcommands of `klamm acl`.
#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// List ACLs
    #[command(after_help = "\
Examples:
  klamm acl list
  klamm acl list --user alice -o json")]
    List {
        /// Only the ACLs of this user, Group:NAME or Role:NAME
        #[arg(long)]
        user: Option<String>,
        #[command(flatten)]
        list: OutputArgs,
    },
    /// Allow a user operations on a resource
    #[command(after_help = "\
Examples:
  klamm acl allow alice read,write topic:orders
  klamm acl allow alice read group:billing        to consume, a user needs a group, too
  klamm acl allow bob read 'topic:sales-*'        all topics with this prefix
  klamm acl allow '*' describe cluster            everyone

Operations: all, read, write, create, delete, alter, describe, clusteraction, describeconfigs, alterconfigs, idempotentwrite.
Resources: topic:NAME, group:NAME, transactionalid:NAME, cluster. NAME may be *.")]
    Allow(RuleArgs),
    /// Deny a user operations on a resource; overrides ACLs that allow them
    #[command(after_help = "\
Examples:
  klamm acl deny bob read topic:sales-salaries")]
    Deny(RuleArgs),
    /// Remove the matching allow and deny ACLs
    #[command(after_help = "\
Examples:
  klamm acl remove alice write topic:orders")]
    Remove(RuleArgs),
    /// Check whether a user may do something, and show the ACL that decides; the exit code is 2 if it is denied
    #[command(after_help = "\
Examples:
  klamm acl check alice read topic:orders
  klamm acl check alice write topic:orders --group finance    with a group of alice's token")]
    Check(CheckArgs),
}

/// The arguments of `klamm acl check`.
#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// The user
    user: String,
    /// One operation, such as read
    operation: String,
    /// One resource: topic:NAME, group:NAME, transactionalid:NAME or cluster
    resource: String,
    /// A group that the user's token names; the cluster does not store groups
    #[arg(long = "group", value_name = "NAME")]
    groups: Vec<String>,
    /// The IP address from which the user connects; this command's if it is not given
    #[arg(long)]
    host: Option<String>,
    #[command(flatten)]
    list: OutputArgs,
}

/// The arguments of `klamm acl allow`, `deny` and `remove`. They describe one ACL for each operation.
#[derive(Debug, Args)]
pub(crate) struct RuleArgs {
    /// The user, Group:NAME, Role:NAME, or * for everyone
    user: String,
    /// The operations, comma-separated
    operations: String,
    /// The resource: TYPE:NAME; a trailing * makes NAME a prefix
    resource: String,
    /// The IP address from which the user connects, or a range such as 10.0.0.0/8
    #[arg(long, default_value = ANY)]
    host: String,
}

impl RuleArgs {
    fn acls(&self, permission: Permission) -> Result<Vec<Acl>, CliError> {
        let invalid_resource = || {
            let expected = "expected topic:NAME, group:NAME, transactionalid:NAME or cluster";
            CliError::failed(format!("{:?} is not a resource; {expected}", self.resource))
        };
        let (resource, pattern, name) =
            klamm_security::resource(&self.resource).ok_or_else(invalid_resource)?;
        let acl = |operation: &str| {
            let known: Vec<_> =
                Operation::ALL.iter().map(|operation_kind| operation_kind.name().to_lowercase()).collect();
            let unknown = || {
                CliError::failed(format!("{operation:?} is not an operation; expected {}", known.join(", ")))
            };
            Ok(Acl {
                resource,
                pattern,
                name: name.to_owned(),
                principal: principal(&self.user),
                host: self.host.clone(),
                operation: Operation::named(operation).ok_or_else(unknown)?,
                permission,
            })
        };
        self.operations.split(',').map(str::trim).map(acl).collect()
    }
}

/// Converts a name to a principal. A name without a type prefix gets `User:`.
pub(super) fn principal(user: &str) -> String {
    if user.contains(':') { user.to_owned() } else { format!("User:{user}") }
}

/// Runs `klamm acl`.
pub(super) async fn run(command: AclCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    let client = remote.client().await?;
    let add = async |rule: &RuleArgs, permission| {
        let acls = rule.acls(permission)?;
        let exemption = match permission {
            Permission::Deny => AccessClient::of(&client).exemption(&principal(&rule.user)).await,
            _ => None,
        };
        acls.iter().try_for_each(|acl| acl.check_denial(exemption)).map_err(CliError::failed)?;
        client.add_acls(&acls).await?;
        acls.iter().for_each(warn_if_ineffective);
        let outcome = if acls.iter().all(|acl| acl.defect().is_some()) {
            "stored a rule for"
        } else {
            past_tense(permission)
        };
        print(&format!("{outcome} {} {} on {}\n", rule.user, rule.operations, rule.resource))
    };
    match command {
        AclCommand::List { user, list } => {
            let filter = AclFilter { principal: user.as_deref().map(principal), ..AclFilter::default() };
            let mut listing = OutputTable::new(&["principal", "permission", "operation", "resource", "host"]);
            for acl in client.acls(&filter).await? {
                warn_if_ineffective(&acl);
                let operation = acl.operation.name().to_lowercase();
                listing.push(vec![
                    json!(acl.principal),
                    json!(acl.permission.name().to_lowercase()),
                    json!(operation),
                    json!(acl.resource_text()),
                    json!(acl.host),
                ]);
            }
            listing.print(&list)
        }
        AclCommand::Check(args) => check_access(args, &AccessClient::of(&client)).await,
        AclCommand::Allow(rule) => add(&rule, Permission::Allow).await,
        AclCommand::Deny(rule) => add(&rule, Permission::Deny).await,
        AclCommand::Remove(rule) => {
            let existing = client.acls(&AclFilter::default()).await?;
            let all = [rule.acls(Permission::Allow)?, rule.acls(Permission::Deny)?].concat();
            let to_remove: Vec<_> = all.into_iter().filter(|acl| existing.contains(acl)).collect();
            if to_remove.is_empty() {
                return Err(CliError::failed("there is no such ACL; `klamm acl list` lists them"));
            }
            client.remove_acls(&to_remove).await?;
            print(&format!("removed {} rules\n", to_remove.len()))
        }
    }
}

fn warn_if_ineffective(acl: &Acl) {
    if let Some(defect) = acl.defect() {
        let rule = format!(
            "{} {} {} from {}",
            acl.principal,
            acl.operation.name().to_lowercase(),
            acl.resource_text(),
            acl.host
        );
        print_stderr(format!("warning: the rule {rule:?} probably has no effect: {defect}"));
    }
}

fn past_tense(permission: Permission) -> &'static str {
    match permission {
        Permission::Allow => "allowed",
        Permission::Deny => "denied",
    }
}

async fn check_access(args: CheckArgs, access: &AccessClient) -> Result<(), CliError> {
    let CheckArgs { user, operation, resource, groups, host, list } = args;
    let groups =
        groups.iter().map(|group| group.strip_prefix(GROUP_PREFIX).unwrap_or(group).to_owned()).collect();
    let decision =
        access.check(Check { principal: principal(&user), groups, operation, resource, host }).await?;
    match list.output {
        OutputFormat::Table => print(&format_decision(&decision))?,
        OutputFormat::Json => print_json(&json!(decision))?,
    }
    if decision.allowed { Ok(()) } else { Err(CliError::Negative) }
}

fn format_decision(decision: &Decision) -> String {
    let reason = match decision.reason {
        Reason::NoAuthorizer => "the cluster has no authorizer",
        Reason::SuperUser => "the user, or one of its groups or roles, is in super.users",
        Reason::DenyRule | Reason::AllowRule => "the first of these ACLs decides",
        Reason::NoRule if decision.rules.is_empty() => "no ACL allows it",
        Reason::NoRule => "no ACL can allow this change of the audit topic",
        Reason::AllowEveryone => "no ACL names the resource, and allow.everyone.if.no.acl.found is set",
        Reason::Unknown => "the ACLs changed during the check; repeat it",
    };
    let mut text =
        format!("{} from {}: {reason}\n", if decision.allowed { "allowed" } else { "denied" }, decision.host);
    let mut rules = OutputTable::new(&["principal", "permission", "operation", "resource", "host"]);
    for rule in &decision.rules {
        let cells = [&rule.principal, &rule.permission, &rule.operation, &rule.resource, &rule.host];
        rules.push(cells.map(|cell| json!(cell)).to_vec());
    }
    if !rules.is_empty() {
        text.push_str(&rules.table());
    }
    if !decision.roles.is_empty() {
        text.push_str(&format!("roles: {}\n", decision.roles.join(", ")));
    }
    text
}
