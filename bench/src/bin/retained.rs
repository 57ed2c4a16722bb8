//! Measures the cost of retained records' metadata: memory, startup time and CPU.
//!
//! It fills a real shard with as many segments as the given terabytes would take, but with one tiny batch of each partition in
//! each. So the extents and checkpoints are those of the full size, and the records are not. A child process measures, because
//! filling leaves memory behind. A start also replays the active journal file; that is measured apart, with real records.
#![allow(clippy::disallowed_methods, reason = "a tool beside the broker: it measures time and reads /proc")]

use std::{
    collections::BTreeMap,
    error::Error,
    fs,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use async_trait::async_trait;
use bytes::Bytes;
use clap::{Parser, ValueEnum};
use klamm_bench::{batch, cpu::Cpu};
use klamm_env::{Env, OsDisk};
use klamm_model::{Epoch, FormatLevel, PartitionId, ShardId, TopicId};
use klamm_partition::{Command, Produce, Reply};
use klamm_records::ValidBatch;
use klamm_shard::{Ack, Keep, Partitions, Shard, ShardConfig, grown_file_bytes};
use klamm_store::{BlobInfo, Blobs, Pace, ShardStore, StorageError, Value};
use klamm_store_blobs::BlockCache;
use klamm_store_file::{FatalHandler, FileStore, Options};
use klamm_testing::TempDir;

type Outcome<T> = Result<T, Box<dyn Error>>;

const SHARD: ShardId = ShardId(1);
const TOPIC: TopicId = TopicId([7; 16]);
/// CPU is measured while so many more segments are written.
const MEASURED_SEGMENTS: u64 = 256;
/// A partition's share of a journal file: more than its batch takes, and so little that no segment is joined with others.
const FILE_BYTES_A_PARTITION: u64 = 1024;
/// The default of Java's `batch.size`.
const BATCH_BYTES: usize = 16 << 10;

#[derive(Clone, Copy, ValueEnum)]
enum Store {
    /// Journal files.
    Disk,
    /// An object store in a folder. It keeps indexes and checkpoints, and drops the batches, which nobody reads here.
    Object,
}

#[derive(Parser)]
#[command(
    about = "Measures the metadata of retained records. It needs about 400 bytes in TMPDIR for each extent (40 with --store object), and one full segment"
)]
struct Cli {
    /// The sizes to compare.
    #[arg(long, value_delimiter = ',', default_value = "0.001,0.1")]
    terabytes: Vec<f64>,
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(i32).range(100..=10_000))]
    partitions: i32,
    /// The configured size of a segment (`klamm.journal.file.bytes`). On a disk, segments grow from it as a broker's do.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=16_384))]
    segment_mib: u64,
    #[arg(long, value_enum, default_value = "disk")]
    store: Store,
    /// Measures the filled shard in this folder.
    #[arg(long, hide = true)]
    measure: Option<PathBuf>,
    /// The size that the next segments of that shard stand for.
    #[arg(long, hide = true, default_value_t = 0)]
    next_segment_bytes: u64,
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
        let (folder, (segments, next_bytes)) = (TempDir::new(), cli.segments(*terabytes));
        let (extents, next_mib) = (segments * cli.partitions as u64, next_bytes >> 20);
        println!("{terabytes} TB: {segments} sealed files of up to {next_mib} MiB, {extents} extents");
        let running = Running::start(&cli, folder.path(), cli.scaled_file_bytes()).await?;
        running.create().await?;
        running.write(segments).await?;
        running.stop().await;
        let mut child = std::process::Command::new(std::env::current_exe()?);
        child.args(std::env::args_os().skip(1)).arg("--measure").arg(folder.path());
        if !child.arg("--next-segment-bytes").arg(next_bytes.to_string()).status()?.success() {
            return Err("the measuring process failed".into());
        }
        measure_replay(&cli, next_bytes).await?;
    }
    Ok(())
}

/// Measures the additional startup time if the active file is nearly full.
async fn measure_replay(cli: &Cli, file_bytes: u64) -> Outcome<()> {
    let (folder, full) = (TempDir::new(), batch::valid(batch::build(BATCH_BYTES, None)));
    let running = Running::start(cli, folder.path(), file_bytes).await?;
    running.create().await?;
    // The rest of the file is for the headers of entries and records.
    let batches: Vec<u64> = (0..file_bytes / 100 * 97 / BATCH_BYTES as u64).collect();
    for numbers in batches.chunks(256) {
        let commands = numbers.iter().map(|number| produce((number % cli.partitions as u64) as i32, &full));
        running.submit(commands.collect()).await?;
    }
    running.stop().await;
    let began = Instant::now();
    let running = Running::start(cli, folder.path(), file_bytes).await?;
    println!("  replaying a full journal file adds to the start: {:.2} s", began.elapsed().as_secs_f64());
    running.stop().await;
    Ok(())
}

fn produce(index: i32, batch: &ValidBatch) -> Command {
    Command::Produce(Produce {
        partition: PartitionId { topic: TOPIC, index },
        batch: batch.clone(),
        append_time: false,
        producer_expiration_ms: i64::MAX,
        foreign_producer: false,
        admits: klamm_partition::Admits::All,
        transaction: None,
    })
}

async fn measure(cli: &Cli, folder: &Path) -> Outcome<()> {
    let began = Instant::now();
    let running = Running::start(cli, folder, cli.scaled_file_bytes()).await?;
    let (seconds, resident, peak) =
        (began.elapsed().as_secs_f64(), memory_mb("VmRSS:")?, memory_mb("VmHWM:")?);
    println!("  start: {seconds:.2} s; resident {resident:.0} MB, at the peak {peak:.0} MB");
    running.shard.wait_until_durable().await?;
    println!("  segments after merging and combining: {}", running.view.segment_metrics().segments);

    let began = Instant::now();
    running.write(1).await?;
    println!("  the first checkpoint: {:.2} s", began.elapsed().as_secs_f64());

    let before = Cpu::own().all_s();
    running.write(MEASURED_SEGMENTS).await?;
    let cpu_s = (Cpu::own().all_s() - before) / ((MEASURED_SEGMENTS * cli.next_segment_bytes) as f64 / 1e9);
    println!("  sealing and checkpoints: {cpu_s:.3} CPU s for each GB that the segments stand for");
    println!(
        "  resident after that: {:.0} MB, at the peak {:.0} MB",
        memory_mb("VmRSS:")?,
        memory_mb("VmHWM:")?
    );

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
    /// How many segments a shard has once it has taken in so many terabytes, and the size of its next one in bytes.
    fn segments(&self, terabytes: f64) -> (u64, u64) {
        let file_bytes = self.segment_mib << 20;
        let next_bytes = |kept_bytes: u64| match self.store {
            Store::Disk => grown_file_bytes(file_bytes, kept_bytes),
            Store::Object => file_bytes,
        };
        let (mut segments, mut kept_bytes) = (0_u64, 0_u64);
        while kept_bytes < (terabytes * 1e12) as u64 {
            kept_bytes += next_bytes(kept_bytes);
            segments += 1;
        }
        (segments, next_bytes(kept_bytes))
    }

    /// The size of a journal file in the shard of tiny batches.
    fn scaled_file_bytes(&self) -> u64 {
        self.partitions as u64 * FILE_BYTES_A_PARTITION
    }
}

async fn open(store: Store, folder: &Path, file_bytes: u64) -> Outcome<(ShardStore, Option<Arc<FileStore>>)> {
    match store {
        Store::Disk => {
            let fatal: FatalHandler = Arc::new(|why: String| panic!("the disk failed: {why}"));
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
            let (log, index) = (Arc::new(Dropping), backend.blobs());
            Ok((klamm_store_blobs::open(SHARD, driver, log, index, cache, Pace::LOCAL), None))
        }
    }
}

/// A store of batches that keeps none.
struct Dropping;

#[async_trait]
impl Blobs for Dropping {
    async fn put(&self, _: &str, _: Value) -> Result<(), StorageError> {
        Ok(())
    }
    async fn get(&self, name: &str) -> Result<Option<Bytes>, StorageError> {
        self.get_range(name, 0..u64::MAX).await
    }
    async fn get_range(&self, name: &str, _: Range<u64>) -> Result<Option<Bytes>, StorageError> {
        panic!("{name} is read, and this benchmark keeps no batches")
    }
    async fn list(&self, _: &str) -> Result<Vec<BlobInfo>, StorageError> {
        Ok(Vec::new())
    }
    async fn delete(&self, _: &[String]) -> Result<(), StorageError> {
        Ok(())
    }
}

impl Running {
    async fn start(cli: &Cli, folder: &Path, file_bytes: u64) -> Outcome<Self> {
        let (store, files) = open(cli.store, folder, file_bytes).await?;
        let (view, publisher) = Partitions::new(Arc::clone(&store.segments), 0);
        let publisher = publisher.with_format_level(|| FormatLevel::NEWEST);
        let config = ShardConfig {
            shard: SHARD,
            broker: 1,
            file_bytes,
            epoch_above: Epoch(0),
            only_at: None,
            exits_when_replaced: false,
            recent_writes: klamm_shard::RecentWrites::default(),
            permit: klamm_shard::TakeoverPermit::default(),
            evidence: Default::default(),
            sweep_grace: Default::default(),
        };
        let shard = Shard::<klamm_partition::Partitions>::start(Env::os(), store, config, publisher);
        shard.ready().await?;
        Ok(Self { shard, view, files, partitions: cli.partitions })
    }

    async fn create(&self) -> Outcome<()> {
        let partitions = (0..self.partitions).map(|index| (index, 0, i64::MAX)).collect();
        self.shard.submit_one(Command::Create { topic: TOPIC, partitions, forgotten_below: 0 }).await?;
        Ok(())
    }

    /// Appends batches.
    async fn submit(&self, commands: Vec<Command>) -> Outcome<()> {
        let replies = self.shard.submit(commands, Ack::Durable).await?;
        match replies.iter().find(|reply| !matches!(reply, Reply::Produced(Ok(_)))) {
            Some(reply) => Err(format!("a batch was refused: {reply:?}").into()),
            None => Ok(()),
        }
    }

    /// Writes so many segments, each with its checkpoint. Batches differ in size, as real ones do.
    async fn write(&self, segments: u64) -> Outcome<()> {
        let batches: Vec<_> = (1..=7).map(|records| batch::valid(batch::of_records(records, 16))).collect();
        for segment in 0..segments as usize {
            let command =
                |index: i32| produce(index, &batches[(segment * 3 + index as usize) % batches.len()]);
            self.submit((0..self.partitions).map(command).collect()).await?;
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
            std::hint::black_box((
                self.view.retention_start_offset(&partition, &keep).await?,
                partition.dirty_stats(),
            ));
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
