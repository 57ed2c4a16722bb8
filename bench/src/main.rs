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
use klamm_bench::controller::{self, Size, Step};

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
    /// Measures the controller of a simulated cluster: by default 100 brokers with 1,000,000 partitions.
    Controller(Size),
}

fn main() -> io::Result<ExitCode> {
    match Cli::parse().what {
        What::Compare(args) => compare::run(&args),
        What::Compression(args) => compare::compression::run(&args),
        What::Remote(args) => remote::run(&args),
        What::Controller(size) => measure_controller(size),
    }
}

fn measure_controller(size: Size) -> io::Result<ExitCode> {
    println!("| step | ms | resident MB | result |\n|---|---|---|---|");
    let print = |Step { name, took, resident_bytes, result }: Step| {
        println!("| {name} | {:.2} | {} | {result} |", took.as_secs_f64() * 1e3, resident_bytes / 1_000_000);
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(Box::pin(controller::run(size, print)));
    Ok(ExitCode::SUCCESS)
}
