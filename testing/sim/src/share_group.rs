//! A queue and its share group of KIP-932. While there are faults, producers fill the queue, and members come, go and acknowledge in
//! all ways. After the last restart they accept everything, and the group's start offsets must pass all that was produced.
//!
//! The seed decides whether the queue has transactions, is compacted, and has a dead-letter topic (`setup`).

mod dead_letters;
mod member;
mod producer;
mod records;
mod session;
mod setup;

use std::cell::{Cell, RefCell};

use futures_util::{future::join_all, join};
use klamm_checker::{Event, Part, ShareEvent, Value};
use klamm_node::Config;
use klamm_protocol::{
    DescribeShareGroupOffsetsRequest, ErrorCode, Uuid,
    describe_share_group_offsets::{
        DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
    },
};

use self::setup::Shape;
use crate::{
    client::{Client, Lost},
    guide::Guide,
    model::{Phase, Shared},
};

const GROUP: &str = "workers";
const TOPIC: &str = "queue";
const DEAD_LETTER_TOPIC: &str = "dlq.queue";
/// The highest delivery limit that a broker permits.
const DELIVERIES_MAX: i16 = 25;
/// From the last restart until the queue is empty.
const DRAINS_MS: u64 = 50_000;

/// Shortens sessions and locks, so that they run out within a run.
pub(crate) fn configure(config: &mut Config) {
    config.group_share_min_session_timeout_ms = 1000;
    config.group_share_session_timeout_ms = 1500;
    config.group_share_min_heartbeat_interval_ms = 50;
    config.group_share_heartbeat_interval_ms = 300;
    config.group_share_min_record_lock_duration_ms = 1000;
    config.group_share_max_delivery_count_limit = DELIVERIES_MAX.into();
}

/// Runs the queue until it is empty after the last restart, or its time is up.
pub(crate) async fn run(mut guide: Guide, model: Shared) {
    let shape = Shape::choose(&mut guide.rng);
    guide.log.note(&guide.name, format_args!("{shape:?}"));
    setup::create(&mut guide, &model, shape).await;
    let topic_id = guide.topic_id(TOPIC).await;
    let parts = model.borrow_mut().new_parts(shape.partitions.unsigned_abs());
    let ends = RefCell::new(vec![0; parts.len()]);
    let queue =
        Queue { model, shape, topic_id, parts, ends, is_full: Cell::new(false), is_over: Cell::new(false) };
    for part in &queue.parts {
        let (deliveries_max, has_dead_letters) = (shape.deliveries_max, shape.has_dead_letters);
        queue.record(ShareEvent::Queue { part: *part, deliveries_max, has_dead_letters });
    }
    let count = guide.rng.within(2..6);
    let members: Vec<_> =
        (0..count).map(|number| member::run(&queue, guide.another(format!("worker{number}")))).collect();
    let producers = Box::pin(producer::run(&queue, guide.another("filler".to_owned())));
    join!(producers, join_all(members), queue.watch(&mut guide));
    if shape.has_dead_letters {
        dead_letters::read(&queue, &mut guide).await;
    }
}

/// The state that producers and members share.
struct Queue {
    model: Shared,
    shape: Shape,
    topic_id: Uuid,
    parts: Vec<Part>,
    /// For each partition, the offset behind the last record that must be delivered.
    ends: RefCell<Vec<i64>>,
    /// The producers are done, and no transaction is open.
    is_full: Cell<bool>,
    is_over: Cell<bool>,
}

impl Queue {
    /// Reads the start offsets now and then, until the queue is empty after the last restart.
    async fn watch(&self, guide: &mut Guide) {
        let mut deadline: Option<u64> = None;
        while !self.is_over.get() {
            guide.pause(600).await;
            let is_reading = self.model.borrow().phase == Phase::Reading;
            if is_reading && deadline.is_none() {
                deadline = Some(guide.log.millis() + DRAINS_MS);
            }
            let mut client = guide.coordinator(GROUP).await;
            let starts = self.start_offsets(&mut client).await.unwrap_or_else(|lost| {
                self.lost(&lost);
                Vec::new()
            });
            let ends = self.ends.borrow().clone();
            let is_empty =
                starts.len() == ends.len() && starts.iter().zip(&ends).all(|(start, end)| start >= end);
            if is_reading && self.is_full.get() && is_empty {
                self.is_over.set(true);
            } else if deadline.is_some_and(|at| guide.log.millis() > at) {
                let what = format!("the start offsets are {starts:?}, and records end at {ends:?}");
                self.refuse(format!("{DRAINS_MS} ms after the last restart, {what}"));
                self.is_over.set(true);
            }
        }
    }

    /// Those of all partitions, with 0 where the group has none yet. Empty if the broker is not the coordinator.
    async fn start_offsets(&self, client: &mut Client) -> Result<Vec<i64>, Lost> {
        let partitions = (0..self.shape.partitions).collect();
        let topic = DescribeShareGroupOffsetsRequestTopic { topic_name: TOPIC.into(), partitions };
        let group =
            DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.into(), topics: Some(vec![topic]) };
        let reply = client.call(0, &DescribeShareGroupOffsetsRequest { groups: vec![group] }).await?;
        let response = reply.decode::<DescribeShareGroupOffsetsRequest<'_>>()?;
        let [group] = &response.groups[..] else { return Err(Lost::BadResponse("not one group".to_owned())) };
        self.expect_retriable("describing offsets", group.error_code);
        let mut starts = Vec::new();
        for partition in group.topics.iter().flat_map(|topic| &topic.partitions) {
            let offset = partition.start_offset.max(0);
            self.record(ShareEvent::StartOffset { part: self.part(partition.partition_index), offset });
            starts.push(offset);
        }
        Ok(starts)
    }

    /// These records must be delivered.
    fn produced(&self, index: i32, records: Vec<(i64, Value)>) {
        if let Some((last, _)) = records.last() {
            let mut ends = self.ends.borrow_mut();
            ends[index as usize] = ends[index as usize].max(*last + 1);
        }
        self.record(ShareEvent::Produced { part: self.part(index), records });
    }

    fn part(&self, index: i32) -> Part {
        self.parts[index as usize]
    }

    fn has_faults(&self) -> bool {
        self.model.borrow().phase == Phase::Producing
    }

    /// Fails the run on an error that clients do not retry.
    fn expect_retriable(&self, what: &str, error: ErrorCode) {
        if error.is_err() && !error.is_retriable() {
            self.refuse(format!("{what}: {error:?}"));
        }
    }

    fn record(&self, event: ShareEvent) {
        self.model.borrow_mut().record(Event::Share(event));
    }

    fn refuse(&self, what: String) {
        self.model.borrow_mut().refuse(format!("{GROUP}: {what}"));
    }

    fn lost(&self, lost: &Lost) {
        self.model.borrow_mut().lost(GROUP, lost);
    }
}
