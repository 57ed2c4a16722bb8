//! The Kubernetes operator's entry point: parses the command line, and runs all controllers under one leader lease.

mod access;
mod admin;
mod cluster;
mod condition;
mod context;
mod crds;
mod inventory;
mod lease;
mod managed;
mod metrics;
mod rest;
mod role;
mod topic;
mod user;
mod validation;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::context::Context;
use crate::lease::LeaderElection;

/// Runs Klamm clusters, topics, users and roles on Kubernetes.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Watch only this namespace, instead of all namespaces.
    #[arg(long, env = "KLAMM_OPERATOR_NAMESPACE", global = true)]
    namespace: Option<String>,
    /// How long another replica waits before it takes over from a leader that has died.
    #[arg(long, value_name = "SECONDS", default_value_t = 15, global = true)]
    #[arg(value_parser = clap::value_parser!(u64).range(2..=3600))]
    lease_seconds: u64,
    /// How often all topics, users and roles are compared with their cluster.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, global = true)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86400))]
    resync_seconds: u64,
    /// Serve /metrics and /livez over HTTP on this address.
    #[arg(long, value_name = "IP:PORT", global = true)]
    metrics_address: Option<SocketAddr>,
}

#[derive(Subcommand)]
enum Command {
    /// Reconcile resources (the default).
    Run,
    /// Print the CustomResourceDefinitions.
    Crds,
}

/// Runs all controllers and never returns.
async fn run_controllers(context: Arc<Context>, resync: Duration) {
    tokio::join!(
        cluster::run(context.clone()),
        admin::run(context.clone(), resync),
        inventory::run(&context)
    );
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(Command::Crds) = arguments.command {
        print!("{}", crds::manifest());
        return ExitCode::SUCCESS;
    }
    // Enable only warnings from libraries, whose spans would repeat each object's name.
    let filter = Targets::new().with_default(Level::WARN).with_target("klamm_operator", Level::INFO);
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_target(false).finish().with(filter).init();
    match run(arguments).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("klamm-operator: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the controllers whenever this process has the lease, until SIGTERM or SIGINT.
async fn run(arguments: Arguments) -> Result<(), Box<dyn std::error::Error>> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let client = kube::Client::try_default().await?;
    // The pod name is the identity, so that a container that restarts in its pod regains the lease immediately.
    let identity = std::env::var("POD_NAME").unwrap_or_else(|_| {
        format!("process-{}-{}", std::process::id(), k8s_openapi::jiff::Timestamp::now().as_nanosecond())
    });
    let leases = kube::Api::default_namespaced(client.clone());
    let mut election =
        LeaderElection::new(leases, identity.clone(), Duration::from_secs(arguments.lease_seconds));
    let namespace = arguments.namespace.filter(|name| !name.is_empty());
    let context = Arc::new(Context::new(client, namespace, identity.clone()));
    let resync = Duration::from_secs(arguments.resync_seconds);
    if let Some(address) = arguments.metrics_address {
        let context = context.clone();
        metrics::server::start(address, move || context.metrics().to_string()).await?;
    }
    let lead = async {
        loop {
            tracing::info!("{identity} waits for the lease");
            let since = election.acquire().await;
            tracing::info!("{identity} leads");
            context.metrics().set_leader(true);
            tokio::select! {
                () = Box::pin(run_controllers(context.clone(), resync)) => unreachable!("controllers do not end"),
                () = election.renew_until_lost(since) => tracing::warn!("{identity} has lost the lease"),
            }
            context.metrics().set_leader(false);
        }
    };
    tokio::select! {
        _ = lead => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    // If the release fails, the lease expires on its own.
    let _ = tokio::time::timeout(Duration::from_secs(5), election.release()).await;
    Ok(())
}
