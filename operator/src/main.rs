//! The Kubernetes operator: the command line, and the controllers under one lease.

mod cluster;
mod condition;
mod connection;
mod context;
mod crds;
mod rest;

use std::process::ExitCode;
use std::sync::Arc;

use clap::{Parser, Subcommand};

use crate::context::Context;

/// Runs Klamm clusters, topics and users on Kubernetes.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Watch only this namespace, and not all.
    #[arg(long, env = "KLAMM_OPERATOR_NAMESPACE", global = true)]
    namespace: Option<String>,
}

#[derive(Subcommand)]
enum Command {
    /// Reconcile resources (the default).
    Run,
    /// Print the CustomResourceDefinitions.
    Crds,
}

/// Runs all controllers. It does not end.
async fn controllers(context: Arc<Context>) {
    tokio::join!(cluster::run(context.clone()));
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(Command::Crds) = arguments.command {
        print!("{}", crds::manifest());
        return ExitCode::SUCCESS;
    }
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    match kube::Client::try_default().await {
        Ok(client) => {
            controllers(Arc::new(Context::new(client, arguments.namespace, "operator".into()))).await;
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("klamm-operator: {error}");
            ExitCode::FAILURE
        }
    }
}
