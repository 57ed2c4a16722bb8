//! Copies the committed offsets of groups with their metadata, and the start offsets of share groups. Leader epochs are omitted, because
//! the source's epochs would make consumers conclude that the log was truncated.
//!
//! A round first reads all groups on both sides, then stores the `marks` of the offsets that it will write, and then commits them. It
//! deletes no offsets, because the source's offsets of a group that has moved here expire; it reports them.

mod committed;
mod configs;
mod marks;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use klamm_client::{At, Client, Error, ErrorCode, GroupType, ListedGroup, Metadata, TopicPartition};
use klamm_model::Offset;

use self::{
    committed::Offsets,
    configs::MirroredGroup,
    marks::{MARK_KEY_PREFIX, Positions, group_of, mark_changes, marks_by_topic},
};
use super::{RoundOutcome, RoundPurpose, SYNC_CONCURRENCY, SyncRound, SyncState, summarize_names};
use crate::{error::SyncError, findings::Finding};

/// The errors with which a commit is rejected if the local group has members, or is of another type.
const GROUP_IN_USE_ERRORS: [ErrorCode; 5] = [
    ErrorCode::UNKNOWN_MEMBER_ID,
    ErrorCode::REBALANCE_IN_PROGRESS,
    ErrorCode::ILLEGAL_GENERATION,
    ErrorCode::NON_EMPTY_GROUP,
    ErrorCode::GROUP_ID_NOT_FOUND,
];

/// Decides whether to commit `source`, the source's offset clamped to the copied end. `here` is the local committed offset, and `written`
/// is the one that the mirror last wrote.
fn should_commit(source: Offset, here: Option<Offset>, written: Option<Offset>) -> bool {
    match (here, written) {
        (None, _) => true,
        // Only the mirror has changed the local offset, so follow the source, even backward after a reset.
        (Some(here), Some(written)) if here == written => true,
        // Another client has changed the local offset, and the source's offset is unchanged.
        (Some(_), Some(written)) if source == written => false,
        (Some(here), _) => source >= here,
    }
}

fn positions(offsets: &Offsets) -> Positions {
    offsets.iter().map(|(topic_partition, (offset, _))| (topic_partition.clone(), *offset)).collect()
}

/// The mirror's marks in the cluster's metadata, and the groups that they belong to.
struct StoredMarks {
    keys: BTreeSet<String>,
    groups: BTreeSet<String>,
}

/// The comparison of one group's offsets in the mirrored partitions.
#[derive(Default)]
struct GroupComparison {
    /// The mirrored topics in which the group has offsets at the source.
    topics: Vec<String>,
    is_active: bool,
    is_clamped: bool,
    /// True if the source denied access to the group's offsets.
    is_denied: bool,
    /// The local offsets.
    here: Positions,
    /// The local offsets that the mirror wrote, or that equal the source's.
    written: Positions,
    /// The source's offsets that are to be committed here.
    changed: Offsets,
    /// The partitions whose different local offset is kept, each with the source's offset if it has one.
    kept: BTreeMap<TopicPartition, Option<Offset>>,
}

impl GroupComparison {
    /// Compares the offsets of a group. `remembered` are those that this controller last wrote, and `marks` are the mirror's stored marks.
    fn compare(
        &mut self,
        group: &str,
        (source, here): (Offsets, &Offsets),
        remembered: Option<&Positions>,
        marks: &BTreeSet<String>,
    ) {
        self.here = positions(here);
        let mut marked = marks_by_topic(group, &self.here);
        marked.retain(|_, mark| marks.contains(mark.as_str()));
        let last_written =
            |topic_partition: &TopicPartition| match marked.contains_key(&topic_partition.topic) {
                true => here.get(topic_partition).map(|(offset, _)| *offset),
                false => remembered.and_then(|remembered| remembered.get(topic_partition)).copied(),
            };
        for (topic_partition, committed) in here {
            if last_written(topic_partition) == Some(committed.0)
                || source.get(topic_partition) == Some(committed)
            {
                self.written.insert(topic_partition.clone(), committed.0);
            }
            if !source.contains_key(topic_partition) {
                self.kept.insert(topic_partition.clone(), None);
            }
        }
        for (topic_partition, committed) in source {
            let local = here.get(&topic_partition);
            if local == Some(&committed) {
                continue;
            }
            if should_commit(committed.0, local.map(|(offset, _)| *offset), last_written(&topic_partition)) {
                self.changed.insert(topic_partition, committed);
            } else {
                self.kept.insert(topic_partition, Some(committed.0));
            }
        }
    }

    /// Returns the marks of the local offsets before and after the commit, for the topics in which all of them are the mirror's.
    fn marks(&self, group: &str) -> Vec<String> {
        let (mut after, mut marks) = (self.here.clone(), Vec::new());
        after.extend(positions(&self.changed));
        for (offsets, is_after) in [(&self.here, false), (&after, true)] {
            let mut by_topic = marks_by_topic(group, offsets);
            for topic_partition in offsets.keys() {
                let is_replaced = is_after && self.changed.contains_key(topic_partition);
                if !is_replaced && !self.written.contains_key(topic_partition) {
                    by_topic.remove(&topic_partition.topic);
                }
            }
            marks.extend(by_topic.into_values());
        }
        marks
    }

    /// Returns the finding for the local offsets that are kept, if there are any.
    fn finding(&self, group: &str) -> Option<Finding> {
        let format_offset =
            |offset: Option<&Offset>| offset.map_or_else(|| "none".to_owned(), ToString::to_string);
        let describe = |(topic_partition, source): (&TopicPartition, &Option<Offset>)| {
            let (here, source) =
                (format_offset(self.here.get(topic_partition)), format_offset(source.as_ref()));
            format!("{topic_partition} ({here} here, {source} at the source)")
        };
        let described: Vec<String> = self.kept.iter().map(describe).collect();
        let mut topics: Vec<String> =
            self.kept.keys().map(|topic_partition| topic_partition.topic.clone()).collect();
        topics.dedup();
        let reason = format!(
            "its offsets differ in {}; delete the group here to follow the source",
            summarize_names(&described)
        );
        (!topics.is_empty()).then(|| Finding::new(format!("group:{group}"), reason).only_for(topics))
    }
}

impl SyncRound<'_> {
    pub(super) async fn sync_groups(
        &self,
        metadata: &Metadata,
        partitions: &BTreeSet<TopicPartition>,
        sync_state: &mut SyncState,
        outcome: &mut RoundOutcome,
    ) -> Result<(), SyncError> {
        let mut groups = self.source.groups().await.map_err(SyncError::Source)?;
        // Both the old and the new coordinator may list a group that is moving.
        groups.dedup_by(|one, other| one.id == other.id);
        let mut ends: Positions =
            partitions.iter().map(|topic_partition| (topic_partition.clone(), 0)).collect();
        if !self.is_dry_run() && !groups.is_empty() {
            self.target.refresh(None, false).await.map_err(SyncError::Target)?;
            ends = self.target.offsets(partitions, At::Latest, false).await.map_err(SyncError::Target)?;
        }
        let stored_marks = self.imported_keys(MARK_KEY_PREFIX);
        let marked: BTreeSet<String> = stored_marks.iter().filter_map(|mark| group_of(mark)).collect();
        let mut local = match self.compares_everything() {
            true => self.target.groups().await.map_err(SyncError::Target)?,
            false => marked.iter().map(|id| unlisted_group(id)).collect(),
        };
        local.retain(|local| groups.binary_search_by(|group| group.id.cmp(&local.id)).is_err());
        sync_state.written.retain(|id, _| groups.binary_search_by(|group| group.id.cmp(id)).is_ok());
        let stored = StoredMarks { keys: stored_marks, groups: marked };
        let (mut compared, mut unread, mut denied) = (Vec::new(), BTreeSet::new(), Vec::new());
        let mut chunks: Vec<(&[ListedGroup], bool)> =
            groups.chunks(SYNC_CONCURRENCY).map(|chunk| (chunk, true)).collect();
        chunks.extend(local.chunks(SYNC_CONCURRENCY).map(|chunk| (chunk, false)));
        for (chunk, is_at_source) in chunks {
            let results = join_all(chunk.iter().map(|group| {
                self.compare_group(group, is_at_source, &ends, sync_state.written.get(&group.id), &stored)
            }))
            .await;
            for (group, result) in chunk.iter().zip(results) {
                let id = group.id.as_str();
                match result {
                    Ok(comparison) if comparison.is_denied => {
                        denied.push(id);
                        unread.insert(id);
                    }
                    Ok(comparison) => compared.push((group, comparison)),
                    Err(reason) => {
                        outcome.errors.push(format!("the offsets of group {id} are not copied: {reason}"));
                        unread.insert(id);
                    }
                }
            }
        }
        if compared.iter().any(|(_, comparison)| !comparison.changed.is_empty()) {
            // Offsets are read by name. Those of a topic that was recreated during this round do not refer to the copied records.
            let current = self.source.refresh(None, false).await.map_err(SyncError::Source)?;
            let is_recreated = |name: &str| {
                metadata
                    .topics
                    .get(name)
                    .zip(current.topics.get(name))
                    .is_some_and(|(old, new)| old.id != new.id)
            };
            for (_, comparison) in &mut compared {
                comparison.changed.retain(|topic_partition, _| !is_recreated(&topic_partition.topic));
            }
        }
        if !self.is_dry_run() {
            let needed: BTreeSet<String> =
                compared.iter().flat_map(|(group, comparison)| comparison.marks(&group.id)).collect();
            // Commit even if this fails: without its marks, a new controller reports a rewind instead of following it.
            if let Err(error) =
                self.host.change(self.name, mark_changes(&stored.keys, &needed, &unread)).await
            {
                outcome.errors.push(format!("the copied offsets can't be recorded: {error}"));
            }
        }
        let configured = mirrored_streams_groups(&compared);
        self.commit_groups(compared, sync_state, outcome).await;
        Box::pin(self.sync_group_configs(&configured, unread, outcome)).await;
        if !denied.is_empty() {
            let groups = summarize_names(&denied);
            outcome
                .plan
                .warnings
                .push(format!("offsets are not copied of groups that the mirror may not describe: {groups}"));
        }
        for id in denied {
            outcome
                .findings
                .push(Finding::new(format!("group:{id}"), "the mirror may not describe it at the source"));
        }
        Ok(())
    }

    /// Reads a group's offsets on both sides, and compares them. `ends` has the local end offset of each mirrored partition.
    async fn compare_group(
        &self,
        group: &ListedGroup,
        is_at_source: bool,
        ends: &Positions,
        remembered: Option<&Positions>,
        marks: &StoredMarks,
    ) -> Result<GroupComparison, SyncError> {
        let is_final = self.purpose == RoundPurpose::BeforePromotion;
        let fetched = match is_at_source {
            true => read_group_offsets(self.source, group, is_final).await,
            false => Ok(Offsets::new()),
        };
        if fetched.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::GROUP_AUTHORIZATION_FAILED)) {
            return Ok(GroupComparison { is_denied: true, ..GroupComparison::default() });
        }
        let mut source_offsets = fetched.map_err(SyncError::Source)?;
        let is_clamped = source_offsets
            .iter()
            .any(|(topic_partition, (offset, _))| ends.get(topic_partition).is_some_and(|end| offset > end));
        source_offsets.retain(|topic_partition, (offset, _)| {
            ends.get(topic_partition).inspect(|end| *offset = (**end).min(*offset)).is_some()
        });
        let mut comparison = GroupComparison {
            topics: source_offsets.keys().map(|topic_partition| topic_partition.topic.clone()).collect(),
            is_clamped,
            ..GroupComparison::default()
        };
        comparison.topics.dedup();
        let is_relevant =
            !source_offsets.is_empty() || self.compares_everything() || marks.groups.contains(&group.id);
        if self.is_dry_run() || !is_relevant {
            return Ok(comparison);
        }
        comparison.is_active = is_final
            && !source_offsets.is_empty()
            && self.is_active(group).await.map_err(SyncError::Source)?;
        let mut here = read_group_offsets(self.target, group, false).await.map_err(SyncError::Target)?;
        here.retain(|topic_partition, _| ends.contains_key(topic_partition));
        comparison.compare(&group.id, (source_offsets, &here), remembered, &marks.keys);
        Ok(comparison)
    }

    /// Commits the changed offsets of all groups, and adds the results to `outcome`.
    async fn commit_groups(
        &self,
        mut compared: Vec<(&ListedGroup, GroupComparison)>,
        sync_state: &mut SyncState,
        outcome: &mut RoundOutcome,
    ) {
        let (mut differing, mut deleted) = (Vec::new(), Vec::new());
        for chunk in compared.chunks_mut(SYNC_CONCURRENCY) {
            let mut commits = Vec::new();
            for (group, comparison) in chunk.iter_mut() {
                commits.push(self.commit_group(group, comparison));
            }
            let results = join_all(commits).await;
            for ((ListedGroup { id, .. }, comparison), result) in chunk.iter().zip(results) {
                if let Err(reason) = result {
                    outcome.errors.push(format!("the offsets of group {id} are not copied: {reason}"));
                }
                outcome.plan.groups += u64::from(!comparison.topics.is_empty());
                outcome.has_clamped_offsets |= comparison.is_clamped;
                outcome
                    .active_groups
                    .extend(comparison.is_active.then(|| (id.clone(), comparison.topics.clone())));
                outcome.findings.extend(comparison.finding(id));
                differing.extend(comparison.kept.values().any(Option::is_some).then(|| id.clone()));
                deleted.extend(comparison.kept.values().any(Option::is_none).then(|| id.clone()));
                sync_state.written.entry(id.clone()).or_default().extend(comparison.written.clone());
            }
        }
        if !deleted.is_empty() {
            let groups = summarize_names(&deleted);
            outcome.plan.warnings.push(format!("groups keep offsets here that the source lacks: {groups}"));
        }
        if !differing.is_empty() {
            let groups = summarize_names(&differing);
            outcome.plan.warnings.push(format!(
                "groups that are in use here keep their own offsets, not the source's: {groups}"
            ));
        }
    }

    async fn commit_group(
        &self,
        group: &ListedGroup,
        comparison: &mut GroupComparison,
    ) -> Result<(), SyncError> {
        if comparison.changed.is_empty() {
            return Ok(());
        }
        let offsets = positions(&comparison.changed);
        let committed = match is_share_group(group) {
            true => self.target.set_share_offsets(&group.id, &offsets).await,
            false => committed::commit_offsets(self.target, &group.id, &comparison.changed).await,
        };
        match committed {
            Ok(()) => comparison.written.extend(offsets),
            Err(error) if error.code().is_some_and(|code| GROUP_IN_USE_ERRORS.contains(&code)) => comparison
                .kept
                .extend(offsets.into_iter().map(|(topic_partition, offset)| (topic_partition, Some(offset)))),
            Err(error) => return Err(SyncError::Target(error)),
        }
        Ok(())
    }

    async fn is_active(&self, group: &ListedGroup) -> Result<bool, Error> {
        // Kafka before 2.6 does not list group states, so describe the group instead.
        if group.state.is_empty() {
            return Ok(self
                .source
                .describe_group(&group.id)
                .await?
                .is_some_and(|group| !group.members.is_empty()));
        }
        Ok(!["empty", "dead"].iter().any(|state| group.state.eq_ignore_ascii_case(state)))
    }
}

/// Returns a consumer group of which only the id is known.
fn unlisted_group(id: &str) -> ListedGroup {
    ListedGroup { id: id.to_owned(), state: String::new(), kind: String::new(), protocol: String::new() }
}

/// Returns the streams groups that have offsets in mirrored topics at the source.
fn mirrored_streams_groups(compared: &[(&ListedGroup, GroupComparison)]) -> Vec<MirroredGroup> {
    compared
        .iter()
        .filter(|(group, comparison)| {
            group.group_type() == Some(GroupType::Streams) && !comparison.topics.is_empty()
        })
        .map(|(group, comparison)| MirroredGroup { id: group.id.clone(), topics: comparison.topics.clone() })
        .collect()
}

fn is_share_group(group: &ListedGroup) -> bool {
    group.group_type() == Some(GroupType::Share)
}

async fn read_group_offsets(client: &Client, group: &ListedGroup, is_stable: bool) -> Result<Offsets, Error> {
    let offsets = match is_share_group(group) {
        true => client
            .share_offsets(&group.id)
            .await
            .map(|all| all.into_iter().map(|one| (one.of, (one.start, String::new()))).collect()),
        false => committed::fetch_offsets(client, &group.id, is_stable).await,
    };
    match offsets {
        Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(Offsets::new()),
        offsets => offsets,
    }
}

#[cfg(test)]
#[test]
fn never_rewinds_a_group_that_advanced_locally() {
    // Each case is the source's offset, the local offset, and the offset that the mirror last wrote.
    for (source, here, written) in [
        (5, None, None),
        (5, None, Some(5)),
        (9, Some(5), None),
        (2, Some(5), Some(5)),
        (9, Some(7), Some(5)),
    ] {
        assert!(should_commit(source, here, written), "{source} {here:?} {written:?}");
    }
    for (source, here, written) in [(5, Some(9), None), (6, Some(9), Some(5)), (5, Some(0), Some(5))] {
        assert!(!should_commit(source, here, written), "{source} {here:?} {written:?}");
    }
}
