//! One round of the controller: it makes all that is no record as the source has it. A dry round changes nothing, and only plans.
//!
//! Contract: a round may be cancelled at any point. Each step depends only on what the two clusters have.

mod configs;
mod groups;
mod schemas;
mod security;
mod topics;

use std::collections::BTreeMap;

use klamm_broker::mirror::Host;
use klamm_client::{Client, TopicPartition};
use klamm_mirror_api::{Part, Plan};
use klamm_model::Offset;

use crate::{error::SyncError, source, stored::Stored};

/// Topics or groups that are worked on at once.
const AT_ONCE: usize = 16;
/// A plan has so many warnings at most.
const WARNINGS_MAX: usize = 200;

/// What the rounds of a mirror remember, while this broker is the controller.
#[derive(Default)]
pub(crate) struct Memory {
    /// The source's ends, as last heard of.
    pub(crate) ends: BTreeMap<TopicPartition, Offset>,
    /// Where the source's offsets end in the partitions that this controller has sealed.
    pub(crate) sealed: BTreeMap<TopicPartition, Offset>,
    /// By group, the offsets here that were the mirror's in the last round.
    written: BTreeMap<String, BTreeMap<TopicPartition, Offset>>,
    /// The number of schemas, and the warnings about them.
    schemas: Option<(u64, Vec<String>)>,
}

/// What a round is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To say what would be done.
    Plan,
    /// To follow the source. Reading a whole registry costs more than the rest, so not every round does.
    Follow { with_schemas: bool },
    /// To promote: it waits for offsets that transactions are about to commit.
    Last,
}

/// A round.
pub(crate) struct Round<'a> {
    pub(crate) name: &'a str,
    pub(crate) stored: &'a Stored,
    pub(crate) host: &'a Host,
    pub(crate) source: &'a Client,
    /// A client of this cluster that may do everything.
    pub(crate) target: &'a Client,
    pub(crate) purpose: Purpose,
}

/// What came of a round.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) plan: Plan,
    /// What did not work this time.
    pub(crate) errors: Vec<String>,
    /// Whether an offset of a group lies beyond what was copied, and was cut to that.
    pub(crate) has_cut_offsets: bool,
    /// The groups that have members at the source, each with its mirrored topics.
    pub(crate) active_groups: BTreeMap<String, Vec<String>>,
}

impl Round<'_> {
    /// The error says why the source is of no use at all.
    pub(crate) async fn run(&self, memory: &mut Memory) -> Result<Outcome, SyncError> {
        let known = self.source.refresh(None, false).await.map_err(SyncError::Source)?;
        source::check_cluster(&known, &self.stored.cluster_id)?;
        let mut outcome = Outcome::default();
        outcome.plan.source_cluster_id.clone_from(&self.stored.cluster_id);
        // Before the records that need them, and the clients that they restrict.
        if self.stored.copies(Part::Schemas) {
            Box::pin(self.schemas(&known, memory, &mut outcome)).await;
        }
        Box::pin(self.security(&mut outcome)).await;
        let partitions = Box::pin(self.topics(&known, memory, &mut outcome)).await;
        if self.stored.copies(Part::Groups)
            && let Err(error) = Box::pin(self.groups(&partitions, memory, &mut outcome)).await
        {
            outcome.errors.push(error.to_string());
        }
        shorten(&mut outcome.plan.warnings);
        shorten(&mut outcome.errors);
        Ok(outcome)
    }

    fn is_dry(&self) -> bool {
        self.purpose == Purpose::Plan
    }
}

/// Bounds a list of texts, and says how many were left out.
pub(crate) fn shorten(texts: &mut Vec<String>) {
    if texts.len() > WARNINGS_MAX {
        let more = texts.split_off(WARNINGS_MAX - 1).len();
        texts.push(format!("and {more} more"));
    }
}

/// Names the first few, and counts the others.
pub(crate) fn some_of<T: AsRef<str>>(names: &[T]) -> String {
    const NAMED_MAX: usize = 5;
    let named: Vec<&str> = names.iter().take(NAMED_MAX).map(AsRef::as_ref).collect();
    match names.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
