//! What to do with a batch that the broker refused because of its records. Pure.
//!
//! Contract: the broker wrote nothing of such a batch. A record fails if the broker named it, or if it was refused alone; the others
//! are sent again. If the broker named none, each half of the batch is sent for itself.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_protocol::{ErrorCode, produce::BatchIndexAndErrorMessage};
use klamm_records::{BatchError, Compression};

use crate::{Error, Origin, accumulator::Batch, decode};

/// Refusals that are the fault of records, not of the partition or the producer.
const CODES: [ErrorCode; 4] = [
    ErrorCode::MESSAGE_TOO_LARGE,
    ErrorCode::RECORD_LIST_TOO_LARGE,
    ErrorCode::INVALID_TIMESTAMP,
    ErrorCode::INVALID_RECORD,
];

/// The records that the broker named: place in the batch, and the broker's words.
pub(crate) type Named = BTreeMap<usize, String>;

/// The records that an answer names.
pub(crate) fn named(errors: &[BatchIndexAndErrorMessage<'_>]) -> Named {
    let one = |error: &BatchIndexAndErrorMessage<'_>| {
        let why = error.batch_index_error_message.as_deref().unwrap_or_default();
        Some((usize::try_from(error.batch_index).ok()?, why.to_owned()))
    };
    errors.iter().filter_map(one).collect()
}

/// Whether the broker refused a batch because of its records.
pub(crate) fn is_for_records(error: &Error) -> bool {
    error.code().is_some_and(|code| CODES.contains(&code))
}

/// A refused batch, taken apart.
#[derive(Debug, Default)]
pub(crate) struct Parts {
    /// Records that can't be written, and why.
    pub(crate) failed: Vec<(Origin, Error)>,
    /// What is sent again, in order.
    pub(crate) again: Vec<Batch>,
}

/// Takes a refused batch apart. `origins` has an entry for each record.
pub(crate) fn take_apart(
    batch: &Bytes,
    origins: &[Origin],
    error: &Error,
    named: &Named,
    compression: Compression,
) -> Result<Parts, BatchError> {
    let mut parts = Parts::default();
    if let [alone] = origins {
        parts.failed.push((*alone, reason(error, named.get(&0))));
        return Ok(parts);
    }
    let records = decode::records(batch, 0, None, None, decode::BATCH_BYTES_MAX)?.records;
    let halves = named.range(..records.len()).next().is_none();
    let mut open = Batch::new(compression);
    for (index, (record, origin)) in records.iter().zip(origins).enumerate() {
        if halves && index == records.len() / 2 {
            parts.again.push(std::mem::replace(&mut open, Batch::new(compression)));
        }
        match named.get(&index) {
            Some(why) => parts.failed.push((*origin, reason(error, Some(why)))),
            None => open.push(record, *origin),
        }
    }
    if !open.origins.is_empty() {
        parts.again.push(open);
    }
    Ok(parts)
}

/// The refusal, with the broker's words about one record where it has some.
fn reason(error: &Error, words: Option<&String>) -> Error {
    match (error, words) {
        (Error::Refused { what, code, .. }, Some(words)) if !words.is_empty() => {
            let (what, message) = (what.clone(), Some(words.clone()));
            Error::Refused { what, code: *code, message }
        }
        _ => error.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Record;

    fn check(count: u64, named: &[(usize, &str)], failed: &str, again: &str) {
        let mut batch = Batch::new(Compression::default());
        for line in 1..=count {
            let record = Record { value: Some(line.to_string().into()), ..Record::default() };
            batch.push(&record, Origin { input: 0, line });
        }
        let named: Named = named.iter().map(|(index, why)| (*index, (*why).to_owned())).collect();
        let error = Error::Refused {
            what: "producing".to_owned(),
            code: ErrorCode::INVALID_RECORD,
            message: Some("bad batch".to_owned()),
        };
        let bytes = batch.builder.build().unwrap();
        let parts = take_apart(&bytes, &batch.origins, &error, &named, Compression::default()).unwrap();
        let told: Vec<_> =
            parts.failed.iter().map(|(origin, why)| format!("{}: {why}", origin.line)).collect();
        assert_eq!(told.join("; "), failed);
        let sent = parts.again.into_iter().map(|batch| {
            let records =
                decode::records(&batch.builder.build().unwrap(), 0, None, None, decode::BATCH_BYTES_MAX)
                    .unwrap()
                    .records;
            let lines: Vec<_> = batch.origins.iter().map(|origin| origin.line.to_string()).collect();
            let values = records.iter().map(|record| record.value.clone().unwrap());
            assert!(values.eq(lines.iter().map(|line| line.as_bytes())), "a record keeps its line");
            lines.join(" ")
        });
        assert_eq!(sent.collect::<Vec<_>>().join(" | "), again);
    }

    #[test]
    fn named_records_fail_and_others_are_sent_again() {
        check(
            4,
            &[(1, "no key"), (2, "")],
            "2: producing: INVALID_RECORD (87): no key; 3: producing: INVALID_RECORD (87): bad batch",
            "1 4",
        );
        check(
            2,
            &[(0, "a"), (1, "b")],
            "1: producing: INVALID_RECORD (87): a; 2: producing: INVALID_RECORD (87): b",
            "",
        );
        check(1, &[(0, "a")], "1: producing: INVALID_RECORD (87): a", "");
    }

    #[test]
    fn halves_are_sent_again_until_a_record_is_alone() {
        check(5, &[], "", "1 2 | 3 4 5");
        check(2, &[(2, "of another batch")], "", "1 | 2");
        check(1, &[], "1: producing: INVALID_RECORD (87): bad batch", "");
    }
}
