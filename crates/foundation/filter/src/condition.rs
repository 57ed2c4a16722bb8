//! Conditions in SQL's three-valued logic: true, false, or `None` (unknown) if a field is NULL.

use klamm_records::Record;

use crate::{field::Field, predicate::Predicate};

/// A boolean expression over the fields of a record.
#[derive(Debug, Clone)]
#[cfg_attr(test, derive(PartialEq))]
pub(crate) enum Condition {
    /// The conjunction (AND) of the operands.
    All(Vec<Condition>),
    /// The disjunction (OR) of the operands.
    Any(Vec<Condition>),
    Not(Box<Condition>),
    Is(Field, Box<Predicate>),
}

impl Condition {
    pub(crate) fn holds(&self, record: &Record<'_>) -> Option<bool> {
        self.evaluate(&mut |field, predicate| compare(field, predicate, record))
    }

    /// Evaluates the expression, and calls `compare` for its comparisons from left to right, with short-circuiting.
    pub(crate) fn evaluate<'a>(
        &'a self,
        compare: &mut impl FnMut(&'a Field, &'a Predicate) -> Option<bool>,
    ) -> Option<bool> {
        match self {
            Self::All(all) => fold_operands(all.iter().map(|one| one.evaluate(compare)), false),
            Self::Any(any) => fold_operands(any.iter().map(|one| one.evaluate(compare)), true),
            Self::Not(not) => not.evaluate(compare).map(|holds| !holds),
            Self::Is(field, predicate) => compare(field, predicate),
        }
    }

    /// Returns the maximum number of times that [`Self::may_match_payload`] scans the payload.
    pub(crate) fn payload_scan_count(&self) -> usize {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().map(Self::payload_scan_count).sum(),
            Self::Not(_) => 0,
            Self::Is(_, predicate) if let Predicate::OneOf(texts) = &**predicate => texts.len(),
            Self::Is(..) => 1,
        }
    }

    pub(crate) fn comparison_count(&self) -> usize {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().map(Self::comparison_count).sum(),
            Self::Not(not) => not.comparison_count(),
            Self::Is(..) => 1,
        }
    }

    /// Returns false if a byte search of the uncompressed payload, without parsing its records, shows that no record can match.
    pub(crate) fn may_match_payload(&self, payload: &[u8]) -> bool {
        match self {
            Self::All(all) => all.iter().all(|one| one.may_match_payload(payload)),
            Self::Any(any) => any.iter().any(|one| one.may_match_payload(payload)),
            Self::Not(_) => true,
            Self::Is(_, predicate) => predicate.may_pass_in_payload(payload),
        }
    }
}

/// Evaluates one comparison.
#[inline]
pub(crate) fn compare(field: &Field, predicate: &Predicate, record: &Record<'_>) -> Option<bool> {
    predicate.evaluate(field.values(record))
}

/// Folds the operands of AND or OR. Returns `decisive` as soon as an operand has that value. Otherwise returns `None` if an operand is
/// unknown, and `!decisive` if none is.
fn fold_operands(mut operands: impl Iterator<Item = Option<bool>>, decisive: bool) -> Option<bool> {
    let result = operands.try_fold(Some(!decisive), |so_far, operand| match operand {
        Some(operand) if operand == decisive => Err(decisive),
        operand => Ok(so_far.and(operand)),
    });
    result.unwrap_or_else(Some)
}
