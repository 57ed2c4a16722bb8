//! What happens to a value that its type can't hold: an error, a warning, or another run of the query with wider types.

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

const FIXED: u8 = 0;
const OPEN: u8 = 1;
const WIDE: u8 = 2;

/// How DataFusion and Arrow word the overflows that wider types cure: of an average, and of a time in nanoseconds.
const FOREIGN_OVERFLOWS: [&str; 4] = [
    "Overflow in AvgAccumulator",
    "exceeds the representable i64 range",
    "Overflow converting",
    "Overflow happened on",
];

/// Whether a session's current statement may run again with wider types, or does so by now. At first it may not. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct Widening(Arc<AtomicU8>);

impl Widening {
    /// A statement begins that can run again.
    pub fn open(&self) {
        self.0.store(OPEN, Relaxed);
    }

    /// The statement does not run again, since it writes, or its rows are leaving.
    pub fn close(&self) {
        self.0.store(FIXED, Relaxed);
    }

    /// Whether the statement is to be planned and run again after this error. It is true once at most.
    pub fn widens_after(&self, error: &DataFusionError) -> bool {
        is_overflow(error) && self.0.compare_exchange(OPEN, WIDE, Relaxed, Relaxed).is_ok()
    }

    /// Whether the statement is a query. Nothing stores the states of its aggregates.
    pub(super) fn is_query(&self) -> bool {
        self.0.load(Relaxed) != FIXED
    }

    pub(super) fn is_wide(&self) -> bool {
        self.0.load(Relaxed) == WIDE
    }
}

/// An error that wider types may cure.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Overflow(String);

/// Whether wider types may cure an error.
///
/// This crate's overflows are recognized by their type. DataFusion and Arrow report theirs with general variants such as `Execution` and
/// `CastError`, so only the message identifies them.
fn is_overflow(error: &DataFusionError) -> bool {
    let mut causes = std::iter::successors(Some(error as &dyn Error), |&cause| cause.source());
    let message = error.to_string();
    causes.any(|cause| cause.is::<Overflow>()) || FOREIGN_OVERFLOWS.iter().any(|text| message.contains(text))
}

pub(super) fn overflow(message: String) -> DataFusionError {
    DataFusionError::External(Box::new(Overflow(message)))
}

/// Where a session's expressions report. It takes no part in comparing them.
#[derive(Clone)]
pub(super) struct Reporter {
    pub(super) warnings: Arc<Warnings>,
    pub(super) widening: Widening,
}

impl Reporter {
    /// A conversion that the statement did not ask for has lost digits. That is an error only if another run follows.
    pub(super) fn lost_digits(&self, message: String) -> Result<()> {
        if self.widening.0.load(Relaxed) == OPEN {
            return Err(overflow(message));
        }
        self.warnings.note(&message);
        Ok(())
    }
}

impl fmt::Debug for Reporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reporter")
    }
}

impl PartialEq for Reporter {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Reporter {}

impl Hash for Reporter {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The columns of some expressions, as a message has them: ` of a, b`, or nothing.
pub(super) fn of_columns(exprs: &[Expr]) -> String {
    let names: BTreeSet<_> = exprs.iter().flat_map(Expr::column_refs).map(|column| column.name()).collect();
    if names.is_empty() { String::new() } else { format!(" of {}", Vec::from_iter(names).join(", ")) }
}

/// The precision and the scale of a decimal.
pub(super) fn decimal(data_type: &DataType) -> Option<(u8, i8)> {
    use DataType::{Decimal32, Decimal64, Decimal128, Decimal256};
    match *data_type {
        Decimal32(precision, scale)
        | Decimal64(precision, scale)
        | Decimal128(precision, scale)
        | Decimal256(precision, scale) => Some((precision, scale)),
        _ => None,
    }
}

/// A type as SQL spells it.
pub(super) fn sql_name(data_type: &DataType) -> String {
    match (data_type, decimal(data_type)) {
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

/// The name of a type that has more room.
pub(super) fn wider_name(data_type: &DataType) -> String {
    match decimal(data_type) {
        None => "DECIMAL(38, 0)".into(),
        Some((76, _)) => "DOUBLE, which rounds".into(),
        Some((38.., scale)) => format!("DECIMAL(76, {scale})"),
        Some((_, scale)) => format!("DECIMAL(38, {scale})"),
    }
}

/// Whether no decimal has more digits than its type. Arrow's arithmetic allows that, and its printing then drops digits.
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
