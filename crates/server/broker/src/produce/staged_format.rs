//! The encodings of staged requests, and of the owner's outcomes for their batches (`docs/adr/0074`).
//!
//! Staged bytes are a manifest, followed by the batches that it lists. The call carries the manifest's checksum; each batch has its own.

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::PartitionId;
use klamm_protocol::{ErrorCode, produce::PartitionProduceResponse};
use klamm_records::{Limits, ValidBatch, crc32c, single, validate};

use super::response::empty_response;

const APPENDED: u8 = 0;
const APPENDED_WITH_TIME: u8 = 1;
const REFUSED: u8 = 2;

/// The batches of one Produce request that go to one owner.
pub(super) struct StagedRequest {
    pub(super) version: i16,
    /// Empty if the request has none.
    pub(super) transactional_id: String,
    pub(super) batches: Vec<PartitionBatch>,
}

/// A valid batch for a partition.
pub(super) struct PartitionBatch {
    pub(super) partition: PartitionId,
    pub(super) append_time: bool,
    pub(super) batch: ValidBatch,
}

/// The response for one batch. Its partition index is not set.
pub(super) type Outcome = PartitionProduceResponse<'static>;

/// Returns the bytes to stage, and the manifest's checksum.
pub(super) fn encode_requests(requests: &[StagedRequest]) -> (Vec<Bytes>, u32) {
    let mut manifest = PayloadWriter::default();
    for request in requests {
        manifest.i32(request.version.into());
        manifest.bytes(request.transactional_id.as_bytes());
        manifest.u32(request.batches.len() as u32);
        for staged in &request.batches {
            manifest.raw(&staged.partition.to_bytes());
            manifest.u8(staged.append_time.into());
            manifest.u32(staged.batch.bytes().len() as u32);
        }
    }
    let (manifest, mut out) = (manifest.finish().concat(), PayloadWriter::default());
    out.bytes(&manifest);
    requests.iter().flat_map(|request| &request.batches).for_each(|staged| out.shared(staged.batch.bytes()));
    (out.finish(), crc32c(&manifest))
}

pub(super) fn decode_requests(bytes: Bytes, checksum: u32) -> Result<Vec<StagedRequest>, Corrupt> {
    let mut input = PayloadReader::new(bytes);
    let manifest = input.bytes()?;
    if crc32c(&manifest) != checksum {
        return Err(Corrupt::Malformed("the manifest of staged batches"));
    }
    let (mut manifest, mut requests) = (PayloadReader::new(manifest), Vec::new());
    while manifest.remaining() > 0 {
        let (version, transactional_id) = (manifest.i32()? as i16, manifest.text()?);
        let mut batches = Vec::new();
        for _ in 0..manifest.u32()? {
            let (partition, append_time) = (PartitionId::from_bytes(manifest.array()?), manifest.u8()? != 0);
            let batch = single(&input.take(manifest.u32()? as usize)?)
                .and_then(|raw| validate(raw, &Limits::broker()));
            let batch = batch.map_err(|_| Corrupt::Malformed("a staged batch"))?;
            batches.push(PartitionBatch { partition, append_time, batch });
        }
        requests.push(StagedRequest { version, transactional_id, batches });
    }
    input.finish().map(|()| requests)
}

pub(super) fn encode_outcomes(outcomes: &[Outcome]) -> Bytes {
    let mut out = PayloadWriter::default();
    for outcome in outcomes {
        if outcome.error_code.is_err() {
            out.u8(REFUSED);
            out.i32(outcome.error_code.0.into());
            out.bytes(outcome.error_message.as_deref().unwrap_or_default().as_bytes());
            continue;
        }
        if outcome.log_append_time_ms == -1 {
            out.u8(APPENDED);
        } else {
            out.u8(APPENDED_WITH_TIME);
            out.i64(outcome.log_append_time_ms);
        }
        out.i64(outcome.base_offset);
        out.i64(outcome.log_start_offset);
    }
    out.finish().concat().into()
}

pub(super) fn decode_outcomes(bytes: Bytes, count: usize) -> Result<Vec<Outcome>, Corrupt> {
    let (mut input, mut outcomes) = (PayloadReader::new(bytes), vec![empty_response(0); count]);
    for outcome in &mut outcomes {
        match input.u8()? {
            APPENDED => {}
            APPENDED_WITH_TIME => outcome.log_append_time_ms = input.i64()?,
            REFUSED => {
                outcome.error_code = ErrorCode(input.i32()? as i16);
                outcome.error_message = Some(input.text()?).filter(|text| !text.is_empty()).map(Into::into);
                continue;
            }
            _ => return Err(Corrupt::Unknown("the outcome of a staged batch")),
        }
        (outcome.base_offset, outcome.log_start_offset) = (input.i64()?, input.i64()?);
    }
    Ok(outcomes)
}
