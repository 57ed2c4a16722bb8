//! Lets a proxy serve share groups while its read replica can't (`docs/adr/0074`). The owner reads the records, and the proxy offers them as
//! usual. This module has both sides of the two calls, and their encodings.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{BrokerId, Offset, PartitionId};
use klamm_peer::{Raw, Refusal, Repeated};
use klamm_protocol::ErrorCode;
use tokio::time::timeout;

use super::{
    cursor::OfferCandidates,
    offer::{Offer, ResponseBudget},
};
use crate::{
    ShareService,
    cluster::calls::{DescribeShareLogs, ReadShareOffer},
};

const OWNER_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for all reset offsets of one call. The proxy asks again for the rest.
const RESET_LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);
const OFFER_BYTES_MAX: usize = 4 << 20;
const RANGE_BYTES: usize = 16;

/// A partition as its owner has just described it for a share group.
pub(super) struct RemotePartition {
    owner: BrokerId,
    pub(super) id: PartitionId,
    pub(super) epoch: i32,
    pub(super) readable: Range<Offset>,
    /// None unless it was requested, and found in time.
    pub(super) reset_offset: Option<Offset>,
}

/// Asks an owner for partitions, each with true if the group needs its reset offset. The result lacks those that the owner does not serve.
pub(super) async fn describe(
    service: &ShareService,
    (group, owner): (&str, BrokerId),
    partitions: Vec<(PartitionId, bool)>,
) -> Option<BTreeMap<PartitionId, RemotePartition>> {
    let (peers, image) = (service.local_shards.peers()?, service.local_shards.image.load());
    let request = (group.to_owned(), Repeated(partitions));
    let Raw(response) =
        peers.call_or_relay(DescribeShareLogs, &image, owner, &request, OWNER_TIMEOUT).await.ok()?;
    let (mut input, mut described) = (PayloadReader::new(response), BTreeMap::new());
    while input.remaining() > 0 {
        let partition = RemotePartition::decode(owner, &mut input).ok()?;
        described.insert(partition.id, partition);
    }
    Some(described)
}

impl RemotePartition {
    fn decode(owner: BrokerId, input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (id, epoch, readable) =
            (PartitionId::from_bytes(input.array()?), input.i32()?, read_range(input)?);
        Ok(Self {
            owner,
            id,
            epoch,
            readable,
            reset_offset: Some(input.i64()?).filter(|offset| *offset >= 0),
        })
    }

    /// Like [`Offer::read`]. Returns None if the owner does not provide the records.
    pub(super) async fn read_offer(
        &self,
        service: &ShareService,
        candidates: &OfferCandidates,
        reads_committed: bool,
        budget: &mut ResponseBudget,
    ) -> Option<Offer> {
        if candidates.ranges.is_empty() || candidates.locks_free <= 0 {
            return Some(Offer::default());
        }
        let mut out = PayloadWriter::default();
        write_ranges(&mut out, &candidates.ranges);
        for number in [candidates.locks_free, self.readable.end, budget.records] {
            out.i64(number);
        }
        out.u32(budget.bytes.min(budget.stored_bytes).min(OFFER_BYTES_MAX) as u32);
        out.raw(&[reads_committed, budget.splits_batches, budget.is_first_batch].map(u8::from));

        let (peers, image) = (service.local_shards.peers()?, service.local_shards.image.load());
        let request = (self.id, finish(out));
        let Raw(response) =
            peers.call_or_relay(ReadShareOffer, &image, self.owner, &request, OWNER_TIMEOUT).await.ok()?;
        service.zones.zone_counters.add_cross_zone(response.len());
        let offer = decode_offer(PayloadReader::new(response)).ok()?;
        budget.records -= offer.offered.iter().map(|offsets| offsets.end - offsets.start).sum::<i64>();
        budget.bytes = budget.bytes.saturating_sub(offer.bytes());
        budget.stored_bytes = budget.stored_bytes.saturating_sub(offer.bytes());
        budget.is_first_batch &= offer.offered.is_empty();
        Some(offer)
    }
}

impl ShareService {
    /// Serves [`DescribeShareLogs`].
    pub(crate) async fn handle_describe_share_logs(
        &self,
        (group, Repeated(partitions)): (String, Repeated<(PartitionId, bool)>),
    ) -> Result<Raw, Refusal> {
        let (settings, mut out) = (self.configs.share_settings(&group), PayloadWriter::default());
        let deadline = self.env.clock.monotonic() + RESET_LOOKUP_TIME_MAX;
        for (id, needs_reset) in partitions {
            let Ok(leading) = self.leader_partition(id, false) else { continue };
            let lookup = leading.reset_offset(&settings, self.env.clock.steady_ms());
            let reset = match deadline.checked_sub(self.env.clock.monotonic()).filter(|_| needs_reset) {
                Some(time_left) => timeout(time_left, lookup).await.unwrap_or(Ok(-1)),
                None => Ok(-1),
            };
            let Ok(reset) = reset else { continue };
            out.raw(&id.to_bytes());
            out.i32(leading.epoch);
            write_range(&mut out, &leading.readable_offsets(&settings));
            out.i64(reset);
        }
        Ok(finish(out))
    }

    /// Serves [`ReadShareOffer`].
    pub(crate) async fn handle_read_share_offer(
        &self,
        (id, Raw(request)): (PartitionId, Raw),
    ) -> Result<Raw, Refusal> {
        let mut input = PayloadReader::new(request);
        let candidates = OfferCandidates { ranges: read_ranges(&mut input)?, locks_free: input.i64()? };
        let (log_end, records, bytes) = (input.i64()?, input.i64()?, input.u32()? as usize);
        let [reads_committed, splits_batches, is_first_batch] = input.array()?.map(|byte| byte != 0);
        let mut budget =
            ResponseBudget { records, bytes, stored_bytes: bytes, splits_batches, is_first_batch };
        let leading =
            self.leader_partition(id, false).map_err(|code: ErrorCode| Refusal::new(code.text()))?;
        Ok(encode_offer(&Offer::read(&leading, &candidates, (log_end, reads_committed), &mut budget).await?))
    }
}

fn encode_offer(offer: &Offer) -> Raw {
    let mut out = PayloadWriter::default();
    write_ranges(&mut out, &offer.offered);
    write_ranges(&mut out, &offer.skipped);
    for (offsets, pieces) in &offer.batches {
        write_range(&mut out, offsets);
        out.bytes(&pieces.concat());
    }
    finish(out)
}

fn decode_offer(mut input: PayloadReader) -> Result<Offer, Corrupt> {
    let (offered, skipped, mut batches) = (read_ranges(&mut input)?, read_ranges(&mut input)?, Vec::new());
    while input.remaining() > 0 {
        batches.push((read_range(&mut input)?, vec![input.bytes()?]));
    }
    Ok(Offer { offered, skipped, batches })
}

fn finish(out: PayloadWriter) -> Raw {
    Raw(out.finish().concat().into())
}

fn write_range(out: &mut PayloadWriter, offsets: &Range<Offset>) {
    out.i64(offsets.start);
    out.i64(offsets.end);
}

fn read_range(input: &mut PayloadReader) -> Result<Range<Offset>, Corrupt> {
    Ok(input.i64()?..input.i64()?)
}

fn write_ranges(out: &mut PayloadWriter, ranges: &[Range<Offset>]) {
    out.u32(ranges.len() as u32);
    ranges.iter().for_each(|offsets| write_range(out, offsets));
}

fn read_ranges(input: &mut PayloadReader) -> Result<Vec<Range<Offset>>, Corrupt> {
    (0..input.count(RANGE_BYTES)?).map(|_| read_range(input)).collect()
}
