//! The differences between the two clusters that the mirror does not resolve by itself, and the user's acceptance of them
//! (`docs/adr/0057`). This module does no I/O.

use std::collections::BTreeSet;

use klamm_api::mirror::{Discrepancy, Failure, FailureKind};

use crate::patterns;

/// The maximum number of discrepancies in each list of a response.
const DISCREPANCIES_MAX: usize = 1000;
/// The prefixes of the names of single discrepancies.
const KINDS: [&str; 9] =
    ["topic:", "records:", "unverified:", "config:", "group:", "acl:", "user:", "quota:", "schema:"];
/// The names of the discrepancies that concern a whole kind of metadata.
const PARTS: [&str; 6] = ["topics", "groups", "acls", "users", "quotas", "schemas"];

/// A discrepancy, and the topics that it concerns.
#[derive(Debug, Clone)]
pub(crate) struct Finding {
    pub(crate) discrepancy: Discrepancy,
    /// A call for chosen topics reports the finding only if it chooses one of these. None if every call reports it.
    topics: Option<Vec<String>>,
}

impl Finding {
    /// Creates a finding that concerns the clients of any topic.
    pub(crate) fn new(name: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { discrepancy: Discrepancy { name: name.into(), reason: reason.into() }, topics: None }
    }

    /// Creates the finding `KIND:TOPIC`, which concerns only that topic.
    pub(crate) fn of_topic(kind: &str, topic: &str, reason: impl Into<String>) -> Self {
        Self::new(format!("{kind}:{topic}"), reason).only_for(vec![topic.to_owned()])
    }

    /// Limits the finding to the calls for all topics, and those that choose one of `topics`.
    pub(crate) fn only_for(self, topics: Vec<String>) -> Self {
        Self { topics: Some(topics), ..self }
    }

    fn concerns(&self, chosen: &[String]) -> bool {
        let is_chosen = |topic: &String| patterns::matches_any_or_empty(chosen, topic);
        chosen.is_empty() || self.topics.as_ref().is_none_or(|topics| topics.iter().any(is_chosen))
    }
}

/// The findings of one call, divided by whether the user has accepted them.
#[derive(Debug, Default)]
pub(crate) struct Review {
    pub(crate) unaccepted: Vec<Discrepancy>,
    pub(crate) accepted: Vec<Discrepancy>,
    pub(crate) warnings: Vec<String>,
}

/// The patterns of the names of the discrepancies that the user accepts.
#[derive(Debug, Clone)]
pub(crate) struct Acceptance(Vec<String>);

impl Acceptance {
    /// Rejects a pattern that does not spell out its kind, so that no single pattern accepts everything.
    pub(crate) fn new(names: &[String]) -> Result<Self, Failure> {
        let is_valid = |name: &str| PARTS.contains(&name) || KINDS.iter().any(|kind| name.starts_with(*kind));
        match names.iter().find(|name| !is_valid(name.as_str())) {
            None => Ok(Self(names.to_vec())),
            Some(name) => Err(FailureKind::Invalid.because(format!(
                "{name:.255?} names no difference: a name starts with one of {}, or is one of {}",
                KINDS.join(" "),
                PARTS.join(" ")
            ))),
        }
    }

    pub(crate) fn accepts(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| patterns::matches(pattern, name))
    }

    /// Reviews the findings that concern the topics which the patterns `chosen` select.
    pub(crate) fn review(&self, findings: &[Finding], chosen: &[String]) -> Review {
        let relevant = findings.iter().filter(|finding| finding.concerns(chosen));
        let (mut accepted, mut unaccepted): (Vec<Discrepancy>, Vec<Discrepancy>) =
            relevant.map(|finding| finding.discrepancy.clone()).partition(|one| self.accepts(&one.name));
        let names: BTreeSet<_> = accepted.iter().map(|one| one.name.as_str()).collect();
        let mut warnings: Vec<String> = self
            .0
            .iter()
            .filter(|pattern| !names.iter().any(|name| patterns::matches(pattern, name)))
            .map(|pattern| format!("{pattern:.255} is accepted, but no difference has that name"))
            .collect();
        for list in [&mut unaccepted, &mut accepted] {
            if list.len() > DISCREPANCIES_MAX {
                warnings.push(format!("only {DISCREPANCIES_MAX} of {} differences are listed", list.len()));
                list.truncate(DISCREPANCIES_MAX);
            }
        }
        Review { unaccepted, accepted, warnings }
    }
}
