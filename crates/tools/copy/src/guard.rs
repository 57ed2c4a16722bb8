//! The checks of each record before it is written to a topic. `produce`, copies, redrives and REST share them.
//!
//! Contract: a record that passes keeps its meaning, joins the other records of its key, and outlasts the next retention check.

use std::collections::{BTreeSet, HashSet};

use klamm_client::{Client, Record, Topic};
use klamm_registry_client::{Error as RegistryError, RegistryClient};
use klamm_schema::{FramedPayload, SchemaId, Side};

use crate::{
    CopyError, Partitioner, Refusal,
    partitioner::KeyEvidence,
    survey::{Findings, Survey, framed, payload},
};

/// The retention is looked up only for a record that is older than this.
const RECENT_MS: i64 = 1_000;
/// A record counts as expired this long before its time, or a tenth of the retention if that is less.
const EXPIRY_MARGIN_MS_MAX: i64 = 600_000;
const NATIVE_IDS_MAX: usize = 1000;

/// An outcome that is refused unless the user allows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    /// Retention deletes the records at once.
    Expired,
    /// Records with and without a schema share a topic.
    Plain,
    /// A copy may keep keys that its source has deleted.
    Gaps,
    /// A dead letter or a replayed record replaces a newer value of its key.
    Overwrite,
    /// Records keep the id of a schema that may not be theirs or the topic's.
    Foreign,
}

impl Risk {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::Expired, Self::Plain, Self::Gaps, Self::Overwrite, Self::Foreign];

    /// Returns the name that flags and requests use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Plain => "plain",
            Self::Gaps => "gaps",
            Self::Overwrite => "overwrite",
            Self::Foreign => "foreign",
        }
    }
}

/// What the user has decided.
#[derive(Debug, Clone, Default)]
pub struct Choices {
    /// The rule for keys, in place of the one that the records show.
    pub partitioner: Option<Partitioner>,
    /// The outcomes that are accepted.
    pub allowed: BTreeSet<Risk>,
}

/// Checks and places the records for one topic.
pub struct Guard {
    pub(crate) survey: Survey,
    pub(crate) choices: Choices,
    /// The ids that [`Self::check_origin`] has passed.
    native_ids: HashSet<SchemaId>,
    /// The newest timestamp that others have written, if the topic is compacted. The outer None means that it was not looked up.
    pub(crate) others_ms: Option<Option<i64>>,
}

impl Guard {
    /// Creates the guard of an existing topic, whose schemas are in `registry`. It makes no request yet.
    pub fn new(client: &Client, registry: RegistryClient, topic: Topic, choices: Choices) -> Self {
        Self {
            survey: Survey::new(client, registry, topic),
            choices,
            native_ids: HashSet::new(),
            others_ms: None,
        }
    }

    /// Starts from the findings of an earlier guard of the same topic.
    #[must_use]
    pub fn with_findings(mut self, findings: Findings) -> Self {
        self.survey.findings = findings;
        self
    }

    /// Returns what the guard has found out so far.
    pub fn findings(&self) -> &Findings {
        &self.survey.findings
    }

    /// Returns the number of the topic's partitions.
    pub fn partitions(&self) -> usize {
        self.survey.topic.partitions.len()
    }

    /// Returns the topic's name.
    pub fn topic(&self) -> String {
        self.survey.topic.name.clone()
    }

    /// Checks a record's age and its schemas.
    ///
    /// # Errors
    /// [`CopyError::Unsafe`] if the record must not be written.
    pub async fn check(&mut self, record: &Record, now_ms: i64) -> Result<(), CopyError> {
        self.check_age(record, now_ms).await?;
        self.check_schema(record, Side::Key).await?;
        self.check_schema(record, Side::Value).await
    }

    pub(crate) async fn check_age(&mut self, record: &Record, now_ms: i64) -> Result<(), CopyError> {
        let age_ms = now_ms.saturating_sub(record.timestamp_ms);
        if age_ms <= RECENT_MS || record.timestamp_ms < 0 || self.choices.allowed.contains(&Risk::Expired) {
            return Ok(());
        }
        let cleanup = self.survey.cleanup().await?;
        match cleanup.retention_ms.filter(|_| !cleanup.has_append_times) {
            Some(retention_ms) if age_ms > retention_ms - (retention_ms / 10).min(EXPIRY_MARGIN_MS_MAX) => {
                Err(Refusal::Expired { topic: self.topic(), retention_ms }.into())
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn check_schema(&mut self, record: &Record, side: Side) -> Result<(), CopyError> {
        let Some((bytes, header)) = payload(record, side) else { return Ok(()) };
        let is_framed = || FramedPayload::parse(bytes, header).is_ok();
        let may_be_framed = header.is_some() || matches!(bytes, [0 | 1, ..]);
        if may_be_framed && is_framed()
            || self.choices.allowed.contains(&Risk::Plain)
            || !self.survey.has_schema(side).await
        {
            return Ok(());
        }
        Err(Refusal::Plain { topic: self.topic(), side }.into())
    }

    /// Checks that a record from another topic does not replace a newer one. The first call must precede the first write.
    ///
    /// # Errors
    /// [`CopyError::Unsafe`] if the topic is compacted, and has a newer record of any key.
    pub async fn check_order(&mut self, record: &Record) -> Result<(), CopyError> {
        if record.key.is_none() || self.choices.allowed.contains(&Risk::Overwrite) {
            return Ok(());
        }
        let others_ms = match self.others_ms {
            Some(known) => known,
            None => *self.others_ms.insert(self.survey.newest_compacted_ms().await?),
        };
        match others_ms {
            Some(others_ms) if record.timestamp_ms < others_ms => {
                Err(Refusal::Overwrite { topic: self.topic() }.into())
            }
            _ => Ok(()),
        }
    }

    /// Checks the schema ids of a record that was read from the topic `origin`, in this cluster or another.
    ///
    /// # Errors
    /// [`CopyError::Unsafe`] if the registry does not have them for that topic.
    pub async fn check_origin(&mut self, record: &Record, origin: &str) -> Result<(), CopyError> {
        for side in
            [Side::Key, Side::Value].into_iter().filter(|_| !self.choices.allowed.contains(&Risk::Foreign))
        {
            let framed = framed(record, side).filter(|framed| framed.expects_schema());
            let framed = framed.filter(|framed| side == Side::Value || !framed.may_be_long());
            let Some(framed) = framed.filter(|framed| !self.native_ids.contains(&framed.id)) else {
                continue;
            };
            let api = self.survey.registry.api();
            let subjects = Box::pin(async {
                let context = api.context_of_topic(origin).await?;
                let subjects = api.subjects_using_schema(&context, framed.id).await?;
                Ok((context, subjects))
            });
            let is_native = match subjects.await {
                Err(RegistryError::NoRegistry | RegistryError::Refused { .. }) => true,
                Err(error) => return Err(error.into()),
                // Binary data often begins with a number.
                Ok((_, subjects)) if subjects.is_empty() => side == Side::Key || framed.may_be_long(),
                Ok((context, subjects)) => {
                    let own = format!("{context}{}", side.subject(origin));
                    subjects.iter().any(|subject| *subject == own || Side::of_subject(subject).is_none())
                }
            };
            if !is_native {
                return Err(Refusal::ForeignId { id: framed.id, origin: origin.to_owned() }.into());
            }
            if self.native_ids.len() == NATIVE_IDS_MAX {
                self.native_ids.clear();
            }
            self.native_ids.insert(framed.id);
        }
        Ok(())
    }

    /// Returns the rule that the user has chosen or the topic's keys follow. Returns None if nothing shows one.
    ///
    /// # Errors
    /// [`CopyError::Unsafe`] if the topic's keys follow no known rule.
    pub async fn partitioner(&mut self) -> Result<Option<Partitioner>, CopyError> {
        if self.choices.partitioner.is_some() {
            return Ok(self.choices.partitioner);
        }
        match self.survey.keys().await? {
            KeyEvidence::Unknown => Err(Refusal::UnknownPartitioner { topic: self.topic() }.into()),
            evidence => Ok(evidence.candidates().first().copied()),
        }
    }

    /// Returns the partition that the topic's producers give a key. The first keys of a topic follow Java's rule.
    ///
    /// # Errors
    /// As [`Self::partitioner`].
    pub async fn partition_of(&mut self, key: &[u8]) -> Result<i32, CopyError> {
        Ok(self.partitioner().await?.unwrap_or(Partitioner::Java).partition(key, self.partitions()))
    }
}
