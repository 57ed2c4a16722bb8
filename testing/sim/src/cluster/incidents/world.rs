//! The brokers of an incident, and the ways in which a scenario acts on them. Each call returns when its simulated time has passed.

use std::{cell::RefCell, collections::BTreeSet, rc::Rc, time::Duration};

use klamm_broker::operations::{API, CLIENT_ID, Request, Response};
use klamm_client::{Client, NewTopic};
use klamm_store_raft::Operator;
use prost::Message as _;
use tokio::time::timeout;

use super::ledger::{self, Acknowledged, Ledger, PARTITIONS, REQUEST_TIMEOUT, TOPIC};
use crate::{
    Log, Rng, Time,
    disk::{Crash, SimDisk},
    guide,
    host::{Control, Host},
    library_client::client,
    run::network,
};

/// The time in which a cluster without faults must be whole, or a recovered one must take writes.
const HEALS_MS: u64 = 90_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct World<'a> {
    sim: turmoil::Sim<'a>,
    time: Time,
    pub(super) log: Log,
    rng: Rng,
    replicas: i16,
    pub(super) disks: Vec<SimDisk>,
    controls: Vec<Control>,
    ledger: Rc<Ledger>,
    /// The number of clients so far, each of which needs a name.
    clients: usize,
}

pub(super) fn id_of(number: usize) -> i32 {
    number as i32 + 1
}

fn name_of(number: usize) -> String {
    format!("broker{number}")
}

fn peer_addresses(brokers: usize) -> Vec<String> {
    (0..brokers).map(|number| format!("broker{number}:9093")).collect()
}

impl World<'_> {
    pub(super) fn new(seed: u64, brokers: usize, replicas: i16, time: &Time, log: &Log) -> Self {
        let mut sim = network(seed, &mut Rng::new(seed, "network"), Duration::from_secs(900));
        sim.set_max_message_latency(Duration::from_millis(2));
        log.note("world", format_args!("{brokers} brokers, {replicas} replicas"));
        let (mut disks, mut controls) = (Vec::new(), Vec::new());
        for number in 0..brokers {
            let (name, control) = (name_of(number), Control::default());
            let disk = SimDisk::new(&name, Rng::new(seed, &name), log.clone()).of(&name);
            let mut host = Host::new(seed, number, time.clone(), log.clone(), disk.clone(), control.clone());
            (host.config.cluster_brokers, host.config.node_id) =
                (peer_addresses(brokers).join(","), Some(id_of(number).into()));
            host.config.advertised_address = Some(guide::address(number));
            (host.config.peer_listen, host.config.peer_host) = ("0.0.0.0:9093".to_owned(), name.clone());
            host.config.klamm_journal_file_bytes = host.config.klamm_journal_file_bytes.max(128 << 10);
            (host.config.klamm_erase_interval_ms, host.config.log_retention_check_interval_ms) = (0, 60_000);
            sim.host(name, move || host.live());
            disks.push(disk);
            controls.push(control);
        }
        let ledger = Rc::<Ledger>::default();
        let produce = |index| {
            ledger::produce(
                client(seed + index as u64, brokers, time, log),
                index,
                log.clone(),
                Rc::clone(&ledger),
            )
        };
        let producers = futures_util::future::join_all((0..PARTITIONS).map(produce));
        sim.client("producers", async {
            producers.await;
            Ok(())
        });
        let (time, log, rng) = (time.clone(), log.clone(), Rng::new(seed, "clients"));
        Self { sim, time, log, rng, replicas, disks, controls, ledger, clients: 0 }
    }

    fn step(&mut self) -> Result<(), String> {
        self.sim.step().map_err(|error| error.to_string())?;
        self.time.set(self.sim.elapsed());
        Ok(())
    }

    pub(super) fn run_for(&mut self, millis: u64) -> Result<(), String> {
        let until = self.log.millis() + millis;
        while self.log.millis() < until {
            self.step()?;
        }
        Ok(())
    }

    /// Runs a new client to its end.
    fn act<T: 'static>(&mut self, action: impl AsyncFnOnce(Client) -> T + 'static) -> Result<T, String> {
        let (result, client) = (
            Rc::new(RefCell::new(None)),
            client(self.rng.within(0..u64::MAX), self.disks.len(), &self.time, &self.log),
        );
        let slot = Rc::clone(&result);
        self.clients += 1;
        self.sim.client(format!("operator{}", self.clients), async move {
            slot.replace(Some(action(client).await));
            Ok(())
        });
        loop {
            self.step()?;
            if let Some(result) = result.take() {
                return Ok(result);
            }
        }
    }

    pub(super) fn operate<T: 'static>(
        &mut self,
        action: impl AsyncFnOnce(&Operator) -> T + 'static,
    ) -> Result<T, String> {
        let seeds = peer_addresses(self.disks.len());
        self.act(async move |client| action(&Operator::new(client.env().clone(), seeds, "")).await)
    }

    /// Sends a request to any broker that Metadata lists. Returns None if there is no response.
    pub(super) fn ask(&mut self, request: Request) -> Result<Option<Response>, String> {
        let pick = self.rng.within(0..1000) as usize;
        self.act(async move |client| {
            let metadata = timeout(CALL_TIMEOUT, client.refresh(Some(&[]), false)).await.ok()?.ok()?;
            let broker = *metadata.brokers.keys().cycle().nth(pick)?;
            let client = client.with_id(CLIENT_ID);
            let call = client.call_extension(broker, API, vec![request.encode_to_vec().into()], CALL_TIMEOUT);
            Response::decode(timeout(CALL_TIMEOUT, call).await.ok()?.ok()??).ok()
        })
    }

    pub(super) fn kill(&mut self, number: usize) {
        if self.sim.is_host_running(name_of(number)) {
            self.disks[number].crash(Crash::Kill);
            self.sim.crash(name_of(number));
        }
    }

    /// Stops a broker gracefully, and kills it if that takes longer than a supervisor would wait.
    pub(super) fn stop(&mut self, number: usize) -> Result<(), String> {
        self.controls[number].stop();
        let deadline = self.log.millis() + 10_000;
        while self.sim.is_host_running(name_of(number)) && self.log.millis() < deadline {
            self.step()?;
        }
        self.kill(number);
        Ok(())
    }

    pub(super) fn start(&mut self, number: usize) {
        if !self.sim.is_host_running(name_of(number)) {
            self.disks[number].crash(Crash::Kill);
            self.sim.bounce(name_of(number));
        }
    }

    /// Returns the longest time for which a partition has now been without an acknowledgement.
    pub(super) fn outage_ms(&self) -> u64 {
        let last = self
            .ledger
            .partitions
            .iter()
            .map(|records| records.borrow().last().map_or(0, |last| last.acknowledged_ms));
        self.log.millis() - last.min().unwrap_or_default()
    }

    pub(super) fn await_writes(&mut self) -> Result<(), String> {
        let since = self.log.millis();
        while self.log.millis() - self.outage_ms() <= since {
            self.run_for(500)?;
            if self.log.millis() > since + HEALS_MS {
                return Err(format!("a partition has taken no writes for {} ms", self.outage_ms()));
            }
        }
        Ok(())
    }

    /// Ends all faults, and gives the removed brokers empty disks. Runs until all brokers have their replicas, and all partitions take writes.
    pub(super) fn settle(&mut self) -> Result<(), String> {
        let (deadline, mut emptied) = (self.log.millis() + HEALS_MS, BTreeSet::new());
        self.disks.iter().for_each(|disk| disk.hang(&[]));
        loop {
            let look = async |operator: &Operator| {
                Some((operator.disks().await.ok()?, operator.settlement().await.ok()?))
            };
            let seen = self.operate(look)?;
            for number in 0..self.disks.len() {
                let has_left = seen
                    .as_ref()
                    .is_some_and(|(disks, _)| disks.iter().all(|disk| disk.broker != id_of(number)));
                if has_left && emptied.insert(number) {
                    self.kill(number);
                    self.disks[number].wipe();
                }
                self.start(number);
            }
            let is_whole = seen.as_ref().is_some_and(|(disks, moves)| {
                disks.len() == self.disks.len()
                    && disks.iter().all(|disk| !disk.is_leaving)
                    && moves.is_complete()
            });
            if is_whole && self.has_topic_on_all_brokers()? {
                return self.await_writes();
            } else if self.log.millis() > deadline {
                return Err(format!("without a fault, the cluster does not become whole: {seen:?}"));
            }
            self.run_for(1000)?;
        }
    }

    /// Returns whether all brokers are live. The first time that they are, it creates the topic.
    fn has_topic_on_all_brokers(&mut self) -> Result<bool, String> {
        let (brokers, ledger, replicas) = (self.disks.len(), Rc::clone(&self.ledger), Some(self.replicas));
        self.act(async move |client| {
            let metadata = timeout(REQUEST_TIMEOUT, client.refresh(None, false)).await;
            let are_live = matches!(metadata, Ok(Ok(metadata)) if metadata.brokers.len() == brokers);
            if are_live && !ledger.has_topic.get() {
                let topic = NewTopic {
                    name: TOPIC.into(),
                    partitions: Some(PARTITIONS as i32),
                    replicas,
                    configs: Vec::new(),
                };
                ledger.has_topic.set(client.create_topic(&topic).await.is_ok());
                return false;
            }
            are_live
        })
    }

    /// Returns the numbers of the records whose bytes are anywhere on these brokers' disks.
    pub(super) fn records_on(&self, brokers: &[usize]) -> BTreeSet<u64> {
        let mut numbers = BTreeSet::new();
        for number in brokers {
            self.disks[*number].each_file(|_, bytes| numbers.extend(ledger::numbers_in(bytes)));
        }
        numbers
    }

    /// Checks that each acknowledged record that `must_survive` is at its offset.
    pub(super) fn check_records(
        &mut self,
        must_survive: impl Fn(&Acknowledged) -> bool,
    ) -> Result<(), String> {
        for index in 0..PARTITIONS {
            let acknowledged = self.ledger.partitions[index].borrow().clone();
            let found = self
                .act(async move |client| ledger::read(&client, index).await)?
                .map_err(|error| error.to_string())?;
            let (lost, excused): (Vec<_>, Vec<_>) = acknowledged
                .into_iter()
                .filter(|record| found.get(&record.offset) != Some(&Some(record.number)))
                .partition(&must_survive);
            self.log.count("work: records that only lost disks had", excused.len() as u64);
            if let Some(first) = lost.first() {
                return Err(format!(
                    "partition {index} has lost {} acknowledged records, from {first:?} on",
                    lost.len()
                ));
            }
        }
        Ok(())
    }
}
