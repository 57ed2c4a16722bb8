//! Conditions in SQL's three-valued logic: true, false, or `None` (unknown) if a field is NULL.

use klamm_records::Record;

use crate::{
    decoded::{DecodedRecord, NotReady, Side},
    field::Field,
    predicate::Predicate,
};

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
    pub(crate) fn reads_only_keys(&self) -> bool {
        match self {
            Self::All(operands) | Self::Any(operands) => operands.iter().all(Self::reads_only_keys),
            Self::Not(operand) => operand.reads_only_keys(),
            Self::Is(Field::Decoded(field), _) => field.side == Side::Key,
            Self::Is(field, _) => *field == Field::Key,
        }
    }

    /// Evaluates the expression for the next record. It gives up if the decoder is not ready, or produces more than `decoded_bytes_max`.
    /// `decoded` then retains its progress.
    #[inline]
    pub(crate) fn holds<'a>(
        &self,
        record: &Record<'a>,
        decoded: &mut DecodedRecord<'a>,
        decoded_bytes_max: usize,
    ) -> Result<Option<bool>, NotReady> {
        decoded.clear();
        let mut is_ready = true;
        let holds = self.evaluate(&mut |field, predicate| {
            let Field::Decoded(field) = *field else { return predicate.evaluate(field.values(record)) };
            is_ready = is_ready
                && decoded.load(record, field).is_ok()
                && decoded.decoded_bytes() <= decoded_bytes_max;
            if is_ready { predicate.evaluate_decoded(decoded.value(field)) } else { None }
        });
        if is_ready { Ok(holds) } else { Err(NotReady) }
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
            Self::Not(_) | Self::Is(Field::Decoded(_), _) => 0,
            Self::Is(_, predicate) if let Predicate::OneOf(texts) = &**predicate => texts.len(),
            Self::Is(..) => 1,
        }
    }

    pub(crate) fn comparison_count(&self) -> usize {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().map(Self::comparison_count).sum(),
            Self::Not(not) => not.comparison_count(),
            Self::Is(_, predicate) if let Predicate::Compare(comparison) = &**predicate => {
                // Comparing a few literals with a value costs no more than one pattern.
                comparison.literals.len().div_ceil(8)
            }
            Self::Is(..) => 1,
        }
    }

    /// Returns false if a byte search of the uncompressed payload, without parsing its records, shows that no record can match.
    pub(crate) fn may_match_payload(&self, payload: &[u8]) -> bool {
        match self {
            Self::All(all) => all.iter().all(|one| one.may_match_payload(payload)),
            Self::Any(any) => any.iter().any(|one| one.may_match_payload(payload)),
            // Schemas and JSON escapes make the stored bytes differ from the decoded text.
            Self::Not(_) | Self::Is(Field::Decoded(_), _) => true,
            Self::Is(_, predicate) => predicate.may_pass_in_payload(payload),
        }
    }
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
