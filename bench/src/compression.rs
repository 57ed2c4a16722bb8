//! Broker CPU for compressed batches, with and without validation.
//!
//! A GB is 10^9 bytes of record values before compression. Each cell is the median of its rounds, after a warm-up round.

use std::{
    fs::{self, File},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

use bytes::Bytes;
use klamm_bench::{batch, client::Client, raw::Plan};
use klamm_env::{Clock as _, OsClock};
use klamm_records::{BatchBuilder, Codec, Compression};
use klamm_testing::TempDir;

use crate::broker::{self, Broker};

const RECORD_BYTES: usize = 1024;
const PARTITIONS: i32 = 8;
const ROUNDS: usize = 3;

/// The options of the measurement.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The size of a batch before compression.
    #[arg(long, default_value_t = 64 << 10)]
    batch_bytes: usize,
    /// How long each of the runs takes.
    #[arg(long, default_value_t = 1.5)]
    seconds: f64,
    /// A klamm binary [default: a build of this checkout].
    #[arg(long, value_name = "FILE")]
    klamm: Option<PathBuf>,
    /// The core of the broker.
    #[arg(long, default_value_t = 0)]
    server_core: usize,
}

pub(crate) fn run(args: &Args) -> io::Result<ExitCode> {
    let (klamm, folder) = (broker::binary(args.klamm.as_deref())?, TempDir::new());
    let broker = Broker::start_pinned(&klamm, args.server_core, &folder.path().join("data"))?;
    warm_page_cache(folder.path())?;
    let variants: [&[(&str, &str)]; 2] = [&[], &[("klamm.validate.compressed", "false")]];
    let records = batch::records_in(args.batch_bytes, RECORD_BYTES);
    println!("CPU s/GB; batches of {records} JSON records of {RECORD_BYTES} B, acks=all\n");
    println!("| codec | ratio | Klamm | Klamm, not validated |\n|---|---|---|---|");
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let batch = json_batch(codec, records);
        let mut costs: [Vec<f64>; 2] = Default::default();
        for round in 0..=ROUNDS {
            for (index, configs) in variants.into_iter().enumerate() {
                let topic = format!("{codec}-{round}-{index}");
                let cost = measure(&broker, &topic, configs, &batch, records, args.seconds)?;
                costs[index].extend((round > 0).then_some(cost));
            }
        }
        let cells = costs.map(|mut costs| {
            costs.sort_by(f64::total_cmp);
            format!("{:.2} ({:.2}-{:.2})", costs[ROUNDS / 2], costs[0], costs[ROUNDS - 1])
        });
        let ratio = (records * RECORD_BYTES) as f64 / batch.len() as f64;
        println!("| {codec} | {ratio:.1} | {} |", cells.join(" | "));
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes and removes 1 GiB, so that a virtual machine already has the memory that the page cache will use.
fn warm_page_cache(folder: &Path) -> io::Result<()> {
    let (path, mebibyte) = (folder.join("warm.tmp"), vec![7; 1 << 20]);
    let mut file = File::create(&path)?;
    (0..1024).try_for_each(|_| file.write_all(&mebibyte))?;
    fs::remove_file(&path)
}

/// CPU seconds per GB of one run.
fn measure(
    broker: &Broker,
    topic: &str,
    configs: &[(&str, &str)],
    batch: &Bytes,
    records: usize,
    seconds: f64,
) -> io::Result<f64> {
    Client::connect(&broker.address)?.create_topic(topic, PARTITIONS, configs)?;
    let plan = Plan {
        address: broker.address.clone(),
        pid: broker.pid(),
        topic: topic.to_owned(),
        partitions: PARTITIONS,
        connections: 4,
        record_bytes: RECORD_BYTES,
        batch_bytes: batch.len(),
        batches: PARTITIONS as usize,
        acks: -1,
        depth: 5,
        seconds,
        fetch_bytes: 0,
        rate: None,
    };
    let outcome = plan.produce_batch(batch, records as u64)?;
    Client::connect(&broker.address)?.delete_topic(topic)?;
    Ok(outcome.server_cpu_s / (outcome.bytes as f64 / 1e9))
}

/// Records with repeated field names and random numbers, so that codecs have both matches and literals.
fn json_batch(codec: Codec, records: usize) -> Bytes {
    let (time_ms, mut builder) = (OsClock::new().wall_ms(), BatchBuilder::new(Compression::of(codec)));
    let mut text = (0..u64::MAX).flat_map(|number| {
        let random = BuildHasherDefault::<DefaultHasher>::default().hash_one(number);
        let (user, cents) = (random >> 32, random % 100_000);
        format!(r#"{{"order":{number},"user":"{user:08x}","cents":{cents},"state":"paid"}},"#).into_bytes()
    });
    for _ in 0..records {
        let value: Vec<u8> = text.by_ref().take(RECORD_BYTES).collect();
        builder.push(time_ms, None, Some(&value), &[]);
    }
    builder.build().expect("every codec is built in")
}
