//! Broker CPU for compressed batches: Klamm with and without validation, and Apache Kafka, which always validates.
//!
//! A GB is 10^9 bytes of record values before compression. Each cell is the median of its rounds, after a warm-up round.

use std::{
    fs,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    io,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use bytes::Bytes;
use klamm_bench::{batch, client::Client, raw::Plan};
use klamm_env::{Clock as _, OsClock};
use klamm_records::{BatchBuilder, Codec, Compression};

use super::{
    build, ending, machine,
    server::{Launch, Server, Subject},
};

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
    /// The core of the servers.
    #[arg(long, default_value_t = 0)]
    server_core: usize,
}

pub(crate) fn run(args: &Args) -> io::Result<ExitCode> {
    let folder = std::env::temp_dir().join(format!("klamm-compare-{}", std::process::id()));
    ending::on_signal(&folder)?;
    let launch = Launch {
        core: args.server_core,
        klamm: build::klamm(args.klamm.clone())?,
        floor: PathBuf::new(),
        kafka: Path::new(build::ROOT).join("testing/conformance/oracle/kafka"),
        slow_sync: None,
        folder,
    };
    let printed = print_table(args, &launch);
    printed.and(fs::remove_dir_all(&launch.folder)).map(|()| ExitCode::SUCCESS)
}

fn print_table(args: &Args, launch: &Launch) -> io::Result<()> {
    let (klamm, kafka) = (launch.klamm()?, launch.kafka()?);
    machine::warm_page_cache(&launch.folder, 1 << 30)?;
    let subjects: [(&Server, &[(&str, &str)]); 3] = [
        (&klamm, &[]),
        (&klamm, &[("klamm.validate.compressed", "false")]),
        (&kafka, Subject::Kafka.topic_configs()),
    ];
    let records = batch::records_in(args.batch_bytes, RECORD_BYTES);
    // The JVM compiles the produce path, which takes longer than a round.
    measure(subjects[2], "warm-up", &json_batch(Codec::Lz4, records), records, 15.0 * args.seconds)?;
    println!("CPU s/GB; batches of {records} JSON records of {RECORD_BYTES} B, acks=all\n");
    println!("| codec | ratio | Klamm | Klamm, not validated | Kafka |\n|---|---|---|---|---|");
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let batch = json_batch(codec, records);
        let mut costs: [Vec<f64>; 3] = Default::default();
        for round in 0..=ROUNDS {
            for (index, subject) in subjects.into_iter().enumerate() {
                let cost =
                    measure(subject, &format!("{codec}-{round}-{index}"), &batch, records, args.seconds)?;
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
    Ok(())
}

/// CPU seconds per GB of one run.
fn measure(
    (server, configs): (&Server, &[(&str, &str)]),
    topic: &str,
    batch: &Bytes,
    records: usize,
    seconds: f64,
) -> io::Result<f64> {
    server.create_topic(topic, PARTITIONS, configs, Duration::from_secs(60))?;
    let plan = Plan {
        address: server.address.clone(),
        pid: server.pid.to_string(),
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
    Client::connect(&server.address)?.delete_topic(topic)?;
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
