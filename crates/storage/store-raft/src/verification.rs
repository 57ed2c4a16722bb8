//! Before a disk is retired, the other brokers scrub the groups that they share with it. So the cluster does not drop the last intact
//! copy of a value (`docs/adr/0053`).
//!
//! Each call does a short step. The broker keeps the position, so a caller that was interrupted goes on from there.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader};

use crate::{command::ValueName, error::ReplicaError, node::Node, scrub::Scrubbed, wire::bytes};

/// A call begins no further value after this time.
const STEP: Duration = Duration::from_secs(1);
/// A verification is forgotten if no call asks for it for this long.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// How far brokers have verified their replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verification {
    /// The bytes that were read.
    pub bytes: u64,
    /// How many replicas are left.
    pub pending_replicas: u32,
    /// The shards with values that no responding broker has intact.
    pub damaged_shards: BTreeSet<u32>,
}

impl Verification {
    fn encode(&self) -> Bytes {
        bytes(|out| {
            out.u64(self.bytes);
            out.u32(self.pending_replicas);
            out.u32(self.damaged_shards.len() as u32);
            self.damaged_shards.iter().for_each(|shard| out.u32(*shard));
        })
    }

    pub(crate) fn decode(response: Bytes) -> Result<Self, Corrupt> {
        let mut input = PayloadReader::new(response);
        let (bytes, pending_replicas) = (input.u64()?, input.u32()?);
        let damaged_shards = (0..input.count(4)?).map(|_| input.u32()).collect::<Result<_, _>>()?;
        Ok(Self { bytes, pending_replicas, damaged_shards })
    }
}

struct Job {
    /// The last of these is being verified, from `end` down.
    groups: Vec<u32>,
    end: Bound<ValueName>,
    progress: Verification,
    /// The time of the last call, by the monotonic clock.
    called: Duration,
}

/// The verifications of this broker, by the disk that is to be retired.
#[derive(Default)]
pub(crate) struct Verifications(tokio::sync::Mutex<BTreeMap<u64, Job>>);

impl Node {
    /// Handles [`VERIFY`](crate::rpc::VERIFY).
    pub(crate) async fn verify_step(self: &Arc<Self>, leaving: u64) -> Result<Bytes, ReplicaError> {
        let (mut jobs, clock) = (self.verifications.0.lock().await, &self.env.clock);
        let began = clock.monotonic();
        jobs.retain(|_, job| began < job.called + IDLE_MAX);
        let job = jobs.entry(leaving).or_insert_with(|| {
            let [groups, _] = self.settled(0);
            Job { groups, end: Bound::Unbounded, progress: Verification::default(), called: began }
        });
        job.called = began;
        while let Some(&id) = job.groups.last()
            && clock.monotonic() < began + STEP
        {
            let group =
                self.local_group(id).await?.filter(|group| group.members().get_node(&leaving).is_some());
            let value = group.as_ref().and_then(|group| group.last_value(job.end.clone()));
            let Some((group, (name, bytes))) = group.zip(value) else {
                job.groups.pop();
                job.end = Bound::Unbounded;
                continue;
            };
            if self.scrub_value(&group, &name, bytes).await == Scrubbed::Damaged {
                job.progress.damaged_shards.insert(id);
            }
            job.progress.bytes += bytes;
            job.end = Bound::Excluded(name);
        }
        job.progress.pending_replicas = job.groups.len() as u32;
        let response = job.progress.encode();
        // The next try must see a repair.
        if job.groups.is_empty() && !job.progress.damaged_shards.is_empty() {
            jobs.remove(&leaving);
        }
        Ok(response)
    }
}
