//! `klamm quota`: lists, sets and deletes the quotas of users, client ids and IP addresses.

use clap::{Args, Subcommand};
use klamm_security::{Named, Quota, QuotaOwner};
use serde_json::json;

use super::{
    CliError, ConnectionArgs,
    listing::{OutputArgs, OutputTable, print},
};

/// The subcommands of `klamm quota`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// List the quotas
    #[command(after_help = "\
Examples:
  klamm quota list")]
    List(OutputArgs),
    /// Set the per-broker quotas of a user, a client id or an IP address
    #[command(after_help = "\
Examples:
  klamm quota set --user alice --produce 1000000 --fetch 5000000    bytes per second
  klamm quota set --user '*' --requests 50                          each user without a quota of its own: half a CPU
  klamm quota set --client batch --mutations 5                      partitions created or deleted per second
  klamm quota set --address '*' --connections 20                    new connections per second, from each address

Clients that exceed a quota are throttled.")]
    Set {
        #[command(flatten)]
        owner: QuotaEntityArgs,
        /// Bytes produced per second
        #[arg(long, value_name = "BYTES")]
        produce: Option<u64>,
        /// Bytes fetched per second
        #[arg(long, value_name = "BYTES")]
        fetch: Option<u64>,
        /// Request processing time, in percent of one CPU
        #[arg(long, value_name = "PERCENT")]
        requests: Option<f64>,
        /// Partitions created or deleted per second
        #[arg(long, value_name = "COUNT")]
        mutations: Option<f64>,
        /// New connections per second from an address
        #[arg(long, value_name = "COUNT")]
        connections: Option<u64>,
    },
    /// Remove all quotas of a user, a client id or an IP address
    #[command(after_help = "\
Examples:
  klamm quota delete --user alice")]
    Delete {
        #[command(flatten)]
        owner: QuotaEntityArgs,
    },
}

/// The flags that choose the user, client id or IP address that a quota applies to.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct QuotaEntityArgs {
    /// The user; * for the default quota
    #[arg(long)]
    user: Option<String>,
    /// The client id; * for the default quota
    #[arg(long)]
    client: Option<String>,
    /// The IP address; * for the default quota
    #[arg(long, conflicts_with_all = ["user", "client"])]
    address: Option<String>,
}

impl QuotaEntityArgs {
    fn owner(&self) -> QuotaOwner {
        let named = |name: &Option<String>| match name.as_deref()? {
            "*" => Some(Named::Default),
            name => Some(Named::Exactly(name.to_owned())),
        };
        QuotaOwner { user: named(&self.user), client: named(&self.client), address: named(&self.address) }
    }
}

/// Runs `klamm quota`.
pub(super) async fn run(command: QuotaCommand, remote: &ConnectionArgs) -> Result<(), CliError> {
    let client = remote.client().await?;
    match command {
        QuotaCommand::List(args) => {
            let mut listing = OutputTable::new(&[
                "user",
                "client",
                "address",
                "produce",
                "fetch",
                "requests",
                "mutations",
                "connections",
            ]);
            let name = |name: &Option<Named>| match name {
                None => json!(null),
                Some(Named::Default) => json!("*"),
                Some(Named::Exactly(name)) => json!(name),
            };
            for (owner, rates) in client.quotas().await? {
                let mut row = vec![name(&owner.user), name(&owner.client), name(&owner.address)];
                row.extend(
                    Quota::ALL.map(|quota| {
                        json!(rates.iter().find(|(kind, _)| *kind == quota).map(|(_, rate)| rate))
                    }),
                );
                listing.push(row);
            }
            listing.print(&args)
        }
        QuotaCommand::Set { owner, produce, fetch, requests, mutations, connections } => {
            let [produce, fetch, connections] =
                [produce, fetch, connections].map(|count| count.map(|count| count as f64));
            let given = [produce, fetch, requests, mutations, connections];
            let changes: Vec<_> =
                Quota::ALL.into_iter().zip(given).filter(|(_, rate)| rate.is_some()).collect();
            if changes.is_empty() {
                return Err(CliError::failed(
                    "specify a quota: --produce, --fetch, --requests, --mutations or --connections",
                ));
            }
            client.alter_quotas(&owner.owner(), &changes, klamm_node::client::Effect::Apply).await?;
            print("quotas changed\n")
        }
        QuotaCommand::Delete { owner } => {
            let owner = owner.owner();
            let all = Quota::ALL.into_iter().filter(|quota| owner.can_have(*quota));
            client
                .alter_quotas(
                    &owner,
                    &all.map(|quota| (quota, None)).collect::<Vec<_>>(),
                    klamm_node::client::Effect::Apply,
                )
                .await?;
            print("quotas removed\n")
        }
    }
}
