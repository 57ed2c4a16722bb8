//! The state of lanes: their queues at a proxy, for `relay`, and their turns at an owner, for `staged`.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use klamm_env::{LogLimit, MemoryPool, watch};
use klamm_model::BrokerId;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::{
    failed_batches::FailedBatches,
    refusal::BatchRejection,
    staged_format::{Outcome, StagedRequest},
};
use crate::cluster::calls::StagedReference;

/// A call takes no further request once it has this size.
const CALL_BYTES: usize = 8 << 20;
pub(super) const APPEND_TIMEOUT: Duration = Duration::from_secs(20);
/// A lane without calls is forgotten after this time, or up to twice that.
const LANE_TTL: Duration = Duration::from_secs(60);
/// The most staged bytes that are being read or appended. A single larger call is accepted.
const IN_FLIGHT_BYTES_MAX: usize = 256 << 20;

/// An owner, and whether the requests are transactional. Those can wait for a coordinator, which must not delay the others.
pub(super) type LaneKey = (BrokerId, bool);
pub(super) type RelayResult = Result<Vec<Outcome>, BatchRejection>;

/// The lanes of a proxy.
pub(crate) struct RelayLanes {
    pub(super) queues: Mutex<BTreeMap<LaneKey, LaneQueue>>,
    /// The number of lanes that have failed. It changes only while `queues` is locked.
    pub(super) failures: AtomicU64,
    pub(super) log_limit: LogLimit,
}

#[derive(Default)]
pub(super) struct LaneQueue {
    pub(super) requests: VecDeque<(StagedRequest, oneshot::Sender<RelayResult>)>,
    pub(super) bytes: usize,
    pub(super) wake: Arc<Notify>,
}

/// The requests of one call: the number of batches of each, and the receiver of their outcomes.
pub(super) type Callers = Vec<(usize, oneshot::Sender<RelayResult>)>;

impl RelayLanes {
    pub(crate) fn new() -> Self {
        Self { queues: Mutex::default(), failures: AtomicU64::new(0), log_limit: LogLimit::once_per_minute() }
    }
}

pub(super) fn request_bytes(request: &StagedRequest) -> usize {
    request.batches.iter().map(|staged| staged.batch.bytes().len()).sum()
}

impl LaneQueue {
    pub(super) fn purge(&mut self) {
        self.requests.retain(|(_, caller)| !caller.is_closed());
        self.bytes = self.requests.iter().map(|(request, _)| request_bytes(request)).sum();
    }

    pub(super) fn take_call(&mut self) -> (Vec<StagedRequest>, Callers) {
        let (mut requests, mut callers, before) = (Vec::new(), Vec::new(), self.bytes);
        while before - self.bytes < CALL_BYTES
            && let Some((request, caller)) = self.requests.pop_front()
        {
            self.bytes -= request_bytes(&request);
            callers.push((request.batches.len(), caller));
            requests.push(request);
        }
        (requests, callers)
    }
}

/// The number of the call that may queue its batches, and whether it has started to.
pub(super) type Turn = (u64, bool);

/// An owner's state for the calls of all proxies.
pub(crate) struct StagedAppends {
    lanes: Mutex<Lanes>,
    /// The batches that this owner has refused. Their successors can be on the way before the proxy knows.
    pub(super) failed_batches: Mutex<FailedBatches>,
    pub(super) memory: Arc<MemoryPool>,
}

#[derive(Default)]
struct Lanes {
    /// For each lane, its turn, and the monotonic time of its last call.
    turns: BTreeMap<u64, (watch::Sender<Turn>, Duration)>,
    next_sweep: Duration,
}

impl StagedAppends {
    pub(crate) fn new() -> Self {
        let (lanes, failed_batches) = Default::default();
        Self { lanes, failed_batches, memory: MemoryPool::new(IN_FLIGHT_BYTES_MAX) }
    }

    pub(super) fn turn_of(&self, reference: &StagedReference, now: Duration) -> watch::Sender<Turn> {
        let mut lanes = self.lanes.lock();
        if now >= lanes.next_sweep {
            lanes.turns.retain(|_, (_, used)| now < *used + LANE_TTL);
            lanes.next_sweep = now + LANE_TTL;
        }
        let (turn, used) =
            lanes.turns.entry(reference.lane).or_insert_with(|| (watch::Sender::new((0, false)), now));
        *used = now;
        turn.send_modify(|turn| *turn = (reference.completed, false).max(*turn));
        turn.clone()
    }
}
