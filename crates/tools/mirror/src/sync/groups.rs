//! Copies the committed offsets of groups with their metadata, and the start offsets of share groups. Leader epochs are left out: those
//! of the source would look like a truncated log.

mod committed;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use klamm_client::{At, Client, Error, ErrorCode, GroupType, ListedGroup, TopicPartition};
use klamm_model::Offset;

use self::committed::Offsets;
use super::{AT_ONCE, Memory, Outcome, Purpose, Round, some_of};
use crate::error::SyncError;

/// The refusals of a group that has members, or is of another type.
const IN_USE: [ErrorCode; 5] = [
    ErrorCode::UNKNOWN_MEMBER_ID,
    ErrorCode::REBALANCE_IN_PROGRESS,
    ErrorCode::ILLEGAL_GENERATION,
    ErrorCode::NON_EMPTY_GROUP,
    ErrorCode::GROUP_ID_NOT_FOUND,
];

/// Whether to commit the source's offset, cut to the copied end. `written` is what the mirror last left here.
fn follows(wanted: Offset, here: Option<Offset>, written: Option<Offset>) -> bool {
    match (here, written) {
        (None, _) => true,
        // Nobody else has changed it, so it also follows a reset.
        (Some(here), Some(written)) if here == written => true,
        // Somebody has, and the source has no news.
        (Some(_), Some(written)) if wanted == written => false,
        (Some(here), _) => wanted >= here,
    }
}

/// What became of a group.
#[derive(Default)]
struct Synced {
    topics: Vec<String>,
    is_active: bool,
    written: BTreeMap<TopicPartition, Offset>,
    /// It has other offsets here, which stay.
    differs: bool,
    is_cut: bool,
    /// The source does not show its offsets.
    is_denied: bool,
}

impl Round<'_> {
    pub(super) async fn groups(
        &self,
        partitions: &BTreeSet<TopicPartition>,
        memory: &mut Memory,
        outcome: &mut Outcome,
    ) -> Result<(), SyncError> {
        let groups = self.source.groups().await.map_err(SyncError::Source)?;
        let mut ends: BTreeMap<_, _> = partitions.iter().map(|of| (of.clone(), 0)).collect();
        if !self.is_dry() && !groups.is_empty() {
            self.target.refresh(None, false).await.map_err(SyncError::Target)?;
            ends = self.target.offsets(partitions, At::Latest, false).await.map_err(SyncError::Target)?;
        }
        memory.written.retain(|id, _| groups.binary_search_by(|group| group.id.cmp(id)).is_ok());
        let (mut differing, mut denied) = (Vec::new(), Vec::new());
        for some in groups.chunks(AT_ONCE) {
            let results =
                join_all(some.iter().map(|group| self.group(group, &ends, memory.written.get(&group.id))))
                    .await;
            for (ListedGroup { id, .. }, result) in some.iter().zip(results) {
                match result {
                    Ok(synced) if synced.topics.is_empty() => denied.extend(synced.is_denied.then_some(id)),
                    Ok(Synced { topics, is_active, written, differs, is_cut, .. }) => {
                        outcome.plan.groups += 1;
                        outcome.has_cut_offsets |= is_cut;
                        outcome.active_groups.extend(is_active.then(|| (id.clone(), topics)));
                        memory.written.entry(id.clone()).or_default().extend(written);
                        differing.extend(differs.then_some(id));
                    }
                    Err(why) => {
                        outcome.errors.push(format!("the offsets of group {id} are not copied: {why}"))
                    }
                }
            }
        }
        if !denied.is_empty() {
            let groups = some_of(&denied);
            outcome
                .plan
                .warnings
                .push(format!("offsets are not copied of groups that the mirror may not describe: {groups}"));
        }
        if !differing.is_empty() {
            let groups = some_of(&differing);
            outcome.plan.warnings.push(format!(
                "groups that are in use here keep their own offsets, not the source's: {groups}"
            ));
        }
        Ok(())
    }

    async fn group(
        &self,
        group: &ListedGroup,
        ends: &BTreeMap<TopicPartition, Offset>,
        written: Option<&BTreeMap<TopicPartition, Offset>>,
    ) -> Result<Synced, SyncError> {
        let (id, is_share) = (group.id.as_str(), group.group_type() == Some(GroupType::Share));
        let theirs = read(self.source, id, is_share, self.purpose == Purpose::Last).await;
        if theirs.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::GROUP_AUTHORIZATION_FAILED)) {
            return Ok(Synced { is_denied: true, ..Synced::default() });
        }
        let mut wanted = theirs.map_err(SyncError::Source)?;
        let is_cut = wanted.iter().any(|(of, (offset, _))| ends.get(of).is_some_and(|end| offset > end));
        wanted.retain(|of, (offset, _)| ends.get(of).inspect(|end| *offset = (**end).min(*offset)).is_some());
        let mut synced = Synced {
            topics: wanted.keys().map(|of| of.topic.clone()).collect(),
            is_cut,
            ..Synced::default()
        };
        synced.topics.dedup();
        if wanted.is_empty() || self.is_dry() {
            return Ok(synced);
        }
        synced.is_active =
            self.purpose == Purpose::Last && self.is_active(group).await.map_err(SyncError::Source)?;
        let here = read(self.target, id, is_share, false).await.map_err(SyncError::Target)?;
        let mut changed = Offsets::new();
        for (of, committed) in wanted {
            let (here, written) = (here.get(&of), written.and_then(|written| written.get(&of)));
            if here == Some(&committed) {
                synced.written.insert(of, committed.0);
            } else if follows(committed.0, here.map(|(offset, _)| *offset), written.copied()) {
                changed.insert(of, committed);
            } else {
                synced.differs = true;
            }
        }
        if changed.is_empty() {
            return Ok(synced);
        }
        let offsets: BTreeMap<_, _> = changed.iter().map(|(of, (offset, _))| (of.clone(), *offset)).collect();
        let committed = match is_share {
            true => self.target.set_share_offsets(id, &offsets).await,
            false => committed::write(self.target, id, &changed).await,
        };
        match committed {
            Ok(()) => synced.written.extend(offsets),
            Err(error) if error.code().is_some_and(|code| IN_USE.contains(&code)) => synced.differs = true,
            Err(error) => return Err(SyncError::Target(error)),
        }
        Ok(synced)
    }

    async fn is_active(&self, group: &ListedGroup) -> Result<bool, Error> {
        // Kafka lists no states before 2.6.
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

async fn read(client: &Client, group: &str, is_share: bool, is_stable: bool) -> Result<Offsets, Error> {
    let offsets = match is_share {
        true => client
            .share_offsets(group)
            .await
            .map(|all| all.into_iter().map(|one| (one.of, (one.start, String::new()))).collect()),
        false => committed::read(client, group, is_stable).await,
    };
    match offsets {
        Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(Offsets::new()),
        offsets => offsets,
    }
}

#[cfg(test)]
#[test]
fn never_takes_a_group_back_that_went_on_here() {
    // Wanted, here, written.
    for (wanted, here, written) in [
        (5, None, None),
        (5, None, Some(5)),
        (9, Some(5), None),
        (2, Some(5), Some(5)),
        (9, Some(7), Some(5)),
    ] {
        assert!(follows(wanted, here, written), "{wanted} {here:?} {written:?}");
    }
    for (wanted, here, written) in [(5, Some(9), None), (6, Some(9), Some(5)), (5, Some(0), Some(5))] {
        assert!(!follows(wanted, here, written), "{wanted} {here:?} {written:?}");
    }
}
