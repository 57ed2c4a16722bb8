//! A share session on one connection. While there are faults, its member accepts, releases, rejects and renews records, lets their
//! locks run out, and vanishes with them. Afterwards it accepts them all.

use std::{collections::BTreeMap, mem::take};

use bytes::Bytes;
use klamm_checker::{Delivery, ShareEvent};
use klamm_protocol::{
    ErrorCode, ShareAcknowledgeRequest, ShareFetchRequest,
    share_acknowledge::{self, AcknowledgePartition, AcknowledgeTopic},
    share_fetch::{self, FetchPartition, FetchTopic, ForgottenTopic, PartitionData},
};

use super::{GROUP, Queue, records};
use crate::{
    client::{Client, Lost},
    guide::Guide,
};

/// The types of acknowledgements.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
/// The session epochs that open and close.
const OPENING: i32 = 0;
const FINAL: i32 = -1;
/// The acquire modes.
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;
/// The first version with renewals and acquire modes.
const RENEWALS_SINCE: i16 = 2;
/// Members release one offset of so many whenever they get it, so it reaches the delivery limit.
const POISON_ONE_IN: i64 = 61;

/// By partition: ascending offsets with their types. No list is empty.
type Acknowledgements = BTreeMap<i32, Vec<(i64, i8)>>;

pub(super) struct Session<'a> {
    queue: &'a Queue,
    member: &'a str,
    guide: &'a mut Guide,
    client: Client,
    version: i16,
    epoch: i32,
    /// The partitions that it fetches.
    fetched: Vec<i32>,
    /// Those that had an error, and that the next fetch takes out of the session.
    forgotten: Vec<i32>,
    /// By partition and offset: what is acquired, and whether a record is there.
    held: BTreeMap<(i32, i64), bool>,
}

impl<'a> Session<'a> {
    /// It opens with all of the member's partitions, and drops those that other brokers lead.
    pub(super) fn new(
        queue: &'a Queue,
        member: &'a str,
        guide: &'a mut Guide,
        client: Client,
        fetched: Vec<i32>,
    ) -> Self {
        let version = *guide.rng.pick(&[1, 2, 2]);
        let (forgotten, held) = (Vec::new(), BTreeMap::new());
        Self { queue, member, guide, client, version, epoch: OPENING, fetched, forgotten, held }
    }

    /// Fetches some times, and closes the session.
    pub(super) async fn run(mut self) -> Result<(), Lost> {
        let (assigned, mut pending) = (self.fetched.len(), Acknowledgements::new());
        for _ in 0..self.guide.rng.within(2..30) {
            if !self.fetch(take(&mut pending), true).await? || !self.process().await? {
                return Ok(());
            }
            let has_work_elsewhere = self.held.is_empty() && self.fetched.len() < assigned;
            pending = self.decide();
            let go_alone = !pending.is_empty() && self.guide.rng.one_in(3);
            if go_alone && !self.acknowledge(take(&mut pending)).await? {
                return Ok(());
            }
            if has_work_elsewhere || self.fetched.is_empty() || self.queue.is_over.get() {
                break;
            }
        }
        self.epoch = FINAL;
        self.acknowledge(pending).await.map(drop)
    }

    /// Takes its time with the records. Whether the session goes on.
    async fn process(&mut self) -> Result<bool, Lost> {
        let lock_ms = self.queue.shape.lock_ms;
        if self.held.is_empty() || !self.queue.has_faults() {
            self.guide.pause(10).await;
            return Ok(true);
        }
        match self.guide.rng.within(0..50) {
            0 | 1 => {
                self.guide.log.count("share member vanishes with records", 1);
                return Ok(false);
            }
            2 => {
                self.guide.log.count("share member stalls", 1);
                self.guide.pause(2 * lock_ms).await;
            }
            3 | 4 if self.version >= RENEWALS_SINCE => {
                let mut renewals = Acknowledgements::new();
                for (index, offset) in self.held.keys() {
                    renewals.entry(*index).or_default().push((*offset, RENEW));
                }
                self.guide.pause(lock_ms / 2).await;
                if !self.acknowledge(renewals).await? {
                    return Ok(false);
                }
                self.guide.pause(lock_ms).await;
            }
            _ => self.guide.pause(40).await,
        }
        Ok(true)
    }

    /// Chooses the acknowledgements for the records that the member holds. Some records get none.
    fn decide(&mut self) -> Acknowledgements {
        let has_faults = self.queue.has_faults();
        let is_mixed = has_faults && self.guide.rng.one_in(2);
        let mut acknowledgements = Acknowledgements::new();
        for ((index, offset), has_record) in take(&mut self.held) {
            let kind = match self.guide.rng.within(0..20) {
                _ if !has_record => GAP,
                _ if has_faults && offset % POISON_ONE_IN == 7 => RELEASE,
                0..4 if is_mixed => RELEASE,
                4 if is_mixed => REJECT,
                5 if is_mixed => continue,
                _ => ACCEPT,
            };
            acknowledgements.entry(index).or_default().push((offset, kind));
        }
        acknowledgements
    }

    /// Sends a ShareFetch. Whether the session goes on.
    async fn fetch(&mut self, acknowledgements: Acknowledgements, acquires: bool) -> Result<bool, Lost> {
        let mut request = self.fetch_request(&acknowledgements);
        if acquires {
            self.request_records(&mut request);
        }
        self.record_invoke(&acknowledgements);
        let begun = self.queue.model.borrow().checker.events();
        let result = self.client.call(self.version, &request).await;
        if result.is_err() && acquires {
            for index in &self.fetched {
                self.queue.record(ShareEvent::FetchInfo { part: self.queue.part(*index) });
            }
        }
        let reply = result?;
        let response = reply.decode::<ShareFetchRequest<'_>>()?;
        let partitions = || response.responses.iter().flat_map(|topic| &topic.partitions);
        let codes: BTreeMap<i32, ErrorCode> =
            partitions().map(|one| (one.partition_index, one.acknowledge_error_code)).collect();
        if !self.acknowledged(&acknowledgements, response.error_code, &codes) {
            return Ok(false);
        }
        let mut acquired = 0;
        for partition in partitions() {
            acquired += self.receive(partition, reply.frame(), begun)?;
        }
        let is_strict = request.share_acquire_mode == RECORD_LIMIT || !acquires;
        if is_strict && acquired > request.max_records as usize {
            self.queue
                .refuse(format!("{acquired} records were acquired, but {} requested", request.max_records));
        }
        if acquired > 0 {
            self.wish_crash("records are acquired");
        }
        Ok(true)
    }

    /// One that only acknowledges.
    fn fetch_request(&self, acknowledgements: &Acknowledgements) -> ShareFetchRequest<'static> {
        let mut partitions = Vec::new();
        if self.epoch == OPENING {
            let bare = |index: &i32| FetchPartition { partition_index: *index, ..Default::default() };
            partitions.extend(self.fetched.iter().map(bare));
        }
        for (index, list) in acknowledgements {
            let acknowledgement_batches = batches(list)
                .into_iter()
                .map(|(first_offset, last_offset, acknowledge_types)| share_fetch::AcknowledgementBatch {
                    first_offset,
                    last_offset,
                    acknowledge_types,
                })
                .collect();
            partitions.push(FetchPartition { partition_index: *index, acknowledgement_batches });
        }
        ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.to_owned().into()),
            share_session_epoch: self.epoch,
            is_renew_ack: renews(acknowledgements),
            topics: vec![FetchTopic { topic_id: self.queue.topic_id, partitions }],
            max_bytes: 0,
            ..Default::default()
        }
    }

    fn request_records(&mut self, request: &mut ShareFetchRequest<'_>) {
        let (rng, has_faults) = (&mut self.guide.rng, self.queue.has_faults());
        request.max_wait_ms = *rng.pick(&[0, 100, 400]);
        request.min_bytes = *rng.pick(&[0, 1, 1, 500]);
        request.max_bytes = if has_faults && rng.one_in(5) { 200 } else { 1 << 20 };
        request.max_records = if has_faults { *rng.pick(&[1, 7, 30, 30]) } else { 500 };
        request.batch_size = request.max_records;
        let is_strict = self.version >= RENEWALS_SINCE && rng.one_in(2);
        request.share_acquire_mode = if is_strict { RECORD_LIMIT } else { BATCH_OPTIMIZED };
        if !self.forgotten.is_empty() {
            let partitions = take(&mut self.forgotten);
            request.forgotten_topics_data =
                vec![ForgottenTopic { topic_id: self.queue.topic_id, partitions }];
        }
    }

    /// Takes in a partition of a response. Returns how many offsets are acquired.
    fn receive(&mut self, partition: &PartitionData<'_>, frame: &Bytes, begun: u64) -> Result<usize, Lost> {
        let (index, error) = (partition.partition_index, partition.error_code);
        let part = self.queue.part(index);
        let mut counts = BTreeMap::<i64, i16>::new();
        for range in &partition.acquired_records {
            counts.extend(
                (range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count)),
            );
        }
        let mut delivered: Vec<Delivery> = Vec::new();
        records::visit(&partition.records.in_frame(frame), |offset, record| {
            let value = records::decode(part, offset, record.value.unwrap_or_default())?;
            delivered.extend(counts.get(&offset).map(|count| Delivery { offset, count: *count, value }));
            Ok(())
        })?;
        self.held.extend(counts.keys().map(|offset| ((index, *offset), false)));
        self.held.extend(delivered.iter().map(|delivery| ((index, delivery.offset), true)));
        if !delivered.is_empty() {
            self.guide
                .log
                .note(self.member, format_args!("acquires {:?} of {part:?}", partition.acquired_records));
            let again = delivered.iter().filter(|delivery| delivery.count > 1).count();
            self.guide.log.count("work: records delivered again", again as u64);
            self.queue.record(ShareEvent::FetchOk { part, begun, records: delivered });
        }
        if error.is_err() {
            // A replaced coordinator may not know of the subscription.
            if error != ErrorCode::UNKNOWN_SERVER_ERROR || self.guide.brokers == 1 {
                self.queue.expect_retriable("a fetch", error);
            }
            self.fetched.retain(|other| *other != index);
            self.held.retain(|(other, _), _| *other != index);
            self.forgotten.push(index);
        }
        Ok(counts.len())
    }

    /// Sends acknowledgements alone, in a request of either kind. Whether the session goes on.
    async fn acknowledge(&mut self, acknowledgements: Acknowledgements) -> Result<bool, Lost> {
        if self.guide.rng.one_in(3) {
            return self.fetch(acknowledgements, false).await;
        }
        let request = self.acknowledge_request(&acknowledgements);
        self.record_invoke(&acknowledgements);
        let reply = self.client.call(self.version, &request).await?;
        let response = reply.decode::<ShareAcknowledgeRequest<'_>>()?;
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let codes: BTreeMap<i32, ErrorCode> =
            partitions.map(|one| (one.partition_index, one.error_code)).collect();
        Ok(self.acknowledged(&acknowledgements, response.error_code, &codes))
    }

    fn acknowledge_request(&self, acknowledgements: &Acknowledgements) -> ShareAcknowledgeRequest<'static> {
        let mut partitions = Vec::new();
        for (index, list) in acknowledgements {
            let acknowledgement_batches = batches(list)
                .into_iter()
                .map(|(first_offset, last_offset, acknowledge_types)| {
                    share_acknowledge::AcknowledgementBatch { first_offset, last_offset, acknowledge_types }
                })
                .collect();
            partitions.push(AcknowledgePartition { partition_index: *index, acknowledgement_batches });
        }
        ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.to_owned().into()),
            share_session_epoch: self.epoch,
            is_renew_ack: renews(acknowledgements),
            topics: vec![AcknowledgeTopic { topic_id: self.queue.topic_id, partitions }],
        }
    }

    fn record_invoke(&self, acknowledgements: &Acknowledgements) {
        for (index, list) in acknowledgements {
            let (accepted, rejected) = (offsets_of(list, &[ACCEPT]), offsets_of(list, &[REJECT]));
            self.guide
                .log
                .note(self.member, format_args!("acknowledges {:?} of partition {index}", batches(list)));
            self.queue.record(ShareEvent::AcknowledgeInvoke {
                part: self.queue.part(*index),
                accepted,
                rejected,
            });
        }
    }

    /// Takes in a response's error, and those of its partitions' acknowledgements. Whether the session goes on.
    fn acknowledged(
        &mut self,
        sent: &Acknowledgements,
        error: ErrorCode,
        codes: &BTreeMap<i32, ErrorCode>,
    ) -> bool {
        if error.is_err() {
            // A late request of an earlier connection may have replaced or closed the session.
            self.queue.expect_retriable("a share session", error);
            return false;
        }
        self.epoch += 1;
        for (index, list) in sent {
            match codes.get(index).copied() {
                Some(ErrorCode::NONE) => {
                    self.guide.log.count("work: locks renewed", offsets_of(list, &[RENEW]).len() as u64);
                    let offsets = offsets_of(list, &[ACCEPT, REJECT]);
                    self.queue.record(ShareEvent::AcknowledgeOk { part: self.queue.part(*index), offsets });
                    self.wish_crash("acknowledgements are confirmed");
                }
                Some(ErrorCode::INVALID_RECORD_STATE) => {
                    self.guide.log.count("work: late acknowledgements", 1)
                }
                // A replaced coordinator may not know that these offsets were acquired.
                Some(ErrorCode::INVALID_REQUEST) if self.guide.brokers > 1 => {}
                Some(other) => self.queue.expect_retriable("an acknowledgement", other),
                None => {
                    self.queue.refuse(format!("no response to the acknowledgements of partition {index}"))
                }
            }
        }
        true
    }

    /// Now and then a broker crashes right after it has promised something.
    fn wish_crash(&mut self, step: &'static str) {
        if self.queue.has_faults() && self.guide.rng.one_in(200) {
            self.queue.model.borrow_mut().crash_wish = Some(step);
        }
    }
}

fn renews(acknowledgements: &Acknowledgements) -> bool {
    acknowledgements.values().flatten().any(|(_, kind)| *kind == RENEW)
}

fn offsets_of(list: &[(i64, i8)], kinds: &[i8]) -> Vec<i64> {
    list.iter().filter(|(_, kind)| kinds.contains(kind)).map(|(offset, _)| *offset).collect()
}

/// The first and the last offset of each run without gaps, and one type for all of them or one for each.
fn batches(list: &[(i64, i8)]) -> Vec<(i64, i64, Vec<i8>)> {
    let mut all = Vec::new();
    for run in list.chunk_by(|one, next| one.0 + 1 == next.0) {
        let (first, first_kind) = run[0];
        let is_uniform = run.iter().all(|(_, kind)| *kind == first_kind);
        let types = if is_uniform { vec![first_kind] } else { run.iter().map(|(_, kind)| *kind).collect() };
        all.push((first, run[run.len() - 1].0, types));
    }
    all
}
