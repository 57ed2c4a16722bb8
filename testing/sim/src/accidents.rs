//! A broker on an object store restarts during an accident: the store lies, a prefix is lost, or its flags are wrong. The broker may
//! refuse, wait or serve. With a journal store, that database is emptied, restored to an earlier time, mistyped or left out.
//! Once the accident is undone, it must have every acknowledged record and committed offset.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use klamm_client::{Client, Codec, Compression, Isolation, NewTopic, Record, TopicPartition};
use tokio::time::{sleep, timeout};

use crate::{
    Counts, Log, Outcome, Rng, Time,
    disk::SimDisk,
    guide,
    host::{Control, Host},
    library_client::client,
    objects::Lie,
    outcome::watched,
    run::network,
    stores::{JOURNAL, RemoteStore},
};

const BROKER: &str = "broker0";
const TOPIC: &str = "events";
const GROUP: &str = "readers";
const META: &str = "s3://sim/meta";
const LOG: &str = "s3://sim/klamm";
const EMPTY: &str = "s3://sim/typo";
const ROUNDS: usize = 4;
const ACCIDENT_DURATION: Duration = Duration::from_secs(8);
/// A broker marks the progress of its journals within this time.
const MARK_DELAY_MAX: Duration = Duration::from_secs(22);
const STEP_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Debug, Clone, Copy)]
enum Accident {
    Lie(Lie),
    LostPrefix(&'static str),
    /// The stores for metadata, records and indexes.
    Stray([&'static str; 3]),
    /// The value of `store.journal`.
    StrayJournal(&'static str),
    EmptiedJournal,
    /// The journal store loses the writes since the last accident.
    RestoredJournal,
}

impl Accident {
    /// The accidents with the most to lose. Each run begins with one of them, after a crash.
    const WORST: [Self; 4] = [
        Self::Lie(Lie::NotFound("/bundles/")),
        Self::Lie(Lie::ShortListing("/bundles/", 0)),
        Self::LostPrefix("klamm/shard/"),
        Self::Stray([LOG, LOG, LOG]),
    ];

    const OF_JOURNAL: [Self; 4] = [
        Self::RestoredJournal,
        Self::EmptiedJournal,
        Self::StrayJournal(""),
        Self::StrayJournal("postgres://sim/typo"),
    ];

    fn choose(seed: u64, rng: &mut Rng) -> Self {
        let part = *rng.pick(&[
            "/bundles/",
            "/bundles/",
            "/bundles/",
            "/entry/",
            "/head/",
            "/snapshots/",
            "/shard",
            "/",
        ]);
        match seed % 4 {
            0 => Self::Lie(Lie::NotFound(part)),
            1 => Self::Lie(Lie::ShortListing(part, *rng.pick(&[0, 0, 1, 3]))),
            2 => Self::LostPrefix(rng.pick::<&str>(&[
                "klamm/shard/1/",
                "klamm/shard/",
                "klamm/shard/1/head/",
                "klamm/blob/bundles/",
                "klamm/blob/shard-0001/snapshots/",
                "klamm/",
                "meta/shard/0/",
                "meta/shard/3/",
                "meta/blob/bundles/",
                "meta/",
            ])),
            _ => Self::Stray(*rng.pick(&[
                [LOG, LOG, LOG],
                [EMPTY, LOG, LOG],
                [META, EMPTY, LOG],
                [META, LOG, EMPTY],
                [LOG, META, META],
                [META, LOG, META],
            ])),
        }
    }
}

/// The records and offsets that the broker has acknowledged.
#[derive(Default)]
struct Acknowledged {
    records: Vec<(TopicPartition, i64, Bytes)>,
    committed: BTreeMap<TopicPartition, i64>,
}

type Shared = Rc<RefCell<Acknowledged>>;

async fn write(client: Client, acknowledged: Shared, count: u64) -> turmoil::Result {
    for partition in client.partitions(TOPIC, None).await?.into_iter().cycle().take(count as usize) {
        let value = Bytes::from(format!("{:0200}", acknowledged.borrow().records.len()));
        let offset =
            client.append(&partition, &[Record::new(value.clone())], Compression::of(Codec::None)).await?;
        acknowledged.borrow_mut().records.push((partition.clone(), offset, value));
        client.set_offsets(GROUP, &[(partition.clone(), offset)].into()).await?;
        acknowledged.borrow_mut().committed.insert(partition, offset);
    }
    Ok(())
}

async fn verify(client: Client, acknowledged: Shared) -> turmoil::Result {
    let mut stored = BTreeMap::new();
    for partition in client.partitions(TOPIC, None).await? {
        let (mut next, mut end) = (0, 1);
        while next < end {
            let fetched = client.read(&partition, next, Isolation::ReadUncommitted).await?;
            (next, end) = (fetched.next, fetched.end);
            stored.extend(
                fetched.records.into_iter().map(|record| ((partition.clone(), record.offset), record.value)),
            );
        }
    }
    let committed = client.committed(GROUP, None).await?;
    let acknowledged = acknowledged.borrow();
    for (partition, offset, value) in &acknowledged.records {
        if stored.get(&(partition.clone(), *offset)) != Some(&Some(value.clone())) {
            return Err(format!("the acknowledged record at offset {offset} of {partition} is lost").into());
        }
    }
    match acknowledged.committed.iter().find(|(partition, offset)| committed.get(partition) < Some(offset)) {
        Some((partition, offset)) => {
            Err(format!("the committed offset {offset} of {partition} is lost").into())
        }
        None => Ok(()),
    }
}

struct World<'a> {
    sim: turmoil::Sim<'a>,
    seed: u64,
    time: Time,
    log: Log,
    store: RemoteStore,
    host: Rc<RefCell<Host>>,
    /// The error with which the broker's current run has ended.
    refusal: Rc<RefCell<Option<String>>>,
    /// The contents of the journal store after the last accident.
    journal_backup: BTreeMap<String, Bytes>,
}

impl World<'_> {
    fn new(seed: u64, has_journal: bool, time: &Time, log: &Log) -> Self {
        let mut sim = network(seed, &mut Rng::new(seed, "network"), Duration::from_secs(3600));
        let store = RemoteStore::shared(seed, log.clone());
        let store = if has_journal { store.with_database(seed, log.clone()) } else { store };
        store.heal();
        let disk = SimDisk::new(BROKER, Rng::new(seed, BROKER), log.clone()).of(BROKER);
        let mut host = Host::new(seed, 0, time.clone(), log.clone(), disk, Control::default())
            .with_remote(Some(store.clone()));
        let config = &mut host.config;
        (config.store_meta, config.advertised_address) = (META.to_owned(), Some(guide::address(0)));
        (config.peer_listen, config.peer_host) = ("0.0.0.0:9093".to_owned(), BROKER.to_owned());
        (config.klamm_shards_min, config.klamm_put_interval_ms, config.klamm_sweep_grace_ms) =
            (Some(1), Some(20), 0);
        config.store_journal = if has_journal { JOURNAL.to_owned() } else { String::new() };
        config.klamm_sweep_max_percent = klamm_node::Config::default().klamm_sweep_max_percent;
        let (host, refusal) = (Rc::new(RefCell::new(host)), Rc::<RefCell<_>>::default());
        let (machine, ended) = (Rc::clone(&host), Rc::clone(&refusal));
        sim.host(BROKER, move || {
            let (run, ended) = (machine.borrow().live(), Rc::clone(&ended));
            async move {
                let error = run.await.err();
                ended.replace(error.map(|error| error.to_string()));
                Ok(())
            }
        });
        Self {
            sim,
            seed,
            time: time.clone(),
            log: log.clone(),
            store,
            host,
            refusal,
            journal_backup: BTreeMap::new(),
        }
    }

    /// Runs a client until it is done, `limit` has passed, or the broker ends with an error.
    fn drive<F: Future<Output = turmoil::Result> + 'static>(
        &mut self,
        limit: Duration,
        work: impl FnOnce(Client) -> F,
    ) -> turmoil::Result {
        let (name, result) = (format!("client{}", self.log.millis()), Rc::new(Cell::new(None)));
        let (work, sender) =
            (Cell::new(Some(work(client(self.seed, 1, &self.time, &self.log)))), Rc::clone(&result));
        self.sim.host(name.as_str(), move || {
            let (work, sender) = (work.take().expect("a client runs once"), Rc::clone(&sender));
            async move {
                sender.set(Some(timeout(limit, work).await.unwrap_or_else(|elapsed| Err(elapsed.into()))));
                Ok(())
            }
        });
        loop {
            self.sim.step()?;
            self.time.set(self.sim.elapsed());
            self.store.step(self.log.millis());
            if let Some(result) = self.refusal.take().map(|refusal| Err(refusal.into())).or(result.take()) {
                self.sim.crash(name);
                return result;
            }
        }
    }

    /// Ends the broker, and waits until its requests to the store have landed.
    fn stop(&mut self, is_graceful: bool) -> turmoil::Result {
        if is_graceful {
            self.host.borrow().control.stop()
        } else {
            self.sim.crash(BROKER)
        }
        self.drive(STEP_TIMEOUT, async |_| {
            sleep(Duration::from_secs(1)).await;
            Ok(())
        })
    }

    fn start(&mut self, stores: [&str; 3]) {
        {
            let config = &mut self.host.borrow_mut().config;
            [config.store_meta, config.store_log, config.store_index] = stores.map(str::to_owned);
        }
        self.sim.bounce(BROKER);
    }

    /// A broker must refuse to serve without the journal store's writes, and delete nothing.
    fn suffer_journal_accident(
        &mut self,
        accident: Accident,
        acknowledged: &Shared,
        is_graceful: bool,
    ) -> turmoil::Result {
        if !is_graceful {
            self.drive(STEP_TIMEOUT, async |_| {
                sleep(MARK_DELAY_MAX).await;
                Ok(())
            })?;
        }
        self.stop(is_graceful)?;
        self.log.note("accident", format_args!("{accident:?}"));
        let (objects, database) =
            (self.store.objects.clone(), self.store.database.clone().ok_or("no database")?);
        let (bucket_before, database_before) =
            (objects.edit(|all| all.clone()), database.edit(|all| all.clone()));
        match accident {
            Accident::StrayJournal(url) => url.clone_into(&mut self.host.borrow_mut().config.store_journal),
            Accident::RestoredJournal => database.edit(|all| all.clone_from(&self.journal_backup)),
            _ => database.edit(BTreeMap::clear),
        }
        self.start([META, LOG, LOG]);
        let outcome = self.drive(ACCIDENT_DURATION, |client| {
            when_up(client.clone(), write(client, Rc::clone(acknowledged), 2))
        });
        self.log.note("accident", format_args!("{outcome:?}"));
        self.stop(false)?;
        if outcome.is_ok() {
            return Err("the broker has served".into());
        }
        let is_kept = |name: &&String| name.contains("/ends/") || objects.edit(|all| all.contains_key(*name));
        if let Some(deleted) = bucket_before.keys().find(|name| !is_kept(name)) {
            return Err(format!("the broker has deleted {deleted}").into());
        }
        database.edit(|all| *all = database_before);
        JOURNAL.clone_into(&mut self.host.borrow_mut().config.store_journal);
        self.start([META, LOG, LOG]);
        self.drive(STEP_TIMEOUT, |client| when_up(client.clone(), verify(client, Rc::clone(acknowledged))))
    }

    fn suffer(&mut self, accident: Accident, acknowledged: &Shared, is_graceful: bool) -> turmoil::Result {
        self.stop(is_graceful)?;
        self.log.note("accident", format_args!("{accident:?}"));
        let (objects, mut lost, mut stores) = (self.store.objects.clone(), Vec::new(), [META, LOG, LOG]);
        match accident {
            Accident::Lie(lie) => objects.set_lie(Some(lie)),
            Accident::LostPrefix(prefix) => {
                lost = objects.edit(|all| all.extract_if(.., |name, _| name.starts_with(prefix)).collect())
            }
            Accident::Stray(wrong) => stores = wrong,
            Accident::StrayJournal(_) | Accident::EmptiedJournal | Accident::RestoredJournal => {
                return Err("the accident needs a journal store".into());
            }
        }
        self.log.count("lost objects", lost.len() as u64);
        let before = objects.edit(|all| all.clone());
        self.start(stores);
        let outcome = self.drive(ACCIDENT_DURATION, |client| {
            when_up(client.clone(), write(client, Rc::clone(acknowledged), 30))
        });
        self.log.note("accident", format_args!("{outcome:?}"));
        self.stop(false)?;
        if let Accident::Stray(_) = accident {
            self.log.count("stray broker", 1);
            if objects.edit(|all| *all != before) {
                return Err(format!("a broker with the stores {stores:?} has changed them").into());
            }
        }
        objects.set_lie(None);
        // A resumed copy skips the objects that exist with the right size.
        objects.edit(|all| {
            lost.retain(|(name, bytes)| all.get(name).is_none_or(|found| found.len() != bytes.len()));
            all.extend(lost);
        });
        self.start([META, LOG, LOG]);
        self.drive(STEP_TIMEOUT, |client| when_up(client.clone(), verify(client, Rc::clone(acknowledged))))
    }
}

async fn when_up(client: Client, work: impl Future<Output = turmoil::Result>) -> turmoil::Result {
    while client.refresh(None, false).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
    Box::pin(work).await
}

fn simulate(seed: u64, has_journal: bool, time: &Time, log: &Log, acknowledged: &Shared) -> turmoil::Result {
    let (mut world, mut rng) = (World::new(seed, has_journal, time, log), Rng::new(seed, "accidents"));
    let topic = NewTopic { name: TOPIC.into(), partitions: Some(2), replicas: None, configs: Vec::new() };
    world.drive(STEP_TIMEOUT, |client| {
        when_up(client.clone(), async move { Ok(client.create_topic(&topic).await.map(drop)?) })
    })?;
    for round in 0..ROUNDS {
        world.journal_backup = world
            .store
            .database
            .as_ref()
            .map(|database| database.edit(|all| all.clone()))
            .unwrap_or_default();
        world.drive(STEP_TIMEOUT, |client| write(client, Rc::clone(acknowledged), rng.within(4..60)))?;
        if has_journal {
            let accident = Accident::OF_JOURNAL[(seed as usize + round) % ROUNDS];
            let suffered = world.suffer_journal_accident(accident, acknowledged, rng.one_in(2));
            suffered.map_err(|error| format!("after {accident:?}: {error}"))?;
            continue;
        }
        let accident =
            if round == 0 { Accident::WORST[seed as usize % 4] } else { Accident::choose(seed, &mut rng) };
        // After a crash, nothing records how many bundles there were.
        let is_graceful = (round > 0 && rng.one_in(3))
            || matches!(accident, Accident::LostPrefix(prefix) if prefix.contains("bundles"));
        world
            .suffer(accident, acknowledged, is_graceful)
            .map_err(|error| format!("after {accident:?}: {error}"))?;
    }
    Ok(())
}

/// Runs a seed.
pub fn run(seed: u64, has_journal: bool) -> Outcome {
    let time = Time::default();
    let log = Log::new(time.clone());
    log.tolerate_all();
    watched(log.clone(), || {
        let acknowledged = Shared::default();
        let problem =
            simulate(seed, has_journal, &time, &log, &acknowledged).err().map(|error| error.to_string());
        let records = acknowledged.borrow().records.len() as u64;
        let read = if problem.is_none() { records } else { 0 };
        (
            Vec::from_iter(problem),
            Counts { millis: log.millis(), operations: records, read, faults: log.counts() },
        )
    })
}
