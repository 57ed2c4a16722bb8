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
        self.evaluate(&mut |field, predicate| compare(field, predicate, record))
    }

    /// Combines the results of the comparisons. It asks for them from left to right, and only for those that it needs.
    pub(crate) fn evaluate<'a>(
        &'a self,
        compare: &mut impl FnMut(&'a Field, &'a Predicate) -> Option<bool>,
    ) -> Option<bool> {
        match self {
            Self::All(all) => decide(all.iter().map(|one| one.evaluate(compare)), false),
            Self::Any(any) => decide(any.iter().map(|one| one.evaluate(compare)), true),
            Self::Not(not) => not.evaluate(compare).map(|holds| !holds),
            Self::Is(field, predicate) => compare(field, predicate),
        }
    }

    /// How often [`Self::may_hold_in`] reads the payload at most.
    pub(crate) fn searches(&self) -> usize {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().map(Self::searches).sum(),
            Self::Not(_) => 0,
            Self::Is(_, predicate) if let Predicate::OneOf(texts) = &**predicate => texts.len(),
            Self::Is(..) => 1,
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

/// Evaluates one comparison.
#[inline]
pub(crate) fn compare(field: &Field, predicate: &Predicate, record: &Record<'_>) -> Option<bool> {
    predicate.of(field.values(record))
}

/// The first answer that decides, None if one is missing, else the other one.
fn decide(mut answers: impl Iterator<Item = Option<bool>>, decisive: bool) -> Option<bool> {
    let rest = answers.try_fold(Some(!decisive), |so_far, answer| match answer {
        Some(answer) if answer == decisive => Err(decisive),
        answer => Ok(so_far.and(answer)),
    });
    rest.unwrap_or_else(Some)
}
