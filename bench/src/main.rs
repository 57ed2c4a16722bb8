//! `klamm-bench compare`: Klamm, Apache Kafka and the floor under the same loads, in one run. `klamm-bench remote`: Klamm over
//! object stores and databases.
#![allow(
    clippy::disallowed_methods,
    reason = "a tool beside the broker: it measures time and runs processes"
)]

mod compare;
mod remote;

use std::{io, process::ExitCode};

use clap::{Parser, Subcommand};

/// Benchmarks of whole servers. (The hot paths have `cargo bench`; see bench/README.md.)
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Runs the same workloads against Klamm, Apache Kafka and the floor, in turn, and compares what they cost.
    Compare(compare::Args),
    /// Measures what the validation of compressed batches costs, in Klamm and in Apache Kafka.
    Compression(compare::compression::Args),
    /// Measures a broker over remote stores, beside the same work without a broker.
    Remote(remote::Args),
}

fn main() -> io::Result<ExitCode> {
    match Cli::parse().what {
        What::Compare(args) => compare::run(&args),
        What::Compression(args) => compare::compression::run(&args),
        What::Remote(args) => remote::run(&args),
    }
}
