//! `klamm-bench remote`: a whole broker over remote stores, beside the same work on the store without a broker.

mod databases;
mod far;
mod objects;

use std::{fs, io, path::PathBuf, process::ExitCode};

use clap::ValueEnum;

use crate::broker;

/// A kind of store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Store {
    /// An object store as far away as S3
    S3,
    /// PostgreSQL on this machine
    Postgres,
    /// Redis on this machine
    Redis,
}

/// The arguments that select the measurements.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Only these stores.
    #[arg(long, value_delimiter = ',', value_enum, value_name = "STORES", default_values_t = [Store::S3, Store::Postgres, Store::Redis])]
    stores: Vec<Store>,
    /// How long each load takes.
    #[arg(long, default_value_t = 20.0)]
    seconds: f64,
    /// Of the object store, only cold reads.
    #[arg(long)]
    only_cold: bool,
    /// The values of klamm.cache.bytes for cold reads.
    #[arg(long, value_delimiter = ',', value_name = "SIZES", default_value = "128MiB,256MiB")]
    cold_caches: Vec<String>,
    /// A klamm binary [default: a release build of this checkout].
    #[arg(long, value_name = "FILE")]
    klamm: Option<PathBuf>,
}

/// A figure: what it is, of the broker, of the store alone, and the load of the machine at the time.
struct Row<'a> {
    what: &'a str,
    klamm: String,
    alone: String,
}

impl Row<'_> {
    /// Prints it at once: the whole takes minutes.
    fn print(self) {
        let averages = fs::read_to_string("/proc/loadavg").unwrap_or_default();
        let load = averages.split(' ').next().unwrap_or_default();
        println!("| {} | {} | {} | {load} |", self.what, self.klamm, self.alone);
    }
}

fn heading(store: &str) {
    println!("\n**{store}**\n\n| | Klamm | the store alone | load average |\n|---|---|---|---|");
}

/// Runs it.
pub(crate) fn run(args: &Args) -> io::Result<ExitCode> {
    let klamm = broker::binary(args.klamm.as_deref())?;
    for store in &args.stores {
        match store {
            Store::S3 => objects::run(&klamm, args)?,
            Store::Postgres => databases::postgres(&klamm, args.seconds)?,
            Store::Redis => databases::redis(&klamm, args.seconds)?,
        }
    }
    Ok(ExitCode::SUCCESS)
}
