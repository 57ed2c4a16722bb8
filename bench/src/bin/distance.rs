//! Puts a server of objects far away: `distance 127.0.0.1:9000` prints an address by which the same server answers as late as S3.
#![allow(clippy::disallowed_methods, reason = "a tool beside the broker: it opens sockets")]

use std::{io, sync::Arc};

use clap::Parser;
use klamm_bench::distance::{Distance, Times, serve};
use tokio::net::TcpListener;

#[derive(Parser)]
#[command(about = "A proxy whose answers take as long as those of S3")]
struct Cli {
    /// The server's address.
    server: String,
    /// The address to listen on.
    #[arg(long, default_value = "127.0.0.1:0")]
    listen: String,
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The median of puts and deletions, in milliseconds; the 99th percentile is 3.3 times as long.
    #[arg(long, default_value_t = 60.0)]
    put_ms: f64,
    /// The median of gets and lists.
    #[arg(long, default_value_t = 30.0)]
    get_ms: f64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let cli = Cli::parse();
    let listener = TcpListener::bind(&cli.listen).await?;
    println!("{}", listener.local_addr()?);
    let times = |median_ms| Times { median_ms, p99_ms: median_ms * 200.0 / 60.0 };
    let distance = Distance { put: times(cli.put_ms), get: times(cli.get_ms), ..Distance::default() };
    serve(listener, cli.server, distance, cli.seed, Arc::default()).await
}
