//! Reads the partitions of a fetch. It reads again until there is enough data or the time is up.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use klamm_model::{ShardId, TopicId};
use klamm_partition::{AbortedTransaction, Phase};
use klamm_protocol::ErrorCode;
use klamm_shard::{
    Fetched, PartitionRead, PartitionView, ReadError, Room, Waiter, Watermarks, read_partitions,
};

use crate::{
    Broker, PartitionShard,
    auth::authorizer::Operation,
    fetch::{
        filtered::{Range, Selection, without_empty_batches},
        sessions::{PartitionKey, Wanted, WantedPartitions},
    },
    observability::traffic::Direction,
    request::{context::Incoming, errors},
};

/// The most bytes of a response that may come from batches that are not in memory yet. The response keeps these
/// batches in memory until it is sent, so clients that read much old data would otherwise use much memory. Small
/// responses are also cheaper: data that is sent while it is still in the processor's cache costs half. Kafka's
/// clients ask for the rest with their next fetch, for other partitions first.
pub(crate) const STORED_BYTES_MAX: usize = 4 << 20;

/// What a fetch looks at most, of records that the client may not want.
const SCANNED_BYTES_MAX: usize = 32 << 20;

/// The same of one partition, however many there are.
const SCANNED_BYTES_MIN: usize = 64 << 10;

/// So many partitions are planned and read together. A plan takes several times the memory of its outcomes.
const PLANNED_MAX: usize = 4096;

/// The bounds of a fetch.
pub(crate) struct Bounds {
    pub(crate) wait: Duration,
    pub(crate) bytes_min: u64,
    pub(crate) bytes_max: usize,
    /// Whether records of open transactions are left out (`isolation.level=read_committed`).
    pub(crate) committed: bool,
}

/// What came of a partition. There may be very many.
pub(crate) struct Outcome {
    /// Which of the wanted it is.
    pub(crate) place: usize,
    pub(crate) error: ErrorCode,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) log_start: i64,
    /// Those whose records are not to be shown.
    pub(crate) aborted: Box<[AbortedTransaction]>,
    pub(crate) pieces: Vec<Bytes>,
}

impl Outcome {
    pub(crate) fn error(place: usize, error: ErrorCode) -> Self {
        Self {
            place,
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start: -1,
            aborted: Box::default(),
            pieces: Vec::new(),
        }
    }
}

/// How far a client's partitions were read, in which it wants only some records.
#[derive(Default)]
struct Passed {
    has_records: bool,
    /// Places, and the offsets after what was read.
    ends: Vec<(usize, i64)>,
}

/// What was read of a partition, for quotas and metrics.
struct Volume {
    topic: TopicId,
    bytes: usize,
    offsets: i64,
}

/// A partition that can be read.
struct Readable {
    id: ShardId,
    shard: Arc<PartitionShard>,
    view: Arc<PartitionView>,
}

impl Bounds {
    /// Where records end for the reader.
    fn end(&self, marks: &Watermarks) -> i64 {
        if self.committed { marks.last_stable_offset } else { marks.high_watermark }
    }
}

impl Broker {
    /// Reads all wanted partitions, in order, once there are `bytes_min` bytes, something is wrong, or the time is up. Records that the client
    /// does not want are passed over, and it waits on.
    pub(crate) async fn fetch(
        incoming: &Incoming,
        wanted: &WantedPartitions,
        bounds: &Bounds,
    ) -> Vec<Outcome> {
        let selection = match incoming.client.selection() {
            Ok(selection) => selection,
            Err(error) => {
                let (broker, client) = (&incoming.broker, &incoming.client.name);
                broker.request_log.no_condition(broker.env.clock.monotonic(), error, client, incoming.peer);
                let refuse = |place| Outcome::error(place, ErrorCode::INVALID_REQUEST);
                return (0..wanted.len()).map(refuse).collect();
            }
        };
        let deadline = tokio::time::sleep(bounds.wait);
        tokio::pin!(deadline);
        let mut waiter = Waiter::default();
        let mut time_is_up = bounds.wait.is_zero();
        let clock = &incoming.broker.env.clock;
        let until = clock.monotonic() + bounds.wait;
        let known = wanted;
        let mut wanted = Cow::Borrowed(known);
        let mut shards_settled = BTreeSet::new();
        loop {
            let mut shards = Vec::new();
            let found: Vec<_> =
                wanted.iter().map(|(key, wanted)| find(incoming, key, wanted, &mut shards)).collect();
            let ahead = found.iter().zip(wanted.values()).filter_map(|(found, wanted)| {
                let readable = found.as_ref().ok()?;
                (wanted.offset > readable.view.watermarks().high_watermark)
                    .then_some((readable.id, &readable.shard))
            });
            // Beyond what is durable, but perhaps acknowledged with acks=1: look again once that is durable too. Or another broker
            // leads the partition, and has more: clients that are told that an offset is out of range begin anew.
            let mut look_again = false;
            for (id, shard) in ahead {
                if shards_settled.insert(id) {
                    look_again = true;
                    // A shard that stopped is noticed by the next look.
                    let _ = shard.shard.proven().await;
                }
            }
            if look_again {
                continue;
            }
            let mut available = 0;
            let mut settled = wanted.is_empty();
            for (found, wanted) in found.iter().zip(wanted.values()) {
                match found {
                    Ok(readable) => {
                        let marks = readable.view.watermarks();
                        // An offset out of range is answered at once.
                        settled |= wanted.offset > marks.high_watermark || wanted.offset < marks.log_start;
                        let enough = u64::from(wanted.bytes_max.max(0).unsigned_abs());
                        let end = bounds.end(&marks);
                        available += readable.view.available_bytes(wanted.offset, end, enough).min(enough);
                    }
                    Err(_) => settled = true,
                }
            }
            if settled || time_is_up || available >= bounds.bytes_min {
                let mut passed = Passed::default();
                let (outcomes, volumes) =
                    read(selection, &found, (known, &wanted), bounds, &mut passed).await;
                time_is_up |= clock.monotonic() >= until;
                if settled || time_is_up || passed.has_records || passed.ends.is_empty() {
                    drop(waiter);
                    return deliver(incoming, outcomes, &volumes);
                }
                for (place, end) in passed.ends {
                    wanted.to_mut()[place].offset = end;
                }
                continue;
            }
            if !waiter.watches(found.iter().flatten().map(|readable| &readable.view)) {
                // Watch first, then look again: nothing is missed between the two.
                waiter = Waiter::default();
                found.into_iter().flatten().for_each(|readable| waiter.watch(readable.view));
                continue;
            }
            time_is_up = incoming
                .wait_for(async {
                    tokio::select! { biased;
                        () = waiter.changed() => false,
                        () = &mut deadline => true,
                    }
                })
                .await;
        }
    }
}

/// Charges and counts the records, or withholds them if the client's quota is overdrawn.
fn deliver(incoming: &Incoming, mut outcomes: Vec<Outcome>, volumes: &[Volume]) -> Vec<Outcome> {
    if incoming.admit_fetched(volumes.iter().map(|volume| volume.bytes).sum()) {
        for volume in volumes {
            incoming.broker.traffic.count(volume.topic, Direction::Out, volume.bytes, volume.offsets);
        }
    } else {
        for outcome in &mut outcomes {
            outcome.pieces.clear();
            outcome.aborted = Box::default();
        }
    }
    outcomes
}

/// `shards` are those found so far. Their partitions share one handle, which is large.
fn find(
    incoming: &Incoming,
    key: &PartitionKey,
    wanted: &Wanted,
    shards: &mut Vec<Arc<PartitionShard>>,
) -> Result<Readable, ErrorCode> {
    let topic = incoming.topic(Operation::Read, &key.name, key.id)?;
    let located = match wanted.from_replica {
        true => incoming.broker.locate_replica(&topic, key.index)?,
        false => incoming.broker.locate(topic, key.index)?,
    };
    let (view, _) = located.view(wanted.leader_epoch)?;
    let known = shards.iter().position(|shard| Arc::ptr_eq(&shard.view, &located.shard.view));
    let at = known.unwrap_or_else(|| {
        shards.push(Arc::new(located.shard));
        shards.len() - 1
    });
    Ok(Readable { id: located.shard_id, shard: Arc::clone(&shards[at]), view })
}

fn spend(left: &mut Room, fetched: &Fetched) {
    left.bytes = left.bytes.saturating_sub(fetched.bytes);
    left.stored_bytes = left.stored_bytes.saturating_sub(fetched.stored_bytes);
}

/// Reads the records that a client selects, one partition after the other. `known` has the place of each, and the offset that the
/// client asked for. Each is scanned for at most `share` bytes.
async fn read_selected(
    selection: &Selection,
    reads: &[PartitionRead<'_>],
    known: &[(usize, i64)],
    mut left: Room,
    share: usize,
    passed: &mut Passed,
) -> Vec<Result<Fetched, ReadError>> {
    let mut results = Vec::with_capacity(reads.len());
    for (read, &(place, known)) in reads.iter().zip(known) {
        let room = Room { bytes: left.bytes.min(read.bytes_max), end: read.end, ..left };
        let range = Range { from: read.offset, known, room, at_least_one: !passed.has_records };
        let selected = selection.read(read.partitions, read.view, range, share).await;
        results.push(selected.map(|selected| {
            passed.has_records |= selected.has_records;
            if selected.fetched.end > read.offset {
                passed.ends.push((place, selected.fetched.end));
            }
            spend(&mut left, &selected.fetched);
            selected.fetched
        }));
    }
    results
}

/// Reads until the response is full. The first batch of the first partition that has one comes whole. `known` is what the client
/// asked for; it may have been read further already.
async fn read(
    selection: Option<&Selection>,
    found: &[Result<Readable, ErrorCode>],
    (known, wanted): (&WantedPartitions, &WantedPartitions),
    bounds: &Bounds,
    passed: &mut Passed,
) -> (Vec<Outcome>, Vec<Volume>) {
    let (mut results, mut volumes) = (Vec::with_capacity(found.len()), Vec::new());
    let mut left = Room { stored_bytes: STORED_BYTES_MAX, ..Room::from(bounds.bytes_max) };
    // Each partition has its share, so that one with little for the client does not hold up the others.
    let share = (SCANNED_BYTES_MAX / found.iter().flatten().count().max(1)).max(SCANNED_BYTES_MIN);
    for first in (0..found.len()).step_by(PLANNED_MAX) {
        let places = first..found.len().min(first + PLANNED_MAX);
        let (mut reads, mut asked, mut snapshots) = (Vec::new(), Vec::new(), Vec::new());
        for place in places.clone() {
            let Ok(Readable { shard, view, .. }) = &found[place] else { continue };
            let wanted = &wanted[place];
            // From before the read, and the high watermark from after it: no record of the answer lies outside of them.
            let (before, transactions) = (view.watermarks(), bounds.committed.then(|| view.transactions()));
            let end = if bounds.committed { before.last_stable_offset } else { i64::MAX };
            let bytes_max = wanted.bytes_max.max(0).unsigned_abs() as usize;
            reads.push(PartitionRead {
                partitions: &shard.view,
                view,
                offset: wanted.offset,
                end,
                bytes_max,
            });
            asked.push((place, known[place].offset));
            snapshots.push((before, transactions));
        }
        let fetched: Vec<Result<Fetched, ReadError>> = match selection {
            Some(selection) => read_selected(selection, &reads, &asked, left, share, passed).await,
            None => {
                let fetched =
                    read_partitions(&reads, left.bytes, left.stored_bytes, volumes.is_empty()).await;
                fetched.into_iter().map(|fetched| fetched.map(without_empty_batches)).collect()
            }
        };
        let mut fetched = fetched.into_iter().zip(snapshots);
        for place in places {
            let view = match &found[place] {
                Ok(readable) => &readable.view,
                Err(error) => {
                    results.push(Outcome::error(place, *error));
                    continue;
                }
            };
            let (read, (before, transactions)) = fetched.next().expect("each readable partition was read");
            match read {
                Ok(fetched) => {
                    spend(&mut left, &fetched);
                    if fetched.bytes > 0 {
                        let offsets = fetched.end - known[place].offset;
                        volumes.push(Volume { topic: view.id.topic, bytes: fetched.bytes, offsets });
                    }
                    let (after, log_start) = (view.watermarks(), before.log_start);
                    let aborted = match transactions {
                        Some(transactions) if fetched.bytes > 0 => {
                            transactions.aborted(wanted[place].offset, fetched.end)
                        }
                        _ => Vec::new(),
                    };
                    results.push(Outcome {
                        place,
                        error: ErrorCode::NONE,
                        high_watermark: after.high_watermark,
                        last_stable_offset: after.last_stable_offset,
                        log_start,
                        aborted: aborted.into(),
                        pieces: fetched.pieces,
                    });
                }
                // It may go on in another shard already.
                Err(ReadError::OutOfRange) if view.phase() != Phase::Serving => {
                    results.push(Outcome::error(place, ErrorCode::NOT_LEADER_OR_FOLLOWER));
                }
                Err(error) => results.push(Outcome::error(place, errors::of_read(&error))),
            }
        }
    }
    (results, volumes)
}
