//! The persisted form of streams groups, in records and snapshots. Tasks are listed by subtopology.

use std::{collections::BTreeMap, sync::Arc};

use klamm_machine::{Codec, Corrupt, Format as _, PayloadReader, PayloadWriter, codec};

use super::{
    HeldTasks, InternalTopic, StreamsChange, StreamsHeader, StreamsMemberChange, StreamsProfile,
    StreamsProgress, Subtopology, TaskAssignment, TaskId, Tasks, Topology, UserEndpoint,
};
use crate::codec::GroupFormat;

/// The adapter of 16-bit integers that are not widened.
enum TwoBytes {}

codec! {
    in GroupFormat;
    struct StreamsChange { header, topology, removed, members }
    struct StreamsHeader {
        epoch, assignment_epoch, assigned_ms, topics_hash, is_ready, standby_replicas, session_timeout_ms, endpoint_epoch,
        shutdown_requester,
    }
    struct Topology { epoch, subtopologies }
    struct Subtopology { sources, repartition_sources, repartition_sinks, changelogs, copartition_groups }
    struct InternalTopic { partitions, replication_factor as TwoBytes, configs }

    struct StreamsMemberChange { profile, progress, target, offsets, end_offsets }
    struct StreamsProfile {
        instance, rack, client_id, client_host, rebalance_timeout_ms, topology_epoch, process, endpoint, tags,
    }
    struct UserEndpoint { host, port as TwoBytes }
    struct StreamsProgress { epoch, previous_epoch, state, assigned, revoking }
    struct HeldTasks { active, standby }
    struct TaskAssignment { active, standby }

    convert i16 as TwoBytes => [u8; 2] { put: |value| value.to_be_bytes(), get: |bytes| Ok(Self::from_be_bytes(bytes)) }
    convert u16 as TwoBytes => [u8; 2] { put: |value| value.to_be_bytes(), get: |bytes| Ok(Self::from_be_bytes(bytes)) }
}

/// Writes a value for each of the tasks, which are sorted by id.
fn put_by_subtopology<'a, T: Codec<GroupFormat> + 'a>(
    out: &mut PayloadWriter,
    tasks: impl Iterator<Item = (&'a TaskId, &'a T)>,
) {
    let tasks: Vec<_> = tasks.collect();
    let subtopologies = || tasks.chunk_by(|a, b| a.0.subtopology == b.0.subtopology);
    out.count(subtopologies().count());
    for tasks in subtopologies() {
        GroupFormat::put(out, &tasks[0].0.subtopology);
        out.count(tasks.len());
        for (task, value) in tasks {
            out.i32(task.partition);
            GroupFormat::put(out, *value);
        }
    }
}

impl<T: Codec<GroupFormat>> Codec<GroupFormat> for BTreeMap<TaskId, T> {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut PayloadWriter) {
        put_by_subtopology(out, self.iter());
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let mut tasks = Self::new();
        for _ in 0..input.count(4)? {
            let subtopology: Arc<str> = GroupFormat::get(input)?;
            for _ in 0..input.count(4)? {
                let task = TaskId { subtopology: Arc::clone(&subtopology), partition: input.i32()? };
                tasks.insert(task, T::get(input)?);
            }
        }
        Ok(tasks)
    }
}

impl Codec<GroupFormat> for Tasks {
    const BYTES_MIN: usize = 4;

    fn put(&self, out: &mut PayloadWriter) {
        put_by_subtopology(out, self.iter().map(|task| (task, &())));
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(GroupFormat::get::<BTreeMap<TaskId, ()>>(input)?.into_keys().collect())
    }
}
