//! Splits a batch that the broker rejected because of its records. It has no I/O.
//!
//! Contract: the broker wrote nothing of such a batch. A record fails if the response lists it, or if it was the batch's only record; the
//! other records are retried. If the response lists no record, each half of the batch is retried separately.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_protocol::{ErrorCode, produce::BatchIndexAndErrorMessage};
use klamm_records::{BatchError, Compression};

use crate::{Error, Origin, accumulator::Batch, decode};

/// The error codes that are caused by records, not by the partition or the producer.
const RECORD_ERROR_CODES: [ErrorCode; 4] = [
    ErrorCode::MESSAGE_TOO_LARGE,
    ErrorCode::RECORD_LIST_TOO_LARGE,
    ErrorCode::INVALID_TIMESTAMP,
    ErrorCode::INVALID_RECORD,
];

/// The broker's error message for each rejected record, by the record's index in the batch.
pub(crate) type RecordErrors = BTreeMap<usize, String>;

/// Collects the per-record errors of a Produce response.
pub(crate) fn collect_record_errors(errors: &[BatchIndexAndErrorMessage<'_>]) -> RecordErrors {
    let entry = |error: &BatchIndexAndErrorMessage<'_>| {
        let message = error.batch_index_error_message.as_deref().unwrap_or_default();
        Some((usize::try_from(error.batch_index).ok()?, message.to_owned()))
    };
    errors.iter().filter_map(entry).collect()
}

/// Whether the broker rejected a batch because of its records.
pub(crate) fn is_record_error(error: &Error) -> bool {
    error.code().is_some_and(|code| RECORD_ERROR_CODES.contains(&code))
}

/// The result of splitting a rejected batch.
#[derive(Debug, Default)]
pub(crate) struct RejectedBatchSplit {
    /// The records that can't be written, each with its error.
    pub(crate) failed: Vec<(Origin, Error)>,
    /// The batches to retry, in order.
    pub(crate) retry: Vec<Batch>,
}

/// Splits a rejected batch into failed records and batches to retry. `origins` has an entry for each record.
pub(crate) fn split_rejected_batch(
    batch: &Bytes,
    origins: &[Origin],
    error: &Error,
    record_errors: &RecordErrors,
    compression: Compression,
) -> Result<RejectedBatchSplit, BatchError> {
    let mut split = RejectedBatchSplit::default();
    if let [only] = origins {
        split.failed.push((*only, error_for_record(error, record_errors.get(&0))));
        return Ok(split);
    }
    let records = decode::records(batch, 0, None, None, decode::UNCOMPRESSED_BATCH_BYTES_MAX)?.records;
    let splits_in_half = record_errors.range(..records.len()).next().is_none();
    let mut open = Batch::new(compression);
    for (index, (record, origin)) in records.iter().zip(origins).enumerate() {
        if splits_in_half && index == records.len() / 2 {
            split.retry.push(std::mem::replace(&mut open, Batch::new(compression)));
        }
        match record_errors.get(&index) {
            Some(message) => split.failed.push((*origin, error_for_record(error, Some(message)))),
            None => open.push(record, *origin),
        }
    }
    if !open.origins.is_empty() {
        split.retry.push(open);
    }
    Ok(split)
}

/// Returns the batch's error, with the broker's message for one record in place of the batch's message if there is one.
fn error_for_record(error: &Error, record_message: Option<&String>) -> Error {
    match (error, record_message) {
        (Error::Refused { what, code, .. }, Some(record_message)) if !record_message.is_empty() => {
            let (what, message) = (what.clone(), Some(record_message.clone()));
            Error::Refused { what, code: *code, message }
        }
        _ => error.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Record;

    fn check(count: u64, record_errors: &[(usize, &str)], failed: &str, retried: &str) {
        let mut batch = Batch::new(Compression::default());
        for line in 1..=count {
            let record = Record { value: Some(line.to_string().into()), ..Record::default() };
            batch.push(&record, Origin { input: 0, line });
        }
        let record_errors: RecordErrors =
            record_errors.iter().map(|(index, reason)| (*index, (*reason).to_owned())).collect();
        let error = Error::Refused {
            what: "producing".to_owned(),
            code: ErrorCode::INVALID_RECORD,
            message: Some("bad batch".to_owned()),
        };
        let bytes = batch.builder.build().unwrap();
        let split =
            split_rejected_batch(&bytes, &batch.origins, &error, &record_errors, Compression::default())
                .unwrap();
        let failures: Vec<_> =
            split.failed.iter().map(|(origin, reason)| format!("{}: {reason}", origin.line)).collect();
        assert_eq!(failures.join("; "), failed);
        let sent = split.retry.into_iter().map(|batch| {
            let records = decode::records(
                &batch.builder.build().unwrap(),
                0,
                None,
                None,
                decode::UNCOMPRESSED_BATCH_BYTES_MAX,
            )
            .unwrap()
            .records;
            let lines: Vec<_> = batch.origins.iter().map(|origin| origin.line.to_string()).collect();
            let values = records.iter().map(|record| record.value.clone().unwrap());
            assert!(values.eq(lines.iter().map(|line| line.as_bytes())), "a record keeps its line");
            lines.join(" ")
        });
        assert_eq!(sent.collect::<Vec<_>>().join(" | "), retried);
    }

    #[test]
    fn listed_records_fail_and_others_are_retried() {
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
    fn halves_are_retried_until_one_record_remains() {
        check(5, &[], "", "1 2 | 3 4 5");
        check(2, &[(2, "of another batch")], "", "1 | 2");
        check(1, &[], "1: producing: INVALID_RECORD (87): bad batch", "");
    }
}
