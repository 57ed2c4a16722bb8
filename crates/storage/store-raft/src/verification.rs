//! Before a disk is retired, the other brokers scrub the groups that they share with it, so that the cluster does not drop the last intact
//! copy of a value (`docs/adr/0053`).
//!
//! Each call does one short step. The broker remembers the position, so an interrupted caller resumes from there.

use std::{ops::Bound, sync::Arc, time::Duration};

use crate::{
    error::ReplicaError,
    node::Node,
    scrub::ScrubOutcome,
    verification_progress::{Verification, VerificationJob},
};

/// The duration of one step: a call starts no further value after this time.
const STEP_DURATION: Duration = Duration::from_secs(1);
/// A verification's progress is dropped if it gets no call for this long.
const JOB_IDLE_TIMEOUT: Duration = Duration::from_secs(600);

impl Node {
    /// Handles [`Verify`](crate::rpc::Verify).
    pub(crate) async fn verify_step(self: &Arc<Self>, leaving: u64) -> Result<Verification, ReplicaError> {
        let (mut jobs, clock) = (self.verifications.lock().await, &self.env.clock);
        let started = clock.monotonic();
        jobs.retain(|_, job| started < job.last_called + JOB_IDLE_TIMEOUT);
        let job = jobs.entry(leaving).or_insert_with(|| {
            let [groups, _] = self.known_and_settled_groups(0);
            VerificationJob {
                groups,
                end: Bound::Unbounded,
                progress: Verification::default(),
                last_called: started,
            }
        });
        job.last_called = started;
        while let Some(&id) = job.groups.last()
            && clock.monotonic() < started + STEP_DURATION
        {
            let group =
                self.local_group(id).await?.filter(|group| group.members().get_node(&leaving).is_some());
            let value = group.as_ref().and_then(|group| group.last_value(job.end.clone()));
            let Some((group, (name, bytes))) = group.zip(value) else {
                job.groups.pop();
                job.end = Bound::Unbounded;
                continue;
            };
            if self.scrub_value(&group, &name, bytes).await == ScrubOutcome::Damaged {
                job.progress.damaged_shards.insert(id);
            }
            job.progress.bytes += bytes;
            job.end = Bound::Excluded(name);
        }
        job.progress.pending_replicas = job.groups.len() as u32;
        let response = job.progress.clone();
        // Drop a job that found damage, so that the next attempt starts over and sees any repair.
        if job.groups.is_empty() && !job.progress.damaged_shards.is_empty() {
            jobs.remove(&leaving);
        }
        Ok(response)
    }
}
