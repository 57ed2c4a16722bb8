//! Handles values that their type can't hold: with an error, a warning, or a retry of the query with wider types.

use std::{
    collections::BTreeSet,
    error::Error,
    fmt,
    hash::{Hash, Hasher},
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
};

use datafusion::{
    arrow::{
        array::{Array, AsArray as _},
        datatypes::{DataType, Decimal32Type, Decimal64Type, Decimal128Type, Decimal256Type},
    },
    error::{DataFusionError, Result},
    logical_expr::Expr,
};

use crate::Warnings;

const NO_RETRY: u8 = 0;
const MAY_RETRY: u8 = 1;
const RETRYING: u8 = 2;

/// The parts of DataFusion's and Arrow's messages that identify overflows that wider types can fix: of an average, and of a nanosecond
/// timestamp.
const LIBRARY_OVERFLOW_MESSAGES: [&str; 4] = [
    "Overflow in AvgAccumulator",
    "exceeds the representable i64 range",
    "Overflow converting",
    "Overflow happened on",
];

/// Tracks whether a session's current statement may be retried with wider types, or is already being retried. Initially it may not. Clones
/// share the state.
#[derive(Debug, Clone, Default)]
pub struct OverflowRetry(Arc<AtomicU8>);

impl OverflowRetry {
    /// Allows one retry with wider types for the statement that is starting.
    pub fn allow_retry(&self) {
        self.0.store(MAY_RETRY, Relaxed);
    }

    /// Forbids a retry of the current statement, because it writes or has started to return rows.
    pub fn forbid_retry(&self) {
        self.0.store(NO_RETRY, Relaxed);
    }

    /// Returns whether the statement must be planned and run again with wider types after this error. It returns true at most once for each
    /// statement.
    pub fn should_retry_after(&self, error: &DataFusionError) -> bool {
        is_overflow(error) && self.0.compare_exchange(MAY_RETRY, RETRYING, Relaxed, Relaxed).is_ok()
    }

    /// Returns whether the statement is a query, whose aggregate states are never stored.
    pub(super) fn is_query(&self) -> bool {
        self.0.load(Relaxed) != NO_RETRY
    }

    pub(super) fn is_wide(&self) -> bool {
        self.0.load(Relaxed) == RETRYING
    }
}

/// An overflow error that a retry with wider types may fix.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct OverflowError(String);

/// Returns whether a retry with wider types may fix an error.
///
/// This crate's overflows are recognized by their type. DataFusion and Arrow report theirs with general variants such as `Execution` and
/// `CastError`, so only the message identifies them.
fn is_overflow(error: &DataFusionError) -> bool {
    let mut causes = std::iter::successors(Some(error as &dyn Error), |&cause| cause.source());
    let message = error.to_string();
    causes.any(|cause| cause.is::<OverflowError>())
        || LIBRARY_OVERFLOW_MESSAGES.iter().any(|text| message.contains(text))
}

pub(crate) fn overflow(message: String) -> DataFusionError {
    DataFusionError::External(Box::new(OverflowError(message)))
}

/// The session's state through which expressions report lost digits. Comparisons and hashes of expressions ignore it.
#[derive(Clone)]
pub(super) struct PrecisionLossReporter {
    pub(super) warnings: Arc<Warnings>,
    pub(super) widening: OverflowRetry,
}

impl PrecisionLossReporter {
    /// Reports that an implicit conversion lost digits. This is an error if the statement can still be retried with wider types, and
    /// otherwise a warning.
    pub(super) fn report_lost_digits(&self, message: String) -> Result<()> {
        if self.widening.0.load(Relaxed) == MAY_RETRY {
            return Err(overflow(message));
        }
        self.warnings.note(&message);
        Ok(())
    }
}

impl fmt::Debug for PrecisionLossReporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reporter")
    }
}

impl PartialEq for PrecisionLossReporter {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for PrecisionLossReporter {}

impl Hash for PrecisionLossReporter {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// Formats the columns that the expressions refer to for a message: ` of a, b`, or an empty string.
pub(super) fn describe_columns(exprs: &[Expr]) -> String {
    let names: BTreeSet<_> = exprs.iter().flat_map(Expr::column_refs).map(|column| column.name()).collect();
    if names.is_empty() { String::new() } else { format!(" of {}", Vec::from_iter(names).join(", ")) }
}

/// Returns the precision and the scale of a decimal type, or `None` for any other type.
pub(super) fn precision_and_scale(data_type: &DataType) -> Option<(u8, i8)> {
    use DataType::{Decimal32, Decimal64, Decimal128, Decimal256};
    match *data_type {
        Decimal32(precision, scale)
        | Decimal64(precision, scale)
        | Decimal128(precision, scale)
        | Decimal256(precision, scale) => Some((precision, scale)),
        _ => None,
    }
}

/// Returns the SQL name of a type.
pub(super) fn sql_name(data_type: &DataType) -> String {
    match (data_type, precision_and_scale(data_type)) {
        (_, Some((precision, scale))) => format!("DECIMAL({precision}, {scale})"),
        (DataType::Int8, _) => "TINYINT".into(),
        (DataType::Int16, _) => "SMALLINT".into(),
        (DataType::Int32, _) => "INT".into(),
        (DataType::Int64, _) => "BIGINT".into(),
        (DataType::UInt64, _) => "BIGINT UNSIGNED".into(),
        (DataType::Float32, _) => "REAL".into(),
        (DataType::Float64, _) => "DOUBLE".into(),
        (other, _) => other.to_string(),
    }
}

/// Returns the SQL name of a wider type, to suggest in an overflow error.
pub(super) fn wider_type_name(data_type: &DataType) -> String {
    match precision_and_scale(data_type) {
        None => "DECIMAL(38, 0)".into(),
        Some((76, _)) => "DOUBLE, which rounds".into(),
        Some((38.., scale)) => format!("DECIMAL(76, {scale})"),
        Some((_, scale)) => format!("DECIMAL(38, {scale})"),
    }
}

/// Returns whether all decimals fit the precision of their type. Arrow's arithmetic can exceed it, and its formatting then drops digits.
pub(super) fn is_within_precision(values: &dyn Array) -> bool {
    match *values.data_type() {
        DataType::Decimal32(digits, _) => {
            values.as_primitive::<Decimal32Type>().validate_decimal_precision(digits)
        }
        DataType::Decimal64(digits, _) => {
            values.as_primitive::<Decimal64Type>().validate_decimal_precision(digits)
        }
        DataType::Decimal128(digits, _) => {
            values.as_primitive::<Decimal128Type>().validate_decimal_precision(digits)
        }
        DataType::Decimal256(digits, _) => {
            values.as_primitive::<Decimal256Type>().validate_decimal_precision(digits)
        }
        _ => Ok(()),
    }
    .is_ok()
}
