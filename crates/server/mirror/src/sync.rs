//! One sync round of the controller, which copies the source's metadata: topics, configurations, committed offsets, ACLs, quotas and
//! schemas. A dry run changes nothing, and only produces the plan.
//!
//! Contract: a round may be cancelled at any point, because each step depends only on the current state of the two clusters.

pub(crate) mod audit_topic;
mod configs;
pub(crate) mod coverage;
mod groups;
mod hidden;
mod roles;
mod schemas;
mod security;
mod topics;

use std::collections::{BTreeMap, BTreeSet};

use klamm_api::mirror::{Part, Plan};
use klamm_broker::mirror::Host;
use klamm_client::{Client, TopicPartition};
use klamm_model::{Offset, PartitionId};

use crate::{error::SyncError, findings::Finding, source, stored::StoredMirror, task::ScopedTask};

/// The number of topics or groups that are synchronized concurrently.
const SYNC_CONCURRENCY: usize = 16;
/// The maximum number of messages in a list of warnings or errors.
const WARNINGS_MAX: usize = 200;

/// The state that is carried between a mirror's sync rounds. It is in memory only, and is lost when the controller changes.
#[derive(Default)]
pub(crate) struct SyncState {
    /// The source's last known end offsets.
    pub(crate) ends: BTreeMap<TopicPartition, Offset>,
    /// The offset at which the copied records end, for each partition that this controller has sealed.
    pub(crate) sealed: BTreeMap<TopicPartition, Offset>,
    /// By group, the local committed offsets that the mirror last wrote, or found equal to the source's.
    written: BTreeMap<String, BTreeMap<TopicPartition, Offset>>,
    /// The import of the source's registry. Dropping it stops the import.
    pub(crate) schemas: Option<schemas::SchemaImport>,
    /// The comparison of records that a refused promotion has left running, and the partitions that it covers.
    pub(crate) comparison: Option<(Vec<PartitionId>, ScopedTask)>,
}

/// The purpose of a sync round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RoundPurpose {
    /// A dry run, which only reports what would be done.
    Plan,
    /// A periodic round. Reading a whole schema registry costs more than all other steps, so only rounds with `with_schemas` do it.
    Follow { with_schemas: bool },
    /// The round of a verification. Like the final round, it also looks for the groups and schemas that only this cluster has.
    Verify,
    /// The final round before a promotion. It requires stable offsets, so it detects offsets that open transactions are about to commit.
    BeforePromotion,
}

/// The context of one sync round.
pub(crate) struct SyncRound<'a> {
    pub(crate) name: &'a str,
    pub(crate) stored: &'a StoredMirror,
    pub(crate) host: &'a Host,
    pub(crate) source: &'a Client,
    /// A client of this cluster with all permissions.
    pub(crate) target: &'a Client,
    pub(crate) purpose: RoundPurpose,
}

/// The result of a sync round.
#[derive(Debug, Default)]
pub(crate) struct RoundOutcome {
    pub(crate) plan: Plan,
    /// The errors of the steps that failed in this round.
    pub(crate) errors: Vec<String>,
    /// The differences between the clusters that remain after this round.
    pub(crate) findings: Vec<Finding>,
    /// The source's topics that the mirror's patterns select.
    pub(crate) selected_topics: Vec<String>,
    /// True if a group's committed offset was beyond the copied records, and was clamped to their end.
    pub(crate) has_clamped_offsets: bool,
    /// The groups that have members at the source, each with its mirrored topics. Only the final round before a promotion fills this.
    pub(crate) active_groups: BTreeMap<String, Vec<String>>,
    /// The progress of the import of schemas, if this cluster may still lack some.
    pub(crate) schema_progress: Option<String>,
}

impl SyncRound<'_> {
    /// Runs the round. Fails only if the source can't be used at all; the errors of single steps are in the outcome.
    pub(crate) async fn run(&self, sync_state: &mut SyncState) -> Result<RoundOutcome, SyncError> {
        let metadata = self.source.refresh(None, false).await.map_err(SyncError::Source)?;
        source::check_cluster_id(&metadata, &self.stored.cluster_id)?;
        let mut outcome = RoundOutcome::default();
        outcome.plan.source_cluster_id.clone_from(&self.stored.cluster_id);
        // Copy schemas before the records that need them, and ACLs and quotas before the topics that they protect.
        if self.stored.copies(Part::Schemas) {
            Box::pin(self.sync_schemas(&metadata, sync_state, &mut outcome)).await;
        } else {
            sync_state.schemas = None;
        }
        Box::pin(self.sync_security(&mut outcome)).await;
        if (self.is_dry_run() || self.compares_everything())
            && let Err(error) = Box::pin(self.report_hidden_topics(&metadata, &mut outcome)).await
        {
            outcome.errors.push(source::describe_error(&error));
        }
        let partitions = Box::pin(self.sync_topics(&metadata, sync_state, &mut outcome)).await;
        if self.stored.copies(Part::Groups)
            && let Err(error) =
                Box::pin(self.sync_groups(&metadata, &partitions, sync_state, &mut outcome)).await
        {
            outcome.errors.push(error.to_string());
        }
        let settings = &self.stored.settings;
        outcome.selected_topics = coverage::selected_topics(settings, &metadata);
        let mut findings = coverage::topic_findings(&self.host.image(), self.name, settings, &metadata);
        findings.append(&mut outcome.findings);
        outcome.findings = findings;
        truncate_messages(&mut outcome.plan.warnings);
        truncate_messages(&mut outcome.errors);
        Ok(outcome)
    }

    fn is_dry_run(&self) -> bool {
        self.purpose == RoundPurpose::Plan
    }

    /// Returns true if the round's findings decide a verification or a promotion, and so must be complete.
    fn compares_everything(&self) -> bool {
        matches!(self.purpose, RoundPurpose::Verify | RoundPurpose::BeforePromotion)
    }

    /// Returns the keys with this prefix that the mirror has marked as imported.
    fn imported_keys(&self, prefix: &str) -> BTreeSet<String> {
        let image = self.host.image();
        let keys = image.mirrors().get(self.name).into_iter().flat_map(|mirror| &mirror.imported);
        keys.filter(|key| key.starts_with(prefix)).cloned().collect()
    }
}

/// Truncates a list of messages to `WARNINGS_MAX`, ending it with the number that were omitted.
pub(crate) fn truncate_messages(messages: &mut Vec<String>) {
    if messages.len() > WARNINGS_MAX {
        let more = messages.split_off(WARNINGS_MAX - 1).len();
        messages.push(format!("and {more} more"));
    }
}

/// Joins the first few names with commas, and appends the number of the remaining ones.
pub(crate) fn summarize_names<T: AsRef<str>>(names: &[T]) -> String {
    const LISTED_NAMES_MAX: usize = 5;
    let named: Vec<&str> = names.iter().take(LISTED_NAMES_MAX).map(AsRef::as_ref).collect();
    match names.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
