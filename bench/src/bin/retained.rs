//! What the metadata of retained records costs: memory, the time of a start, and CPU.
//!
//! It fills a real shard with as many segments as the given terabytes would take, but with one tiny batch of each partition in
//! each. So the extents and checkpoints are those of the full size, and the records are not. A child process measures, because
//! filling leaves memory behind.
#![allow(clippy::disallowed_methods, reason = "a tool beside the broker: it measures time and reads /proc")]

use std::{
    collections::BTreeMap,
    error::Error,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use clap::{Parser, ValueEnum};
use klamm_bench::{batch, cpu::Cpu};
use klamm_env::{Env, OsDisk};
use klamm_model::{Epoch, PartitionId, ShardId, TopicId};
use klamm_partition::{Command, Produce, Reply};
use klamm_shard::{Ack, Keep, Partitions, Shard, ShardConfig};
use klamm_store::{Pace, ShardStore};
use klamm_store_blobs::BlockCache;
use klamm_store_file::{Fatal, FileStore, Options};
use klamm_testing::TempDir;

type Outcome<T> = Result<T, Box<dyn Error>>;

const SHARD: ShardId = ShardId(1);
const TOPIC: TopicId = TopicId([7; 16]);
/// CPU is measured while so many more segments are written.
const MEASURED_SEGMENTS: u64 = 64;
/// A partition's share of a journal file: more than its batch takes, and so little that no segment is joined with others.
const FILE_BYTES_A_PARTITION: u64 = 1024;

#[derive(Clone, Copy, ValueEnum)]
enum Store {
    /// Journal files.
    Disk,
    /// An object store in a folder.
    Object,
}

#[derive(Parser)]
#[command(
    about = "Measures the metadata of retained records. It needs about 400 bytes in TMPDIR for each extent"
)]
struct Cli {
    /// The sizes to compare.
    #[arg(long, value_delimiter = ',', default_value = "0.001,0.1")]
    terabytes: Vec<f64>,
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(i32).range(100..=10_000))]
    partitions: i32,
    /// The size that a segment stands for (`klamm.journal.file.bytes`).
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=16_384))]
    segment_mib: u64,
    #[arg(long, value_enum, default_value = "disk")]
    store: Store,
    /// Measures the filled shard in this folder.
    #[arg(long, hide = true)]
    measure: Option<PathBuf>,
}

/// A shard that serves.
struct Running {
    shard: Shard<klamm_partition::Partitions>,
    view: Arc<Partitions>,
    files: Option<Arc<FileStore>>,
    partitions: i32,
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> Outcome<()> {
    let cli = Cli::parse();
    if let Some(folder) = &cli.measure {
        return measure(&cli, folder).await;
    }
    for terabytes in &cli.terabytes {
        let (folder, segments) = (TempDir::new(), (terabytes * 1000.0 / cli.segment_gb()).ceil() as u64);
        println!("{terabytes} TB: {segments} segments, {} extents", segments * cli.partitions as u64);
        let running = Running::start(&cli, folder.path()).await?;
        let partitions = (0..cli.partitions).map(|index| (index, 0, i64::MAX)).collect();
        running.shard.ask(Command::Create { topic: TOPIC, partitions, forgotten_below: 0 }).await?;
        running.write(segments).await?;
        running.stop().await;
        let mut child = std::process::Command::new(std::env::current_exe()?);
        if !child.args(std::env::args_os().skip(1)).arg("--measure").arg(folder.path()).status()?.success() {
            return Err("the measuring process failed".into());
        }
    }
    Ok(())
}

async fn measure(cli: &Cli, folder: &Path) -> Outcome<()> {
    let began = Instant::now();
    let running = Running::start(cli, folder).await?;
    let (seconds, resident, peak) =
        (began.elapsed().as_secs_f64(), memory_mb("VmRSS:")?, memory_mb("VmHWM:")?);
    println!("  start: {seconds:.2} s; resident {resident:.0} MB, at the peak {peak:.0} MB");

    let began = Instant::now();
    running.write(1).await?;
    println!("  the first checkpoint: {:.2} s", began.elapsed().as_secs_f64());

    let before = Cpu::own().all_s();
    running.write(MEASURED_SEGMENTS).await?;
    let cpu_s = (Cpu::own().all_s() - before) / (MEASURED_SEGMENTS as f64 * cli.segment_gb());
    println!("  sealing and checkpoints: {cpu_s:.3} CPU s for each GB that the segments stand for");

    // The first pass reads the index at the start of each log.
    running.inspect().await?;
    let began = Instant::now();
    let bytes = running.inspect().await?;
    let pass_ms = began.elapsed().as_secs_f64() * 1000.0;
    println!("  a pass of retention and sizes: {pass_ms:.2} ms, over {bytes} real bytes");
    running.stop().await;
    Ok(())
}

/// A field of `/proc/self/status`.
fn memory_mb(field: &str) -> Outcome<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next());
    Ok(kib.ok_or("/proc/self/status lacks a field")?.parse::<f64>()? * 1024.0 / 1e6)
}

impl Cli {
    fn segment_gb(&self) -> f64 {
        (self.segment_mib << 20) as f64 / 1e9
    }
}

async fn open(store: Store, folder: &Path, file_bytes: u64) -> Outcome<(ShardStore, Option<Arc<FileStore>>)> {
    match store {
        Store::Disk => {
            let fatal: Fatal = Arc::new(|why: String| panic!("the disk failed: {why}"));
            let options = Options { file_bytes: file_bytes.max(1 << 20), ..Options::default() };
            let opened =
                Box::pin(FileStore::open(Arc::new(OsDisk::default()), folder, SHARD, options, fatal)).await?;
            Ok((opened.store, Some(opened.files)))
        }
        Store::Object => {
            let backend =
                klamm_store_object::open(&format!("file://{}", folder.display()), &BTreeMap::new())?;
            let (driver, cache) = (backend.driver(SHARD), BlockCache::new(8 << 20));
            // An object store's own pace would only make filling slower.
            Ok((
                klamm_store_blobs::open(SHARD, driver, backend.blobs(), backend.blobs(), cache, Pace::LOCAL),
                None,
            ))
        }
    }
}

impl Running {
    async fn start(cli: &Cli, folder: &Path) -> Outcome<Self> {
        let file_bytes = cli.partitions as u64 * FILE_BYTES_A_PARTITION;
        let (store, files) = open(cli.store, folder, file_bytes).await?;
        let (view, publisher) = Partitions::new(Arc::clone(&store.segments), 0);
        let config = ShardConfig {
            shard: SHARD,
            broker: 1,
            file_bytes,
            epoch_above: Epoch(0),
            only_at: None,
            ends_when_replaced: false,
        };
        let shard = Shard::<klamm_partition::Partitions>::start(Env::os(), store, config, publisher);
        shard.ready().await?;
        Ok(Self { shard, view, files, partitions: cli.partitions })
    }

    /// Writes so many segments, each with its checkpoint. Batches differ in size, as real ones do.
    async fn write(&self, segments: u64) -> Outcome<()> {
        for segment in 0..segments as usize {
            let batches: Vec<_> =
                (1..=7).map(|records| batch::valid(batch::of_records(records, 16))).collect();
            let produce = |index: i32| {
                Command::Produce(Produce {
                    partition: PartitionId { topic: TOPIC, index },
                    batch: batches[(segment * 3 + index as usize) % batches.len()].clone(),
                    append_time: false,
                    producer_expiration_ms: i64::MAX,
                    foreign_producer: false,
                    transaction: None,
                })
            };
            let replies =
                self.shard.submit((0..self.partitions).map(produce).collect(), Ack::Durable).await?;
            if let Some(reply) = replies.iter().find(|reply| !matches!(reply, Reply::Produced(Ok(_)))) {
                return Err(format!("a batch was refused: {reply:?}").into());
            }
            if !self.shard.checkpoint().await {
                return Err("no checkpoint was made in time; is TMPDIR full?".into());
            }
        }
        Ok(())
    }

    /// Asks of each partition what retention, compaction and metrics ask. Gives the partitions' bytes.
    async fn inspect(&self) -> Outcome<u64> {
        let (keep, mut bytes) = (Keep { since_ms: Some(0), bytes: Some(u64::MAX) }, 0);
        for index in 0..self.partitions {
            let partition =
                self.view.get(PartitionId { topic: TOPIC, index }).ok_or("a partition is missing")?;
            std::hint::black_box((self.view.kept_from(&partition, &keep).await?, partition.dirt()));
            bytes += partition.bytes();
        }
        Ok(bytes)
    }

    async fn stop(self) {
        self.shard.stop().await;
        if let Some(files) = self.files {
            files.close().await;
        }
    }
}
