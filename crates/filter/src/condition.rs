//! Conditions, with SQL's three answers: yes, no, and None where something is not there.

use klamm_records::Record;

use crate::{field::Field, predicate::Predicate};

/// What is true of a record, or not.
#[derive(Debug, Clone)]
#[cfg_attr(test, derive(PartialEq))]
pub(crate) enum Condition {
    /// Every one of these.
    All(Vec<Condition>),
    /// One of these.
    Any(Vec<Condition>),
    Not(Box<Condition>),
    Is(Field, Box<Predicate>),
}

impl Condition {
    pub(crate) fn holds(&self, record: &Record<'_>) -> Option<bool> {
        match self {
            Self::All(all) => decide(all.iter().map(|one| one.holds(record)), false),
            Self::Any(any) => decide(any.iter().map(|one| one.holds(record)), true),
            Self::Not(not) => not.holds(record).map(|holds| !holds),
            Self::Is(Field::Key, predicate) => predicate.of(record.key.into_iter()),
            Self::Is(Field::Value, predicate) => predicate.of(record.value.into_iter()),
            Self::Is(Field::Header(name), predicate) => {
                let named = record.headers.filter(|(key, _)| *key == name.as_bytes());
                predicate.of(named.filter_map(|(_, value)| value))
            }
        }
    }

    pub(crate) fn comparisons(&self) -> usize {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().map(Self::comparisons).sum(),
            Self::Not(not) => not.comparisons(),
            Self::Is(..) => 1,
        }
    }

    /// Whether it can be true of any record of an uncompressed payload, as far as that can be told without reading the records.
    pub(crate) fn may_hold_in(&self, payload: &[u8]) -> bool {
        match self {
            Self::All(all) => all.iter().all(|one| one.may_hold_in(payload)),
            Self::Any(any) => any.iter().any(|one| one.may_hold_in(payload)),
            Self::Not(_) => true,
            Self::Is(_, predicate) => predicate.may_pass_in(payload),
        }
    }
}

/// The first answer that decides, None if one is missing, else the other one.
fn decide(mut answers: impl Iterator<Item = Option<bool>>, decisive: bool) -> Option<bool> {
    let rest = answers.try_fold(Some(!decisive), |so_far, answer| match answer {
        Some(answer) if answer == decisive => Err(decisive),
        answer => Ok(so_far.and(answer)),
    });
    rest.unwrap_or_else(Some)
}
