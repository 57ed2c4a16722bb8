//! The effect that a record asks for.

use klamm_debezium::Operation;

use crate::rejection::Rejection;

/// What a record asks of its table. `R` is the row.
pub(crate) enum Change<R> {
    Row(R),
    Delete,
    Truncate,
}

impl<R> Change<R> {
    /// Returns the change of an event with these fields `op` and `after`.
    pub(crate) fn of_event(operation: &[u8], after: Option<R>) -> Result<Self, Rejection> {
        match (Operation::parse(operation), after) {
            (Some(Operation::Delete), _) => Ok(Self::Delete),
            (Some(Operation::Truncate), _) => Ok(Self::Truncate),
            (_, Some(row)) => Ok(Self::Row(row)),
            (_, None) => {
                Err(Rejection::MissingRow { operation: String::from_utf8_lossy(operation).into_owned() })
            }
        }
    }
}
