//! Imports one partition: its batches at their offsets, then an abort marker for each transaction that was open at the cut.

use bytes::Bytes;
use futures_util::future::try_join;
use klamm_api::backup::{
    AbortedTransaction, FinalPartitionState, ImportBatches, ImportProgress, LogBounds, PartitionKey,
};
use klamm_records::{EndTxnMarker, PatchedHead, batches};

use super::{RestoreRun, until::truncate_batches};
use crate::{
    Error, Result,
    manifest::{PartitionBackup, log_folder},
    part::Part,
};

/// Returns the end offset of the restored log: the end at the cut, plus one abort marker for each open transaction.
pub(super) fn restored_end_offset(offsets: &LogBounds) -> i64 {
    offsets.end + offsets.open.len() as i64
}

/// The topic that a partition is imported into.
#[derive(Clone, Copy)]
pub(super) struct TargetTopic<'a> {
    /// The id of the restore, with which the cluster or the topic is marked while it is closed to clients.
    pub(super) restore: &'a str,
    pub(super) topic: &'a str,
    pub(super) id: &'a [u8],
}

struct PartitionImporter<'a> {
    run: &'a RestoreRun<'a>,
    target: TargetTopic<'a>,
    offsets: &'a LogBounds,
    folder: String,
    /// The partition as `topic[index]`, for error messages.
    label: String,
}

pub(super) async fn import_partition(
    run: &RestoreRun<'_>,
    log: &PartitionBackup,
    target: TargetTopic<'_>,
) -> Result<()> {
    let (offsets, key, topic) = (&log.offsets, &log.offsets.partition, target.topic);
    let (folder, label) =
        (log_folder(&run.manifest.catalog.cluster_id, key), format!("{topic}[{}]", key.index));
    let importer = PartitionImporter { run, target, offsets, folder, label };
    let position = importer.send(0, Bytes::new(), None).await?;
    if position.is_sealed {
        run.progress.add(log.parts.iter().map(|part| part.bytes).sum());
        return Ok(());
    }

    // Parts that an earlier run already imported are read too, because the seal needs their aborted transactions.
    let (mut aborted, mut parts, mut after) = (Vec::new(), log.parts.iter(), 0);
    let mut next = importer.read(parts.next()).await?;
    while let Some((part, body, found)) = next {
        aborted.extend(found.into_iter().filter(|transaction| transaction.last_offset < offsets.end));
        let body = if part.end > position.next_offset {
            skip_batches_before(body, offsets.start)
        } else {
            Bytes::new()
        };
        let body = if part.end > offsets.end { truncate_batches(body, offsets.end)? } else { body };
        next = try_join(importer.append(after, body, part.end.min(offsets.end)), importer.read(parts.next()))
            .await?
            .1;
        run.progress.add(part.bytes);
        after = part.end;
    }

    let markers = abort_open_transactions(offsets, run.manifest.created_ms, &mut aborted)?;
    let next_producer_id = run.manifest.catalog.next_producer_id;
    let seal = FinalPartitionState {
        start: offsets.start,
        end: restored_end_offset(offsets),
        aborted,
        next_producer_id,
    };
    let position = importer.send(offsets.end, markers, Some(seal)).await?;
    if position.is_sealed { Ok(()) } else { Err(importer.records_lost_error()) }
}

impl PartitionImporter<'_> {
    async fn read(&self, part: Option<&Part>) -> Result<Option<(Part, Bytes, Vec<AbortedTransaction>)>> {
        let Some(part) = part else { return Ok(None) };
        let (body, aborted) = self.run.archive.read_part(&self.folder, part, &self.label).await?;
        Ok(Some((*part, body, aborted)))
    }

    /// Imports `body`, the batches that follow offset `after`. Fails unless the partition then reaches offset `end`.
    async fn append(&self, after: i64, body: Bytes, end: i64) -> Result<()> {
        if body.is_empty() || self.send(after, body, None).await?.next_offset >= end {
            return Ok(());
        }
        Err(self.records_lost_error())
    }

    async fn send(
        &self,
        after: i64,
        body: Bytes,
        seal: Option<FinalPartitionState>,
    ) -> Result<ImportProgress> {
        let offsets = self.offsets;
        // Start a non-empty log at offset 0, because its first batch may start before the log start offset. The seal then sets the real log
        // start offset.
        let start = if offsets.start < offsets.end { 0 } else { offsets.end };
        let partition = PartitionKey { topic_id: self.target.id.to_vec(), index: offsets.partition.index };
        let backup = self.target.restore.to_owned();
        let request = ImportBatches { backup, partition, start, after, seal };
        Ok(self
            .run
            .cluster
            .call_leader((self.target.topic, offsets.partition.index), &request, body)
            .await?
            .0)
    }

    fn records_lost_error(&self) -> Error {
        Error::Changed(format!(
            "{} lost imported records, as a topic in memory does at a restart",
            self.label
        ))
    }
}

/// Returns `body` without the leading batches that end before offset `start`.
fn skip_batches_before(body: Bytes, start: i64) -> Bytes {
    let before = batches(&body)
        .map_while(|batch| batch.ok())
        .take_while(|batch| batch.header().next_offset() <= start);
    let bytes: usize = before.map(|batch| batch.bytes().len()).sum();
    body.slice(bytes..)
}

/// Builds an abort marker for each open transaction, and adds the transactions to `aborted`. The markers are identical in every run.
fn abort_open_transactions(
    offsets: &LogBounds,
    time_ms: i64,
    aborted: &mut Vec<AbortedTransaction>,
) -> Result<Bytes> {
    let mut markers = Vec::<u8>::new();
    for (offset, open) in (offsets.end..).zip(&offsets.open) {
        let marker = EndTxnMarker { commit: false, coordinator_epoch: 0 };
        let batch = marker.batch(open.producer_id, open.producer_epoch as i16, time_ms);
        let batch = batch.map_err(|error| Error::Damaged(vec![format!("an open transaction: {error}")]))?;
        let (head, rest) = PatchedHead::assign_offset(&batch, offset, 0);
        markers.extend_from_slice(&head.join(&rest));
        aborted.push(AbortedTransaction {
            producer_id: open.producer_id,
            first_offset: open.first_offset,
            last_offset: offset,
        });
    }
    Ok(Bytes::from(markers))
}
