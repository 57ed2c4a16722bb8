//! `klamm user`: manages users and their passwords.

use std::io::Read as _;

use clap::Subcommand;
use klamm_api::access::{AccessClient, Revoked};
use serde_json::json;

use super::{
    CliError, ConnectionArgs,
    acl::principal,
    listing::{OutputArgs, OutputTable, print},
};

/// The subcommands of `klamm user`.
#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// List users
    #[command(after_help = "\
Examples:
  klamm user list")]
    List(OutputArgs),
    /// Set a user's password; creates the user if needed
    #[command(after_help = "\
Examples:
  echo SECRET | klamm user set alice    reads the password from standard input
  klamm user set alice --password SECRET

The user can authenticate with SCRAM-SHA-256, SCRAM-SHA-512 and PLAIN. `klamm acl allow` grants permissions.")]
    Set {
        /// The user
        name: String,
        /// The password; it is visible in the process list
        #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        password: Option<String>,
    },
    /// Delete a user, and end its connections, tokens, memberships and background work
    #[command(after_help = "\
Examples:
  klamm user delete alice")]
    Delete {
        /// The user
        name: String,
    },
    /// End a user's connections and console logins, and remove its password, tokens and memberships
    #[command(after_help = "\
Examples:
  klamm user revoke alice")]
    Revoke {
        /// The user
        name: String,
    },
}

/// Runs `klamm user`.
pub(super) async fn run(command: UserCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    let client = remote.client().await?;
    match command {
        UserCommand::List(args) => {
            let mut listing = OutputTable::new(&["user", "mechanisms"]);
            for user in client.users().await? {
                listing.push(vec![json!(user.name), json!(user.mechanisms.join(","))]);
            }
            listing.print(&args)
        }
        UserCommand::Set { name, password } => {
            let password = password.map_or_else(read_password, Ok)?;
            client.set_password(&name, &password).await?;
            print(&format!("user {name} has a new password\n"))
        }
        UserCommand::Revoke { name } => {
            let user = principal(&name);
            let Revoked { had_password, tokens, memberships } =
                AccessClient::of(&client).revoke(&user).await?;
            let password = match had_password {
                true => "its password is deleted",
                false => {
                    "the cluster stores no password for it: check the name, and remove the user where it logs in"
                }
            };
            print(&format!(
                "ended the logins of {user}, and removed {tokens} delegation token(s) and {memberships} membership(s); its ACLs remain\n{password}\n"
            ))
        }
        UserCommand::Delete { name } => {
            let users = client.users().await?;
            let user = users.iter().find(|user| user.name == name);
            let user = user.ok_or_else(|| CliError::failed(format!("there is no user {name}")))?;
            client.delete_user(user).await?;
            print(&format!("deleted user {name}\n"))
        }
    }
}

fn read_password() -> Result<String, CliError> {
    let mut bytes = Vec::new();
    let read = std::io::stdin().read_to_end(&mut bytes);
    read.map_err(|error| CliError::failed(format!("can't read the password from standard input: {error}")))?;
    let text = klamm_text_files::decode(&bytes)
        .map_err(|cause| CliError::failed(format!("the password on standard input {cause}")))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(CliError::failed("there is no password on standard input")),
        password => Ok(password.to_owned()),
    }
}
