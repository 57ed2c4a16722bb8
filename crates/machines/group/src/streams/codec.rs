//! The persisted form of streams groups, in records and snapshots (format level 3). Tasks are listed by subtopology.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use klamm_machine::{PayloadReader, PayloadWriter};
use klamm_model::{FormatLevel, record_format_level_use};

use super::{
    HeldTasks, InternalTopic, StreamsChange, StreamsHeader, StreamsMemberChange, StreamsProfile,
    StreamsProgress, Subtopology, TaskAssignment, TaskId, Tasks, Topology, UserEndpoint,
};
use crate::{
    InstanceId, MemberId,
    codec::{Decoded, flag, list, option, put_count, put_list, put_option, put_text, text},
    consumer::codec::{member_state, put_member_state},
};

/// The size of a length prefix. Each item of the lists below has at least this size.
const ITEM_BYTES_MIN: usize = 4;

pub(crate) fn put_header(out: &mut PayloadWriter, header: &StreamsHeader) {
    record_format_level_use(FormatLevel::STREAMS_GROUPS);
    out.i32(header.epoch);
    out.i32(header.assignment_epoch);
    put_option(out, header.assigned_ms, PayloadWriter::i64);
    out.u64(header.topics_hash);
    out.u8(header.is_ready.into());
    out.u32(header.standby_replicas);
    out.i32(header.session_timeout_ms);
    out.i32(header.endpoint_epoch);
    put_option(out, header.shutdown_requester.as_ref().map(MemberId::as_str), put_text);
}

pub(crate) fn header(input: &mut PayloadReader) -> Decoded<StreamsHeader> {
    Ok(StreamsHeader {
        epoch: input.i32()?,
        assignment_epoch: input.i32()?,
        assigned_ms: option(input, PayloadReader::i64)?,
        topics_hash: input.u64()?,
        is_ready: flag(input)?,
        standby_replicas: input.u32()?,
        session_timeout_ms: input.i32()?,
        endpoint_epoch: input.i32()?,
        shutdown_requester: option(input, text)?,
    })
}

fn put_map<T>(out: &mut PayloadWriter, map: &BTreeMap<Arc<str>, T>, put: impl Fn(&mut PayloadWriter, &T)) {
    put_count(out, map.len());
    for (key, value) in map {
        put_text(out, key);
        put(out, value);
    }
}

fn map<T>(
    input: &mut PayloadReader,
    read: impl Fn(&mut PayloadReader) -> Decoded<T>,
) -> Decoded<BTreeMap<Arc<str>, T>> {
    list(input, ITEM_BYTES_MIN, |input| Ok((text(input)?, read(input)?)))
}

fn put_names(out: &mut PayloadWriter, names: &BTreeSet<Arc<str>>) {
    put_count(out, names.len());
    names.iter().for_each(|name| put_text(out, name));
}

fn names(input: &mut PayloadReader) -> Decoded<BTreeSet<Arc<str>>> {
    list(input, ITEM_BYTES_MIN, text::<Arc<str>>)
}

fn put_internal_topic(out: &mut PayloadWriter, topic: &InternalTopic) {
    out.i32(topic.partitions);
    out.raw(&topic.replication_factor.to_be_bytes());
    put_map(out, &topic.configs, |out, value| put_text(out, value));
}

fn internal_topic(input: &mut PayloadReader) -> Decoded<InternalTopic> {
    Ok(InternalTopic {
        partitions: input.i32()?,
        replication_factor: i16::from_be_bytes(input.array()?),
        configs: map(input, text)?,
    })
}

pub(crate) fn put_topology(out: &mut PayloadWriter, topology: &Topology) {
    out.i32(topology.epoch);
    put_map(out, &topology.subtopologies, |out, subtopology| {
        put_names(out, &subtopology.sources);
        put_map(out, &subtopology.repartition_sources, put_internal_topic);
        put_names(out, &subtopology.repartition_sinks);
        put_map(out, &subtopology.changelogs, put_internal_topic);
        put_count(out, subtopology.copartition_groups.len());
        subtopology.copartition_groups.iter().for_each(|group| put_names(out, group));
    });
}

pub(crate) fn topology(input: &mut PayloadReader) -> Decoded<Arc<Topology>> {
    let epoch = input.i32()?;
    let subtopologies = map(input, |input| {
        Ok(Subtopology {
            sources: names(input)?,
            repartition_sources: map(input, internal_topic)?,
            repartition_sinks: names(input)?,
            changelogs: map(input, internal_topic)?,
            copartition_groups: list(input, ITEM_BYTES_MIN, names)?,
        })
    })?;
    Ok(Arc::new(Topology { epoch, subtopologies }))
}

/// Writes a value for each of the tasks, which are sorted by id.
fn put_task_map<'a, T: Copy + 'a>(
    out: &mut PayloadWriter,
    tasks: impl IntoIterator<Item = (&'a TaskId, &'a T)>,
    put: impl Fn(&mut PayloadWriter, T),
) {
    let tasks: Vec<_> = tasks.into_iter().collect();
    let subtopologies: Vec<_> = tasks.chunk_by(|a, b| a.0.subtopology == b.0.subtopology).collect();
    put_list(out, &subtopologies, |out, tasks| {
        put_text(out, &tasks[0].0.subtopology);
        put_list(out, tasks, |out, (task, value)| {
            out.i32(task.partition);
            put(out, **value);
        });
    });
}

fn task_map<T>(
    input: &mut PayloadReader,
    read: impl Fn(&mut PayloadReader) -> Decoded<T>,
) -> Decoded<BTreeMap<TaskId, T>> {
    let mut tasks = BTreeMap::new();
    for _ in 0..input.count(ITEM_BYTES_MIN)? {
        let subtopology: Arc<str> = text(input)?;
        for _ in 0..input.count(ITEM_BYTES_MIN)? {
            let task = TaskId { subtopology: Arc::clone(&subtopology), partition: input.i32()? };
            tasks.insert(task, read(input)?);
        }
    }
    Ok(tasks)
}

fn put_tasks(out: &mut PayloadWriter, tasks: &Tasks) {
    put_task_map(out, tasks.iter().map(|task| (task, &())), |_, ()| ());
}

fn tasks(input: &mut PayloadReader) -> Decoded<Tasks> {
    Ok(task_map(input, |_| Ok(()))?.into_keys().collect())
}

fn put_profile(out: &mut PayloadWriter, profile: &StreamsProfile) {
    put_option(out, profile.instance.as_ref().map(InstanceId::as_str), put_text);
    put_option(out, profile.rack.as_deref(), put_text);
    put_text(out, &profile.client_id);
    put_text(out, &profile.client_host);
    out.i32(profile.rebalance_timeout_ms);
    out.i32(profile.topology_epoch);
    put_text(out, &profile.process);
    put_option(out, profile.endpoint.as_ref(), |out, endpoint| {
        put_text(out, &endpoint.host);
        out.raw(&endpoint.port.to_be_bytes());
    });
    put_map(out, &profile.tags, |out, value| put_text(out, value));
}

fn profile(input: &mut PayloadReader) -> Decoded<StreamsProfile> {
    Ok(StreamsProfile {
        instance: option(input, text)?,
        rack: option(input, text)?,
        client_id: text(input)?,
        client_host: text(input)?,
        rebalance_timeout_ms: input.i32()?,
        topology_epoch: input.i32()?,
        process: text(input)?,
        endpoint: option(input, |input| {
            Ok(UserEndpoint { host: text(input)?, port: u16::from_be_bytes(input.array()?) })
        })?,
        tags: map(input, text)?,
    })
}

fn put_progress(out: &mut PayloadWriter, progress: &StreamsProgress) {
    out.i32(progress.epoch);
    out.i32(progress.previous_epoch);
    put_member_state(out, progress.state);
    for held in [&progress.assigned, &progress.revoking] {
        put_task_map(out, &held.active, PayloadWriter::i32);
        put_tasks(out, &held.standby);
    }
}

fn held_tasks(input: &mut PayloadReader) -> Decoded<HeldTasks> {
    Ok(HeldTasks { active: task_map(input, PayloadReader::i32)?, standby: tasks(input)? })
}

fn progress(input: &mut PayloadReader) -> Decoded<StreamsProgress> {
    Ok(StreamsProgress {
        epoch: input.i32()?,
        previous_epoch: input.i32()?,
        state: member_state(input)?,
        assigned: held_tasks(input)?,
        revoking: held_tasks(input)?,
    })
}

pub(crate) fn put_member(out: &mut PayloadWriter, member: &StreamsMemberChange) {
    put_option(out, member.profile.as_deref(), put_profile);
    put_option(out, member.progress.as_deref(), put_progress);
    put_option(out, member.target.as_deref(), |out, target| {
        put_tasks(out, &target.active);
        put_tasks(out, &target.standby);
    });
    for offsets in [&member.offsets, &member.end_offsets] {
        put_option(out, offsets.as_deref(), |out, offsets| put_task_map(out, offsets, PayloadWriter::i64));
    }
}

pub(crate) fn member(input: &mut PayloadReader) -> Decoded<StreamsMemberChange> {
    let target =
        |input: &mut PayloadReader| Ok(TaskAssignment { active: tasks(input)?, standby: tasks(input)? });
    let offsets = |input: &mut PayloadReader| task_map(input, PayloadReader::i64);
    Ok(StreamsMemberChange {
        profile: option(input, profile)?.map(Arc::new),
        progress: option(input, progress)?.map(Arc::new),
        target: option(input, target)?.map(Arc::new),
        offsets: option(input, offsets)?.map(Arc::new),
        end_offsets: option(input, offsets)?.map(Arc::new),
    })
}

pub(crate) fn put_change(out: &mut PayloadWriter, change: &StreamsChange) {
    put_header(out, &change.header);
    put_option(out, change.topology.as_deref(), put_topology);
    put_list(out, &change.removed, |out, id| put_text(out, id.as_str()));
    put_list(out, &change.members, |out, (id, member)| {
        put_text(out, id.as_str());
        put_member(out, member);
    });
}

pub(crate) fn change(input: &mut PayloadReader) -> Decoded<StreamsChange> {
    Ok(StreamsChange {
        header: header(input)?,
        topology: option(input, topology)?,
        removed: list(input, ITEM_BYTES_MIN, text::<MemberId>)?,
        members: list(input, ITEM_BYTES_MIN, |input| Ok((text(input)?, member(input)?)))?,
    })
}
