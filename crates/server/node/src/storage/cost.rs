//! Measures what records cost in an object store: runs a broker under a prefix of its own, writes at a given rate, reads all of
//! it back, and counts the requests.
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
use tokio::{task::JoinSet, time::sleep};

use crate::{
    Config, Klamm, StartError, StoreError,
    stores::{self, Place},
};

/// More is not written: the requests for each GiB are known by then.
pub const BYTES_MAX: u64 = 512 << 20;
const TOPIC: &str = "cost";
const PARTITIONS: i32 = 8;
/// One producer waits for each answer: more of them make a higher rate.
const PRODUCER_BYTES_PER_S: u64 = 1_000_000;
const PRODUCERS_MAX: u64 = 100;
/// Producers send what gathered in this time.
const LINGER: Duration = Duration::from_millis(20);
/// When the store was asked for nothing for so long, the last segment is written.
const QUIET: Duration = Duration::from_secs(3);

/// The requests of each kind, in the order of [`Request::ALL`].
pub type Counts = [Count; Request::ALL.len()];

/// What is to be measured.
#[derive(Debug, Clone)]
pub struct Load {
    /// The store; None for one that is simulated in memory.
    pub store: Option<String>,
    /// How much is written in a second.
    pub bytes_per_s: u64,
    /// For how long; less if [`BYTES_MAX`] are written before.
    pub time: Duration,
    /// The size of a record's value.
    pub record_bytes: usize,
}

/// How far a measurement is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Everything is kept here for the time of the measurement.
    Begun(String),
    /// So many bytes are written.
    Writing(u64),
    /// The last records wait for their segment, for so long at most.
    Sealing(Duration),
    /// So many bytes are read.
    Reading(u64),
    /// What was written is removed.
    Removing,
}

/// Bytes of records, and the requests that they took.
#[derive(Debug, Clone, Copy, Default)]
pub struct Part {
    /// The bytes of the records' values.
    pub bytes: u64,
    /// How long it took.
    pub time: Duration,
    /// The requests.
    pub counts: Counts,
}

/// What was measured.
#[derive(Debug, Clone, Copy, Default)]
pub struct Costs {
    /// Writing, and making segments of what was written.
    pub written: Part,
    /// Reading all of it once from the store.
    pub read: Part,
}

/// Why nothing was measured.
#[derive(Debug, thiserror::Error)]
pub enum CostError {
    /// The store can't be had.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The broker did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The broker did not do what it was asked.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// Records were not written.
    #[error("{0} records were not written; the log says why")]
    Lost(u64),
    /// `stop` was over before the measurement.
    #[error("stopped before the end; nothing is left in the store")]
    Stopped,
}

/// Measures. When `stop` is over, it ends early, and cleans up all the same.
///
/// # Errors
/// If the store can't be used, or the broker over it fails.
pub async fn measure(
    load: &Load,
    env: &Env,
    tell: impl Fn(Step),
    stop: impl Future<Output = ()>,
) -> Result<Costs, CostError> {
    let place = Stores::open(load.store.as_deref(), env).await?;
    tell(Step::Begun(place.shown.clone()));
    let mut running = None;
    let measured = tokio::select! { biased;
        () = stop => Err(CostError::Stopped),
        measured = place.measure(load, env, &tell, &mut running) => measured,
    };
    tell(Step::Removing);
    if let Some(klamm) = running {
        klamm.stop().await;
    }
    place.remove().await?;
    measured
}

/// The stores of the broker: the metadata has one of its own, whose requests don't count.
struct Stores {
    /// Where everything is, for people.
    shown: String,
    /// The URL of all; None for what is simulated.
    url: Option<String>,
    config: Config,
    known: BTreeMap<String, Arc<dyn Backend>>,
    usage: Arc<Usage>,
}

/// A URL's folder, with the URL's options.
fn beneath(url: &str, folder: &str) -> String {
    let (place, options) = url.split_once('?').map_or((url, None), |(place, options)| (place, Some(options)));
    let options = options.map(|options| format!("?{options}")).unwrap_or_default();
    format!("{}/{folder}{options}", place.trim_end_matches('/'))
}

impl Stores {
    async fn open(store: Option<&str>, env: &Env) -> Result<Self, StoreError> {
        let url = store.map(|store| beneath(store, &format!("klamm-cost-{:016x}", env.entropy.u64())));
        let root = url.as_deref().unwrap_or("s3://simulated");
        let [meta, log] = ["meta", "log"].map(|folder| beneath(root, folder));
        let mut known = BTreeMap::new();
        for url in [&meta, &log] {
            let backend = match store {
                Some(_) => stores::open(url).await?,
                None => stores::simulated(),
            };
            known.insert(url.clone(), backend);
        }
        let usage = known[&log].usage().ok_or_else(|| {
            StoreError::Refused("only object stores bill requests: name s3://, gs:// or az://".to_owned())
        })?;
        let config = Config {
            listen: "127.0.0.1:0".to_owned(),
            store_meta: meta,
            store_index: log.clone(),
            store_log: log,
            ..Config::default()
        };
        let shown = match &url {
            Some(url) => Place::parse(url)?.to_string(),
            None => "a store in memory with the latency of S3".to_owned(),
        };
        Ok(Self { shown, url, config, known, usage })
    }

    async fn remove(&self) -> Result<(), StoreError> {
        match &self.url {
            Some(url) => stores::remove(url).await.map_err(|why| {
                StoreError::Refused(format!("{} was not removed; remove it manually: {why}", self.shown))
            }),
            None => Ok(()),
        }
    }

    fn counts(&self) -> Counts {
        Request::ALL.map(|request| self.usage.count(request))
    }

    /// What was asked of the store since `before`.
    fn since(&self, before: &Counts) -> Counts {
        let now = self.counts();
        std::array::from_fn(|at| Count {
            requests: now[at].requests - before[at].requests,
            bytes: now[at].bytes - before[at].bytes,
        })
    }

    async fn start(&self, env: &Env, running: &mut Option<Klamm>) -> Result<Client, StartError> {
        let known = |url: &str| Ok(Arc::clone(&self.known[url]));
        let klamm = Klamm::start_on_stores(self.config.clone(), env.clone(), &known).await?;
        let bootstrap = vec![running.insert(klamm).address().to_string()];
        Ok(Client::new(env.clone(), Options { bootstrap, ..Options::default() }))
    }

    async fn measure(
        &self,
        load: &Load,
        env: &Env,
        tell: &impl Fn(Step),
        running: &mut Option<Klamm>,
    ) -> Result<Costs, CostError> {
        let client = self.start(env, running).await?;
        let (name, partitions) = (TOPIC.to_owned(), Some(PARTITIONS));
        client.create_topic(&NewTopic { name, partitions, replicas: None, configs: Vec::new() }).await?;
        let (began, before) = (env.clock.monotonic(), self.counts());
        let bytes = write(&client, load, env, tell).await?;
        let time = env.clock.monotonic() - began;
        self.sealed(tell).await;
        let written = Part { bytes, time, counts: self.since(&before) };

        // A broker that has just started has nothing in memory.
        if let Some(klamm) = running.take() {
            klamm.stop().await;
        }
        let client = self.start(env, running).await?;
        let (began, before) = (env.clock.monotonic(), self.counts());
        let bytes = read(client, tell).await?;
        let read = Part { bytes, time: env.clock.monotonic() - began, counts: self.since(&before) };
        Ok(Costs { written, read })
    }

    /// Waits until the newest records are in a segment: that is a part of what they cost.
    async fn sealed(&self, tell: &impl Fn(Step)) {
        let age_max = self.known[&self.config.store_log].pace().file_age_max.unwrap_or_default();
        tell(Step::Sealing(age_max));
        sleep(age_max).await;
        let mut before = self.counts();
        loop {
            sleep(QUIET).await;
            let now = self.counts();
            if now == before {
                return;
            }
            before = now;
        }
    }
}

/// Writes records at the rate that is asked for, if the broker takes them so fast.
async fn write(client: &Client, load: &Load, env: &Env, tell: &impl Fn(Step)) -> Result<u64, CostError> {
    let producers = (load.bytes_per_s / PRODUCER_BYTES_PER_S).clamp(1, PRODUCERS_MAX);
    let written = Arc::<AtomicU64>::default();
    let mut all = JoinSet::new();
    for _ in 0..producers {
        let options = Options { bootstrap: vec![client.bootstrap()], ..Options::default() };
        let (client, env, written) = (Client::new(env.clone(), options), env.clone(), Arc::clone(&written));
        let load = Load { bytes_per_s: load.bytes_per_s / producers, ..load.clone() };
        all.spawn(async move { produce(client, &load, BYTES_MAX / producers, &env, &written).await });
    }
    let mut lost = 0;
    loop {
        tokio::select! { biased;
            done = all.join_next() => match done {
                Some(done) => lost += done.expect("nobody ends it")?,
                None => break,
            },
            () = sleep(LINGER) => tell(Step::Writing(written.load(Relaxed))),
        }
    }
    if lost > 0 { Err(CostError::Lost(lost)) } else { Ok(written.load(Relaxed)) }
}

/// One producer's part. Gives how many records were not written.
async fn produce(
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
    let (began, mut bytes) = (env.clock.monotonic(), 0);
    loop {
        let passed = env.clock.monotonic() - began;
        let due = (load.bytes_per_s as f64 * passed.min(load.time).as_secs_f64()) as u64;
        while bytes < due.min(bytes_max) {
            producer.send(TOPIC, None, &record, Origin::default()).await?;
            bytes += load.record_bytes as u64;
            written.fetch_add(load.record_bytes as u64, Relaxed);
        }
        if passed >= load.time || bytes >= bytes_max {
            return Ok(producer.finish().await?.failed);
        }
        sleep(LINGER).await;
    }
}

/// Reads all partitions to their ends.
async fn read(client: Client, tell: &impl Fn(Step)) -> Result<u64, CostError> {
    let mut rest = client.partitions(TOPIC, None).await?;
    let positions = rest.iter().map(|partition| (partition.clone(), 0)).collect();
    let (mut fetcher, mut bytes) = (Fetcher::new(client, Isolation::default(), positions), 0);
    while !rest.is_empty() {
        for fetched in fetcher.poll().await? {
            let values = fetched.records.iter().filter_map(|record| record.value.as_ref());
            bytes += values.map(|value| value.len() as u64).sum::<u64>();
            if fetched.at_end() {
                rest.retain(|partition| *partition != fetched.of);
            }
        }
        tell(Step::Reading(bytes));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_of_urls() {
        for (url, expected) in [
            ("s3://b", "s3://b/x"),
            ("s3://b/p/", "s3://b/p/x"),
            ("s3://b/p?region=r&endpoint=http://h/", "s3://b/p/x?region=r&endpoint=http://h/"),
        ] {
            assert_eq!(beneath(url, "x"), expected);
        }
    }
}
