//! A reader. It fetches every live partition from its own position with long polling, with or without a fetch
//! session. Sometimes it goes back.
//!
//! At the end, one reader reads all partitions from the start to the high watermark. It also compares the
//! topics, their storage classes and the committed offsets of the groups with the expected ones.

mod commits;
mod fetch_shape;
mod places;
mod session;

use std::collections::{BTreeMap, BTreeSet};

use klamm_checker::{Event, Part, Poll, Value};
use klamm_protocol::{ErrorCode, FetchRequest, MetadataRequest, fetch::PartitionData};

use self::{
    fetch_shape::Manner,
    session::{Key, LeftOut, Plan, Prank, Session},
};
use crate::{
    Log, Rng,
    batch::values,
    client::{Client, Lost},
    env::SimNet,
    model::{Life, Phase, Shared},
};

/// The checker's number of the last read.
const LAST: u32 = 1;
/// The first version of Fetch whose responses name the log start.
const LOG_START_SINCE: i16 = 5;
/// How often a session's client does something odd, and how often a reader begins to use a session, or goes without.
const PRANK_ONE_IN: u64 = 40;
const BEGIN_ONE_IN: u64 = 10;
const LEAVE_ONE_IN: u64 = 100;

/// One of a run's readers.
pub(crate) struct Reader {
    name: String,
    address: String,
    model: Shared,
    net: SimNet,
    log: Log,
    rng: Rng,
    client: Option<Client>,
    positions: BTreeMap<Part, Position>,
    /// The checker's number of it.
    consumer: u32,
    session: Option<(Session, Manner)>,
    /// Whether it reads everything in the end.
    reads_all: bool,
    last: bool,
    /// How often in a row a partition was in no store.
    missed: u32,
}

#[derive(Debug, Clone, Copy, Default)]
struct Position {
    next: i64,
    /// Whether the last read came to the high watermark.
    done: bool,
}

/// One partition of a fetch request.
struct Wanted {
    topic: usize,
    index: i32,
    part: Part,
    requested: i64,
}

/// A fetch: what it requests, how, and in which session.
struct Fetch {
    wanted: Vec<Wanted>,
    manner: Manner,
    plan: Option<Plan>,
}

impl Reader {
    /// The reader that reads everything in the end.
    pub(crate) fn new(name: String, address: String, model: Shared, net: SimNet, log: Log, rng: Rng) -> Self {
        Self {
            name,
            address,
            model,
            net,
            log,
            rng,
            client: None,
            positions: BTreeMap::new(),
            consumer: 0,
            session: None,
            reads_all: true,
            last: false,
            missed: 0,
        }
    }

    /// Another reader, which ends with the producers.
    pub(crate) fn other(self, consumer: u32) -> Self {
        Self { consumer, reads_all: false, ..self }
    }

    /// Until the last read is done.
    pub(crate) async fn run(mut self) {
        loop {
            if self.client.is_none() {
                self.client =
                    Some(Client::connect_some_time(&self.name, &self.address, &self.net, &self.log).await);
            }
            match self.step().await {
                Ok(true) => break,
                Ok(false) => {}
                Err(lost) => {
                    self.log.note(&self.name, format_args!("lost its connection: {lost}"));
                    self.model.borrow_mut().lost(&self.name, &lost);
                    self.client = None;
                    let careful = self.rng.one_in(2);
                    if let Some((session, _)) = &mut self.session {
                        session.reconnected(careful);
                    }
                }
            }
        }
        self.log.note(&self.name, format_args!("is done"));
    }

    async fn step(&mut self) -> Result<bool, Lost> {
        if !self.last && self.model.borrow().phase == Phase::Reading {
            if !self.reads_all {
                return Ok(true);
            }
            self.log.note(&self.name, format_args!("reads everything"));
            self.last = true;
            self.positions.clear();
        }
        let in_place = !self.last || self.are_in_place().await?;
        let wanted = self.wanted();
        let settled = self.model.borrow().others.values().all(Option::is_some);
        if wanted.is_empty() && self.last && settled && in_place {
            self.compare_topics().await?;
            return self.compare_commits().await;
        }
        if wanted.is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            return Ok(false);
        }
        let begun = self.model.borrow().checker.events();
        let (fetch, request) = self.plan(wanted);
        let client = self.client.as_mut().expect("connected");
        let reply = client.call(fetch.manner.version, &request).await?;
        let response = reply.decode::<FetchRequest<'_>>()?;
        if !self.begins_well(&fetch, response.error_code, response.session_id) {
            return Ok(false);
        }
        let mut result = BTreeMap::<Key, &PartitionData<'_>>::new();
        for topic in &response.responses {
            for partition in &topic.partitions {
                let key = (topic.topic.to_string(), topic.topic_id, partition.partition_index);
                result.insert(key, partition);
            }
        }
        let mut begin_again = Vec::new();
        for wanted in &fetch.wanted {
            let Wanted { topic, index, part, requested } = *wanted;
            let (key, name, life) = {
                let topic = &self.model.borrow().topics[topic];
                (fetch.manner.key(topic, index), topic.name.clone(), topic.life)
            };
            let partition = result.get(&key).copied();
            self.note_partition(&key, partition);
            if life != Life::Live {
                continue;
            }
            let Some(partition) = partition else {
                self.left_out(&fetch, wanted, &key, begun);
                continue;
            };
            match partition.error_code {
                ErrorCode::NONE => {}
                ErrorCode::NOT_LEADER_OR_FOLLOWER => continue,
                // The remote store did not respond; a disk always does.
                ErrorCode::KAFKA_STORAGE_ERROR if self.model.borrow().has_remote => continue,
                // Its beginning went meanwhile.
                ErrorCode::OFFSET_OUT_OF_RANGE => {
                    begin_again.push((name, index, part, requested));
                    continue;
                }
                error => {
                    self.refuse(format!("{part:?}: a fetch from {requested} on: {error:?}"));
                    continue;
                }
            }
            let records = partition.records.as_ref().map(|records| records.in_frame(reply.frame()));
            match values(&records.unwrap_or_default(), part, requested) {
                Ok(records) => {
                    let log_start = fetch.manner.reports_log_start().then_some(partition.log_start_offset);
                    self.polled(wanted, begun, (partition.high_watermark, log_start), records);
                }
                Err(what) => self.refuse(format!("{part:?}: {what}")),
            }
        }
        drop(result);
        for (name, index, part, requested) in begin_again {
            self.seek_to_start(name, index, part, requested).await?;
        }
        Ok(false)
    }

    /// Whether a response's head is as it should be, and partitions follow.
    fn begins_well(&mut self, fetch: &Fetch, error: ErrorCode, id: i32) -> bool {
        let result = match (&fetch.plan, &mut self.session) {
            (Some(plan), Some((session, _))) => session.on_response(plan, error, id),
            _ if error == ErrorCode::NONE => Ok(true),
            _ => Err(format!("a fetch: {error:?}")),
        };
        if fetch.plan.is_some() {
            let kind = if error.is_ok() {
                "work: fetches in sessions"
            } else {
                "work: sessions that were gone or wrong"
            };
            self.log.note(&self.name, format_args!("in session {id}: {error:?}"));
            self.log.count(kind, 1);
        }
        result.unwrap_or_else(|what| {
            self.refuse(what);
            false
        })
    }

    /// Notes in the session what the broker reported of a partition.
    fn note_partition(&mut self, key: &Key, partition: Option<&PartitionData<'_>>) {
        if let (Some(partition), Some((session, _))) = (partition, &mut self.session) {
            let marks = (partition.high_watermark, partition.log_start_offset);
            session.reported(key, partition.error_code.is_ok().then_some(marks));
        }
    }

    /// A partition that the response leaves out is as it was: what that says is checked, too.
    fn left_out(&mut self, fetch: &Fetch, wanted: &Wanted, key: &Key, begun: u64) {
        let left_out = match (&fetch.plan, &self.session) {
            (Some(plan), Some((session, _))) => session.left_out(plan, key),
            _ => LeftOut::Wrong,
        };
        match left_out {
            LeftOut::Unchanged((high_watermark, log_start)) => {
                self.log.count("work: partitions that sessions left out", 1);
                self.polled(wanted, begun, (high_watermark, Some(log_start)), Vec::new());
            }
            LeftOut::Unknown => {}
            LeftOut::Wrong => self.refuse(format!("{:?}: a fetch does not answer for it", wanted.part)),
        }
    }

    /// A partition's part of a response.
    fn polled(
        &mut self,
        wanted: &Wanted,
        begun: u64,
        (high_watermark, log_start): (i64, Option<i64>),
        records: Vec<(i64, Value)>,
    ) {
        let Wanted { part, requested, .. } = *wanted;
        let position = self.positions.get_mut(&part).expect("wanted");
        position.next = records.last().map_or(requested, |(offset, _)| offset + 1);
        position.done = self.last && position.next >= high_watermark;
        self.model.borrow_mut().record(Event::Poll(Poll {
            part,
            consumer: self.number(),
            last: self.last,
            begun: Some(begun),
            requested: Some(requested),
            high_watermark: Some(high_watermark),
            log_start,
            records,
        }));
    }

    /// Its number now.
    fn number(&self) -> u32 {
        if self.last { LAST } else { self.consumer }
    }

    /// Goes on at the log start, which must lie above where it was.
    async fn seek_to_start(
        &mut self,
        name: String,
        index: i32,
        part: Part,
        requested: i64,
    ) -> Result<(), Lost> {
        let client = self.client.as_mut().expect("connected");
        let result = client.log_start(&name, index).await?;
        if self.model.borrow().find(part).is_none() {
            return Ok(());
        }
        match result {
            Ok(log_start) if log_start > requested => {
                self.positions.entry(part).or_default().next = log_start;
                let consumer = self.number();
                let mut model = self.model.borrow_mut();
                model.record(Event::Seek { consumer, part });
                // Old fetches do not report where a log starts; without this what lies before it would count as unread.
                model.record(Event::Poll(Poll {
                    part,
                    consumer,
                    last: self.last,
                    begun: None,
                    requested: Some(log_start),
                    high_watermark: None,
                    log_start: Some(log_start),
                    records: Vec::new(),
                }));
            }
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) => {}
            result => self.refuse(format!("{part:?}: {requested} is out of range, it starts at {result:?}")),
        }
        Ok(())
    }

    fn refuse(&self, what: String) {
        self.log.note(&self.name, format_args!("{what}"));
        self.model.borrow_mut().refuse(what);
    }

    /// Live partitions and where to read on; some go back a way.
    fn wanted(&mut self) -> Vec<Wanted> {
        let model = self.model.borrow();
        let (mut wanted, mut seeks) = (Vec::new(), Vec::new());
        for topic in model.live() {
            for (index, part) in (0..).zip(&model.topics[topic].parts) {
                let position = self.positions.entry(*part).or_default();
                if !self.last && position.next > 0 && self.rng.one_in(60) {
                    position.next = self.rng.within(0..position.next as u64) as i64;
                    seeks.push(*part);
                }
                if !position.done {
                    wanted.push(Wanted { topic, index, part: *part, requested: position.next });
                }
            }
        }
        drop(model);
        let mut model = self.model.borrow_mut();
        seeks.into_iter().for_each(|part| model.record(Event::Seek { consumer: self.consumer, part }));
        wanted
    }

    /// The broker's topics must be those that were acknowledged.
    async fn compare_topics(&mut self) -> Result<(), Lost> {
        let request = MetadataRequest { topics: None, ..Default::default() };
        let reply = self.client.as_mut().expect("connected").call(12, &request).await?;
        let response = reply.decode::<MetadataRequest<'_>>()?;
        let result: BTreeSet<(String, usize)> = response
            .topics
            .iter()
            .filter(|topic| !topic.is_internal)
            .map(|topic| (topic.name.as_deref().unwrap_or_default().to_owned(), topic.partitions.len()))
            .collect();
        let expected: BTreeSet<(String, usize)> = {
            let model = self.model.borrow();
            let live = model.live().into_iter().map(|number| &model.topics[number]);
            let others = model.others.iter().map(|(name, count)| (name.clone(), count.unwrap_or(0)));
            live.map(|topic| (topic.name.clone(), topic.parts.len())).chain(others).collect()
        };
        if result != expected {
            self.refuse(format!("topics and their partitions are {result:?}, not {expected:?}"));
        }
        Ok(())
    }
}
