//! Copies the committed offsets of groups with their metadata, and the start offsets of share groups. Leader epochs are omitted, because
//! the source's epochs would make consumers conclude that the log was truncated.

mod committed;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use klamm_client::{At, Client, Error, ErrorCode, GroupType, ListedGroup, TopicPartition};
use klamm_model::Offset;

use self::committed::Offsets;
use super::{RoundOutcome, RoundPurpose, SYNC_CONCURRENCY, SyncRound, SyncState, summarize_names};
use crate::error::SyncError;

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

/// The result of synchronizing one group.
#[derive(Default)]
struct GroupSyncResult {
    topics: Vec<String>,
    is_active: bool,
    written: BTreeMap<TopicPartition, Offset>,
    /// True if the group has different local offsets, which are kept.
    differs: bool,
    is_clamped: bool,
    /// True if the source denied access to the group's offsets.
    is_denied: bool,
}

impl SyncRound<'_> {
    pub(super) async fn sync_groups(
        &self,
        partitions: &BTreeSet<TopicPartition>,
        sync_state: &mut SyncState,
        outcome: &mut RoundOutcome,
    ) -> Result<(), SyncError> {
        let groups = self.source.groups().await.map_err(SyncError::Source)?;
        let mut ends: BTreeMap<_, _> =
            partitions.iter().map(|topic_partition| (topic_partition.clone(), 0)).collect();
        if !self.is_dry_run() && !groups.is_empty() {
            self.target.refresh(None, false).await.map_err(SyncError::Target)?;
            ends = self.target.offsets(partitions, At::Latest, false).await.map_err(SyncError::Target)?;
        }
        sync_state.written.retain(|id, _| groups.binary_search_by(|group| group.id.cmp(id)).is_ok());
        let (mut differing, mut denied) = (Vec::new(), Vec::new());
        for chunk in groups.chunks(SYNC_CONCURRENCY) {
            let results = join_all(
                chunk.iter().map(|group| self.sync_group(group, &ends, sync_state.written.get(&group.id))),
            )
            .await;
            for (ListedGroup { id, .. }, result) in chunk.iter().zip(results) {
                match result {
                    Ok(synced) if synced.topics.is_empty() => denied.extend(synced.is_denied.then_some(id)),
                    Ok(GroupSyncResult { topics, is_active, written, differs, is_clamped, .. }) => {
                        outcome.plan.groups += 1;
                        outcome.has_clamped_offsets |= is_clamped;
                        outcome.active_groups.extend(is_active.then(|| (id.clone(), topics)));
                        sync_state.written.entry(id.clone()).or_default().extend(written);
                        differing.extend(differs.then_some(id));
                    }
                    Err(reason) => {
                        outcome.errors.push(format!("the offsets of group {id} are not copied: {reason}"))
                    }
                }
            }
        }
        if !denied.is_empty() {
            let groups = summarize_names(&denied);
            outcome
                .plan
                .warnings
                .push(format!("offsets are not copied of groups that the mirror may not describe: {groups}"));
        }
        if !differing.is_empty() {
            let groups = summarize_names(&differing);
            outcome.plan.warnings.push(format!(
                "groups that are in use here keep their own offsets, not the source's: {groups}"
            ));
        }
        Ok(())
    }

    async fn sync_group(
        &self,
        group: &ListedGroup,
        ends: &BTreeMap<TopicPartition, Offset>,
        written: Option<&BTreeMap<TopicPartition, Offset>>,
    ) -> Result<GroupSyncResult, SyncError> {
        let (id, is_share) = (group.id.as_str(), group.group_type() == Some(GroupType::Share));
        let fetched =
            read_group_offsets(self.source, id, is_share, self.purpose == RoundPurpose::BeforePromotion)
                .await;
        if fetched.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::GROUP_AUTHORIZATION_FAILED)) {
            return Ok(GroupSyncResult { is_denied: true, ..GroupSyncResult::default() });
        }
        let mut source_offsets = fetched.map_err(SyncError::Source)?;
        let is_clamped = source_offsets
            .iter()
            .any(|(topic_partition, (offset, _))| ends.get(topic_partition).is_some_and(|end| offset > end));
        source_offsets.retain(|topic_partition, (offset, _)| {
            ends.get(topic_partition).inspect(|end| *offset = (**end).min(*offset)).is_some()
        });
        let mut synced = GroupSyncResult {
            topics: source_offsets.keys().map(|topic_partition| topic_partition.topic.clone()).collect(),
            is_clamped,
            ..GroupSyncResult::default()
        };
        synced.topics.dedup();
        if source_offsets.is_empty() || self.is_dry_run() {
            return Ok(synced);
        }
        synced.is_active = self.purpose == RoundPurpose::BeforePromotion
            && self.is_active(group).await.map_err(SyncError::Source)?;
        let here = read_group_offsets(self.target, id, is_share, false).await.map_err(SyncError::Target)?;
        let mut changed = Offsets::new();
        for (topic_partition, committed) in source_offsets {
            let (here, written) =
                (here.get(&topic_partition), written.and_then(|written| written.get(&topic_partition)));
            if here == Some(&committed) {
                synced.written.insert(topic_partition, committed.0);
            } else if should_commit(committed.0, here.map(|(offset, _)| *offset), written.copied()) {
                changed.insert(topic_partition, committed);
            } else {
                synced.differs = true;
            }
        }
        if changed.is_empty() {
            return Ok(synced);
        }
        let offsets: BTreeMap<_, _> =
            changed.iter().map(|(topic_partition, (offset, _))| (topic_partition.clone(), *offset)).collect();
        let committed = match is_share {
            true => self.target.set_share_offsets(id, &offsets).await,
            false => committed::commit_offsets(self.target, id, &changed).await,
        };
        match committed {
            Ok(()) => synced.written.extend(offsets),
            Err(error) if error.code().is_some_and(|code| GROUP_IN_USE_ERRORS.contains(&code)) => {
                synced.differs = true
            }
            Err(error) => return Err(SyncError::Target(error)),
        }
        Ok(synced)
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

async fn read_group_offsets(
    client: &Client,
    group: &str,
    is_share: bool,
    is_stable: bool,
) -> Result<Offsets, Error> {
    let offsets = match is_share {
        true => client
            .share_offsets(group)
            .await
            .map(|all| all.into_iter().map(|one| (one.of, (one.start, String::new()))).collect()),
        false => committed::fetch_offsets(client, group, is_stable).await,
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
