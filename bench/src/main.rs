//! The measurements that `bench/run` calls `compression`, `controller` and `remote`.
#![allow(
    clippy::disallowed_methods,
    reason = "a tool beside the broker: it measures time and runs processes"
)]

mod broker;
mod compression;
mod remote;

use std::{io, process::ExitCode};

use clap::{Parser, Subcommand};
use klamm_bench::controller::{self, Size, Step};

/// Benchmarks of whole servers. `bench/run --help` lists all benchmarks.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Measures what the validation of compressed batches costs.
    Compression(compression::Args),
    /// Measures a broker over remote stores, beside the same work without a broker.
    Remote(remote::Args),
    /// Measures the controller of a simulated cluster: by default 100 brokers with 1,000,000 partitions.
    Controller(Size),
}

fn main() -> io::Result<ExitCode> {
    match Cli::parse().what {
        What::Compression(args) => compression::run(&args),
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
