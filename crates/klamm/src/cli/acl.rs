//! `klamm acl`: access control lists.

use clap::{Args, Subcommand};
use klamm_security::{ANY, Acl, AclFilter, Operation, Permission};
use serde_json::json;

use super::{
    Remote, Stop,
    listing::{ListArgs, Listing, print},
};

/// What to do with access control lists.
#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// List ACLs
    List {
        /// Only the ACLs of this user
        #[arg(long)]
        user: Option<String>,
        #[command(flatten)]
        list: ListArgs,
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
    Allow(Rule),
    /// Deny a user operations on a resource; overrides ACLs that allow them
    Deny(Rule),
    /// Remove the matching allow and deny ACLs
    Remove(Rule),
}

/// A rule.
#[derive(Debug, Args)]
pub(crate) struct Rule {
    /// The user, or * for everyone
    user: String,
    /// The operations, comma-separated
    operations: String,
    /// The resource: TYPE:NAME; a trailing * makes NAME a prefix
    resource: String,
    /// The address from which the user connects
    #[arg(long, default_value = ANY)]
    host: String,
}

impl Rule {
    fn acls(&self, permission: Permission) -> Result<Vec<Acl>, Stop> {
        let unfit = || {
            let expected = "expected topic:NAME, group:NAME, transactionalid:NAME or cluster";
            Stop::failed(format!("{:?} is not a resource; {expected}", self.resource))
        };
        let (resource, pattern, name) = klamm_security::resource(&self.resource).ok_or_else(unfit)?;
        let acl = |operation: &str| {
            let known: Vec<_> = Operation::ALL.iter().map(|one| one.name().to_lowercase()).collect();
            let unknown =
                || Stop::failed(format!("{operation:?} is not an operation; expected {}", known.join(", ")));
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

fn principal(user: &str) -> String {
    if user.contains(':') { user.to_owned() } else { format!("User:{user}") }
}

/// Runs it.
pub(super) async fn run(command: AclCommand, remote: &Remote) -> Result<(), Stop> {
    let client = remote.client().await?;
    let add = async |rule: &Rule, permission| {
        let acls = rule.acls(permission)?;
        client.add_acls(&acls).await?;
        print(&format!("{} {} {} on {}\n", said(permission), rule.user, rule.operations, rule.resource))
    };
    match command {
        AclCommand::List { user, list } => {
            let filter = AclFilter { principal: user.as_deref().map(principal), ..AclFilter::default() };
            let mut listing = Listing::new(&["principal", "permission", "operation", "resource", "host"]);
            for acl in client.acls(&filter).await? {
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
        AclCommand::Allow(rule) => add(&rule, Permission::Allow).await,
        AclCommand::Deny(rule) => add(&rule, Permission::Deny).await,
        AclCommand::Remove(rule) => {
            let known = client.acls(&AclFilter::default()).await?;
            let all = [rule.acls(Permission::Allow)?, rule.acls(Permission::Deny)?].concat();
            let gone: Vec<_> = all.into_iter().filter(|acl| known.contains(acl)).collect();
            if gone.is_empty() {
                return Err(Stop::failed("there is no such ACL; `klamm acl list` lists them"));
            }
            client.remove_acls(&gone).await?;
            print(&format!("removed {} rules\n", gone.len()))
        }
    }
}

fn said(permission: Permission) -> &'static str {
    match permission {
        Permission::Allow => "allowed",
        Permission::Deny => "denied",
    }
}
