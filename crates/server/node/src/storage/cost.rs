//! Measures what records cost in an object store: runs a broker under a temporary prefix, writes at a given rate, reads everything back,
//! and counts the requests.
//!
//! Invariant: whatever happens, the prefix is removed at the end, unless the process is killed.

use std::{
    collections::BTreeMap,
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use klamm_client::{
    Client, Fetcher, Isolation, NewTopic, Options, Origin, Producer, ProducerOptions, Record,
};
use klamm_env::Env;
use klamm_store::{Backend, Count, Request, Usage};
use klamm_store_bundles::JOURNAL_STORE_PACE;
use tokio::{task::JoinSet, time::sleep};

use crate::{
    Config, Klamm, StartError, StoreError,
    stores::{self, StoreLocation},
};

/// The maximum number of bytes to write. That is enough to determine the requests per GiB.
pub const BYTES_MAX: u64 = 512 << 20;
const TOPIC: &str = "cost";
const PARTITIONS: i32 = 8;
const JOURNAL_URL: &str = "postgres://simulated";
/// The write rate of one producer. Each producer waits for its responses, so a higher rate needs more producers.
const PRODUCER_BYTES_PER_S: u64 = 1_000_000;
const PRODUCERS_MAX: u64 = 100;
/// How long producers collect records before they send a batch.
const LINGER: Duration = Duration::from_millis(20);
/// The last segment counts as written once the store has received no request for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(3);

/// The request counts for each kind of request, in the order of [`Request::ALL`].
pub type Counts = [Count; Request::ALL.len()];

/// The workload to measure.
#[derive(Debug, Clone)]
pub struct Load {
    /// The store's URL, or `None` for a simulated store in memory.
    pub store: Option<String>,
    /// The write rate, in bytes per second.
    pub bytes_per_s: u64,
    /// How long to write. Writing stops earlier once [`BYTES_MAX`] bytes are written.
    pub time: Duration,
    /// The size of a record's value.
    pub record_bytes: usize,
}

/// The progress of a measurement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The measurement has started, and stores its data at this location.
    Begun(String),
    /// Writing, with the number of bytes written so far.
    Writing(u64),
    /// Waiting, for at most this long, until the last records are sealed into a segment.
    Sealing(Duration),
    /// Reading, with the number of bytes read so far.
    Reading(u64),
    /// Removing the data that was written.
    Removing,
}

/// The result of one phase: the bytes of records, and the store requests that they caused.
#[derive(Debug, Clone, Copy, Default)]
pub struct Part {
    /// The bytes of the records' values.
    pub bytes: u64,
    /// The duration of the phase.
    pub time: Duration,
    /// The requests to the store during the phase.
    pub counts: Counts,
}

/// The results of a measurement.
#[derive(Debug, Clone, Copy, Default)]
pub struct Costs {
    /// The write phase, including sealing the records into segments.
    pub written: Part,
    /// The read phase, which reads all records once from the store.
    pub read: Part,
}

/// The reason why a measurement failed.
#[derive(Debug, thiserror::Error)]
pub enum CostError {
    /// The store can't be opened or used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The broker did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A request to the broker failed.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// This many records could not be written.
    #[error("{0} records were not written; the log says why")]
    Lost(u64),
    /// The `stop` future completed before the measurement did.
    #[error("stopped before the end; nothing is left in the store")]
    Stopped,
}

/// Runs a measurement, and reports each step to `on_progress`. If `stop` completes first, it stops early and still cleans up.
/// With `has_journal`, a store in memory stands in for `store.journal`, whose requests are free.
///
/// # Errors
/// If the store can't be used, or the broker on top of it fails.
pub async fn measure(
    load: &Load,
    has_journal: bool,
    env: &Env,
    on_progress: impl Fn(Step),
    stop: impl Future<Output = ()>,
) -> Result<Costs, CostError> {
    let mut stores = MeasuredStores::open(load.store.as_deref(), env).await?;
    if has_journal {
        stores.backends.insert(JOURNAL_URL.to_owned(), stores::in_memory());
        JOURNAL_URL.clone_into(&mut stores.config.store_journal);
        stores.config.klamm_erase_interval_ms = Config::default().klamm_erase_interval_ms;
    }
    on_progress(Step::Begun(stores.description.clone()));
    let mut running = None;
    let measured = tokio::select! { biased;
        () = stop => Err(CostError::Stopped),
        measured = stores.measure(load, env, &on_progress, &mut running) => measured,
    };
    on_progress(Step::Removing);
    if let Some(klamm) = running {
        klamm.stop().await;
    }
    stores.remove().await?;
    measured
}

/// The stores of the measured broker. The metadata has a separate store, whose requests are not counted.
struct MeasuredStores {
    /// A human-readable description of the store's location.
    description: String,
    /// The URL of the temporary prefix, or `None` for a simulated store.
    url: Option<String>,
    config: Config,
    backends: BTreeMap<String, Arc<dyn Backend>>,
    usage: Arc<Usage>,
}

/// Appends `folder` to the path of a URL, and keeps the URL's options.
fn join_url(url: &str, folder: &str) -> String {
    let (base_url, options) =
        url.split_once('?').map_or((url, None), |(base_url, options)| (base_url, Some(options)));
    let options = options.map(|options| format!("?{options}")).unwrap_or_default();
    format!("{}/{folder}{options}", base_url.trim_end_matches('/'))
}

impl MeasuredStores {
    async fn open(store: Option<&str>, env: &Env) -> Result<Self, StoreError> {
        let url = store.map(|store| join_url(store, &format!("klamm-cost-{:016x}", env.entropy.u64())));
        let root = url.as_deref().unwrap_or("s3://simulated");
        let [meta, log] = ["meta", "log"].map(|folder| join_url(root, folder));
        let mut backends = BTreeMap::new();
        for url in [&meta, &log] {
            let backend = match store {
                Some(_) => stores::open(url).await?,
                None => stores::simulated(),
            };
            backends.insert(url.clone(), backend);
        }
        let usage = backends[&log].usage().ok_or_else(|| {
            StoreError::Refused("only object stores bill requests: name s3://, gs:// or az://".to_owned())
        })?;
        let config = Config {
            listen: "127.0.0.1:0".to_owned(),
            store_meta: meta,
            store_index: log.clone(),
            // A bundle log lives no longer than this, so `wait_until_sealed` covers its checkpoints.
            klamm_erase_interval_ms: backends[&log].pace().file_age_max.unwrap_or_default().as_millis()
                as u64,
            store_log: log,
            ..Config::default()
        };
        let description = match &url {
            Some(url) => StoreLocation::parse(url)?.to_string(),
            None => "a store in memory with the latency of S3".to_owned(),
        };
        Ok(Self { description, url, config, backends, usage })
    }

    async fn remove(&self) -> Result<(), StoreError> {
        match &self.url {
            Some(url) => stores::remove(url).await.map_err(|error| {
                StoreError::Refused(format!(
                    "{} was not removed; remove it manually: {error}",
                    self.description
                ))
            }),
            None => Ok(()),
        }
    }

    fn counts(&self) -> Counts {
        Request::ALL.map(|request| self.usage.count(request))
    }

    /// Returns the requests that the store received since the snapshot `before`.
    fn counts_since(&self, before: &Counts) -> Counts {
        let now = self.counts();
        std::array::from_fn(|at| Count {
            requests: now[at].requests - before[at].requests,
            bytes: now[at].bytes - before[at].bytes,
        })
    }

    async fn start(&self, env: &Env, running: &mut Option<Klamm>) -> Result<Client, StartError> {
        let backends = |url: &str| Ok(Arc::clone(&self.backends[url]));
        let klamm = Klamm::start_on_stores(self.config.clone(), env.clone(), &backends).await?;
        let bootstrap = vec![running.insert(klamm).address().to_string()];
        Ok(Client::new(env.clone(), Options { bootstrap, ..Options::default() }))
    }

    async fn measure(
        &self,
        load: &Load,
        env: &Env,
        on_progress: &impl Fn(Step),
        running: &mut Option<Klamm>,
    ) -> Result<Costs, CostError> {
        let client = self.start(env, running).await?;
        let (name, partitions) = (TOPIC.to_owned(), Some(PARTITIONS));
        client.create_topic(&NewTopic { name, partitions, replicas: None, configs: Vec::new() }).await?;
        let (started_at, before) = (env.clock.monotonic(), self.counts());
        let bytes = run_producers(&client, load, env, on_progress).await?;
        let time = env.clock.monotonic() - started_at;
        self.wait_until_sealed(time, on_progress).await;
        let written = Part { bytes, time, counts: self.counts_since(&before) };

        // Restart the broker, so that reads come from the store and not from memory.
        if let Some(klamm) = running.take() {
            klamm.stop().await;
        }
        let client = self.start(env, running).await?;
        let (started_at, before) = (env.clock.monotonic(), self.counts());
        let bytes = read(client, on_progress).await?;
        let read =
            Part { bytes, time: env.clock.monotonic() - started_at, counts: self.counts_since(&before) };
        Ok(Costs { written, read })
    }

    /// Waits until the newest records are sealed into a segment, which is part of their cost. The writes have lasted for `time`.
    async fn wait_until_sealed(&self, time: Duration, on_progress: &impl Fn(Step)) {
        let age_max = match JOURNAL_STORE_PACE.file_age_max.filter(|_| !self.config.store_journal.is_empty())
        {
            // Each period of that length has one checkpoint, so the measurement ends with a period.
            Some(period) => {
                Duration::from_secs(time.as_secs().next_multiple_of(period.as_secs()) - time.as_secs())
            }
            None => self.backends[&self.config.store_log].pace().file_age_max.unwrap_or_default(),
        };
        on_progress(Step::Sealing(age_max));
        sleep(age_max).await;
        let mut before = self.counts();
        loop {
            sleep(QUIET_PERIOD).await;
            let now = self.counts();
            if now == before {
                return;
            }
            before = now;
        }
    }
}

/// Writes records at the requested rate, or as fast as the broker accepts them. Returns the number of bytes written.
async fn run_producers(
    client: &Client,
    load: &Load,
    env: &Env,
    on_progress: &impl Fn(Step),
) -> Result<u64, CostError> {
    let producers = (load.bytes_per_s / PRODUCER_BYTES_PER_S).clamp(1, PRODUCERS_MAX);
    let written = Arc::<AtomicU64>::default();
    let mut all = JoinSet::new();
    for _ in 0..producers {
        let options = Options { bootstrap: vec![client.bootstrap()], ..Options::default() };
        let (client, env, written) = (Client::new(env.clone(), options), env.clone(), Arc::clone(&written));
        let load = Load { bytes_per_s: load.bytes_per_s / producers, ..load.clone() };
        all.spawn(async move { run_producer(client, &load, BYTES_MAX / producers, &env, &written).await });
    }
    let mut lost = 0;
    loop {
        tokio::select! { biased;
            done = all.join_next() => match done {
                Some(done) => lost += done.expect("producer tasks are never aborted")?,
                None => break,
            },
            () = sleep(LINGER) => on_progress(Step::Writing(written.load(Relaxed))),
        }
    }
    if lost > 0 { Err(CostError::Lost(lost)) } else { Ok(written.load(Relaxed)) }
}

/// Runs one producer. Returns the number of records that could not be written.
async fn run_producer(
    client: Client,
    load: &Load,
    bytes_max: u64,
    env: &Env,
    written: &AtomicU64,
) -> Result<u64, klamm_client::Error> {
    let value = Some(Bytes::from(vec![b'k'; load.record_bytes]));
    let record = Record { value, timestamp_ms: env.clock.wall_ms(), ..Record::default() };
    let options = ProducerOptions { linger: Some(LINGER), ..ProducerOptions::default() };
    let mut producer = Producer::start(client, options, |_| {}).await?;
    let (started_at, mut bytes) = (env.clock.monotonic(), 0);
    loop {
        let elapsed = env.clock.monotonic() - started_at;
        let due = (load.bytes_per_s as f64 * elapsed.min(load.time).as_secs_f64()) as u64;
        while bytes < due.min(bytes_max) {
            producer.send(TOPIC, None, &record, Origin::default()).await?;
            bytes += load.record_bytes as u64;
            written.fetch_add(load.record_bytes as u64, Relaxed);
        }
        if elapsed >= load.time || bytes >= bytes_max {
            return Ok(producer.finish().await?.failed);
        }
        sleep(LINGER).await;
    }
}

/// Reads all partitions to their ends, and returns the number of value bytes.
async fn read(client: Client, on_progress: &impl Fn(Step)) -> Result<u64, CostError> {
    let mut remaining = client.partitions(TOPIC, None).await?;
    let positions = remaining.iter().map(|partition| (partition.clone(), 0)).collect();
    let (mut fetcher, mut bytes) = (Fetcher::new(client, Isolation::default(), positions), 0);
    while !remaining.is_empty() {
        for fetched in fetcher.poll().await? {
            let values = fetched.records.iter().filter_map(|record| record.value.as_ref());
            bytes += values.map(|value| value.len() as u64).sum::<u64>();
            if fetched.at_end() {
                remaining.retain(|partition| *partition != fetched.of);
            }
        }
        on_progress(Step::Reading(bytes));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_url_keeps_options() {
        for (url, expected) in [
            ("s3://b", "s3://b/x"),
            ("s3://b/p/", "s3://b/p/x"),
            ("s3://b/p?region=r&endpoint=http://h/", "s3://b/p/x?region=r&endpoint=http://h/"),
        ] {
            assert_eq!(join_url(url, "x"), expected);
        }
    }
}
