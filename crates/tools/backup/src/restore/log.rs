//! Imports one partition: its batches at their offsets, then an abort marker for each transaction that was open at the cut.

use bytes::Bytes;
use futures_util::future::try_join;
use klamm_backup_api::{AbortedTransaction, ImportBatches, ImportProgress, LogEnd, PartitionKey, Seal};
use klamm_records::{EndTxnMarker, PatchedHead, batches};

use super::{Run, until::up_to};
use crate::{
    Error, Result,
    manifest::{Log, log_folder},
    part::Part,
};

/// Where a restored log ends.
pub(super) fn end(offsets: &LogEnd) -> i64 {
    offsets.end + offsets.open.len() as i64
}

/// The topic that gets a log.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    /// The restore that the cluster or the topic is marked with.
    pub(super) restore: &'a str,
    pub(super) topic: &'a str,
    pub(super) id: &'a [u8],
}

struct Importer<'a> {
    run: &'a Run<'a>,
    target: Target<'a>,
    offsets: &'a LogEnd,
    folder: String,
    /// The partition's name, for errors.
    of: String,
}

pub(super) async fn import(run: &Run<'_>, log: &Log, target: Target<'_>) -> Result<()> {
    let (offsets, key, topic) = (&log.offsets, &log.offsets.partition, target.topic);
    let (folder, of) = (log_folder(&run.manifest.catalog.cluster_id, key), format!("{topic}[{}]", key.index));
    let importer = Importer { run, target, offsets, folder, of };
    let position = importer.send(0, Bytes::new(), None).await?;
    if position.is_sealed {
        run.progress.add(log.parts.iter().map(|part| part.bytes).sum());
        return Ok(());
    }

    // Parts that an earlier run imported are read too, for their aborted transactions.
    let (mut aborted, mut parts, mut after) = (Vec::new(), log.parts.iter(), 0);
    let mut next = importer.read(parts.next()).await?;
    while let Some((part, body, found)) = next {
        aborted.extend(found.into_iter().filter(|one| one.last_offset < offsets.end));
        let body =
            if part.end > position.next_offset { from_offset(body, offsets.start) } else { Bytes::new() };
        let body = if part.end > offsets.end { up_to(body, offsets.end)? } else { body };
        next = try_join(importer.append(after, body, part.end.min(offsets.end)), importer.read(parts.next()))
            .await?
            .1;
        run.progress.add(part.bytes);
        after = part.end;
    }

    let markers = abort_open(offsets, run.manifest.created_ms, &mut aborted)?;
    let next_producer_id = run.manifest.catalog.next_producer_id;
    let seal = Seal { start: offsets.start, end: end(offsets), aborted, next_producer_id };
    let position = importer.send(offsets.end, markers, Some(seal)).await?;
    if position.is_sealed { Ok(()) } else { Err(importer.lost()) }
}

impl Importer<'_> {
    async fn read(&self, part: Option<&Part>) -> Result<Option<(Part, Bytes, Vec<AbortedTransaction>)>> {
        let Some(part) = part else { return Ok(None) };
        let (body, aborted) = self.run.archive.part(&self.folder, part, &self.of).await?;
        Ok(Some((*part, body, aborted)))
    }

    /// Appends the batches that follow `after`, and reach `end`.
    async fn append(&self, after: i64, body: Bytes, end: i64) -> Result<()> {
        if body.is_empty() || self.send(after, body, None).await?.next_offset >= end {
            return Ok(());
        }
        Err(self.lost())
    }

    async fn send(&self, after: i64, body: Bytes, seal: Option<Seal>) -> Result<ImportProgress> {
        let offsets = self.offsets;
        // The first batch may begin before the log's start. The seal moves the start to its place.
        let start = if offsets.start < offsets.end { 0 } else { offsets.end };
        let partition = PartitionKey { topic_id: self.target.id.to_vec(), index: offsets.partition.index };
        let backup = self.target.restore.to_owned();
        let request = ImportBatches { backup, partition, start, after, seal };
        Ok(self.run.cluster.ask_leader((self.target.topic, offsets.partition.index), &request, body).await?.0)
    }

    fn lost(&self) -> Error {
        Error::Changed(format!("{} lost imported records, as a topic in memory does at a restart", self.of))
    }
}

/// The batches that have records from an offset on.
fn from_offset(body: Bytes, start: i64) -> Bytes {
    let before = batches(&body)
        .map_while(|batch| batch.ok())
        .take_while(|batch| batch.header().next_offset() <= start);
    let bytes: usize = before.map(|batch| batch.bytes().len()).sum();
    body.slice(bytes..)
}

/// The markers that abort the open transactions. They are the same in every run.
fn abort_open(offsets: &LogEnd, time_ms: i64, aborted: &mut Vec<AbortedTransaction>) -> Result<Bytes> {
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
