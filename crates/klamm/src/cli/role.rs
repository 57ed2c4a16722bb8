//! `klamm role`: manages roles and their members. `klamm acl` grants a role its permissions.

use clap::{Args, Subcommand};
use klamm_api::access::AccessClient;
use serde_json::json;

use super::{
    CliError, ConnectionArgs,
    acl::principal,
    listing::{OutputArgs, OutputTable, print},
};

/// The subcommands of `klamm role`.
#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// List roles, with their members and their number of ACLs
    #[command(after_help = "\
Examples:
  klamm role list")]
    List(OutputArgs),
    /// Add users and groups to a role; creates the role if needed
    #[command(after_help = "\
Examples:
  klamm role add analysts alice Group:finance    a user, and a group of the identity provider
  klamm acl allow Role:analysts read 'topic:*'   what the role may do")]
    Add(MembersArgs),
    /// Remove users and groups from a role
    #[command(after_help = "\
Examples:
  klamm role remove analysts alice")]
    Remove(MembersArgs),
    /// Delete a role: its members, ACLs, quotas and caps
    #[command(after_help = "\
Examples:
  klamm role delete analysts")]
    Delete {
        /// The role
        role: String,
    },
}

/// The arguments of `klamm role add` and `klamm role remove`.
#[derive(Debug, Args)]
pub(crate) struct MembersArgs {
    /// The role
    role: String,
    /// Users, and groups as Group:NAME
    #[arg(required = true)]
    members: Vec<String>,
}

impl MembersArgs {
    fn principals(&self) -> Vec<String> {
        self.members.iter().map(|member| principal(member)).collect()
    }
}

/// Runs `klamm role`.
pub(super) async fn run(command: RoleCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    let access = AccessClient::of(&remote.client().await?);
    match command {
        RoleCommand::List(args) => {
            let mut listing = OutputTable::new(&["role", "acls", "members"]);
            for role in access.roles().await? {
                listing.push(vec![json!(role.name), json!(role.acl_count), json!(role.members)]);
            }
            listing.print(&args)
        }
        RoleCommand::Add(members) => {
            let added = access.add_members(&members.role, members.principals()).await?;
            print(&format!("added {} to role {}\n", format_member_count(added), members.role))
        }
        RoleCommand::Remove(members) => {
            let mut principals = members.principals();
            principals.sort();
            principals.dedup();
            // Fail if a name is not a member, so that a typo is not mistaken for a revocation.
            let role =
                access.roles().await?.into_iter().find(|role| role.name == members.role).unwrap_or_default();
            if let Some(unknown) = principals.iter().find(|principal| !role.members.contains(principal)) {
                return Err(CliError::failed(format!(
                    "role {} does not have {unknown}, so no member was removed; `klamm role list` lists its members",
                    members.role
                )));
            }
            let removed = access.remove_members(&members.role, principals).await?;
            print(&format!("removed {} from role {}\n", format_member_count(removed), members.role))
        }
        RoleCommand::Delete { role } => {
            access.delete_role(&role).await?;
            print(&format!("deleted role {role}\n"))
        }
    }
}

fn format_member_count(members: usize) -> String {
    format!("{members} member{}", if members == 1 { "" } else { "s" })
}
