//! The wire format of the calls' messages. A reader ignores any bytes after the fields that it knows.

use std::ops::Range;

use bytes::Bytes;
use klamm_cluster::{ClusterFormat, Effect, SecurityChange};
use klamm_group::{Delivered, DeliveryRequest, GroupFormat, RetryBackoff};
use klamm_machine::{Codec, Corrupt, Format, PayloadReader, PayloadWriter, TrueIfOne, codec};
use klamm_model::Offset;
use klamm_partition::{Move, MoveState, PartitionFormat};
use klamm_protocol::ErrorCode;
use klamm_registry::RegistryFormat;
use klamm_shard::StagedLocation;
use klamm_transaction::TransactionFormat;

use super::{
    DurableSlot, EndTransactionRequest, ForkPoint, ForwardedRequest, JoinTransactionRequest,
    MoveBatchesRequest, MoveCopyCursor, NameSelector, RegistryDecision, ReplicaPollRequest, StagedReference,
    StartReadReplicaRequest,
};
use crate::{Principal, ResponseAction};

/// The format of the calls' messages.
pub(crate) enum CallFormat {}

impl Format for CallFormat {}

/// The adapter of an optional offset that encodes None as -1.
enum NegativeIfNone {}

/// The adapter of a limit in 64 bits, which a narrower platform lowers to its maximum.
enum Saturating {}

/// The adapter of a list of buffers that is encoded as one byte string.
enum Joined {}

codec! {
    in CallFormat;
    use Move as PartitionFormat;
    use MoveState as PartitionFormat;
    use DeliveryRequest as GroupFormat;
    use RetryBackoff as GroupFormat;
    use Delivered as GroupFormat;
    use klamm_registry::Command as RegistryFormat;
    convert Effect => Bytes { put: |effect| ClusterFormat::to_bytes(effect).into(), get: ClusterFormat::from_bytes }

    enum ResponseAction {
        0 => Frame(segments as Joined),
        1 => Nothing,
        2 | 3.. => Close(reason),
    };
    convert Vec<Bytes> as Joined => Bytes { put: |segments| segments.concat().into(), get: |frame| Ok(vec![frame]) }

    struct MoveBatchesRequest { shard, id, from as NegativeIfNone, bytes_max as Saturating }
    convert Option<Offset> as NegativeIfNone => Offset {
        put: |offset| offset.unwrap_or(-1),
        get: |offset| Ok((offset >= 0).then_some(offset)),
    }
    convert usize as Saturating => u64 {
        put: |limit| *limit as u64,
        get: |limit| Ok(limit.try_into().unwrap_or(Self::MAX)),
    }
    struct MoveCopyCursor { id, number, offset }
    convert ForkPoint => (u8, i64) {
        put: |point| match *point {
            Self::Now => (0, 0),
            Self::Offset(offset) => (1, offset),
            Self::Time(time) => (2, time),
        },
        get: |point| match point {
            (0, _) => Ok(Self::Now),
            (1, offset) => Ok(Self::Offset(offset)),
            (2, time) => Ok(Self::Time(time)),
            _ => Err(Corrupt::Malformed("the end of a fork")),
        },
    }

    struct JoinTransactionRequest { producer as TransactionFormat, adds as TrueIfOne, participants as TransactionFormat }
    // The response to `JoinTransaction`: an error code, then the transaction's number, which is zero after an error.
    convert Result<u64, ErrorCode> => (i32, u64) {
        put: |result| match *result {
            Ok(number) => (0, number),
            Err(code) => (code.0.into(), 0),
        },
        get: |response| match response {
            (0, number) => Ok(Ok(number)),
            (code, _) => Ok(Err(ErrorCode(i16::try_from(code).unwrap_or(-1)))),
        },
    }
    struct EndTransactionRequest { shard, ending as PartitionFormat, partitions, groups }

    struct StartReadReplicaRequest { 0 }
    struct ReplicaPollRequest { shard, follower, next, is_serving }
    struct DurableSlot { 0 }

    enum RegistryDecision {
        0 => Applied { revision, outcome as RegistryFormat },
        1 => Refused(message),
    } else Corrupt::Unknown("an unknown kind of response to a command of the registry");

    struct StagedReference { lane, number, completed, location, checksum }
    struct StagedLocation { range, name }
    struct Range<u64> { start, end }

    enum NameSelector {
        0 => Topic(name),
        1 => TopicPrefix(name),
        2 => GroupPrefix(name),
        3 => Producers(name),
    } else Corrupt::Unknown("an unknown selector of names");
}

impl Codec<CallFormat> for ForwardedRequest {
    fn put(&self, out: &mut PayloadWriter) {
        out.bytes(self.principal.to_text().as_bytes());
        out.bytes(self.listener.as_bytes());
        out.bytes(self.local.to_string().as_bytes());
        out.bytes(self.peer.to_string().as_bytes());
        out.u8(self.principal.is_token_authenticated().into());
        out.bytes(&self.frame);
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (principal, listener) = (Principal::from_text(&input.text()?), input.text()?);
        let mut address = || input.text()?.parse().map_err(|_| Corrupt::Malformed("an address"));
        let (local, peer) = (address()?, address()?);
        let principal = principal.by_token(input.u8()? != 0);
        Ok(Self { principal, listener, local, peer, frame: input.bytes()? })
    }
}

/// The response to `PullBatches`. None is encoded as an empty body.
impl Codec<CallFormat> for Option<(Offset, usize)> {
    const BYTES_MIN: usize = 0;

    fn put(&self, out: &mut PayloadWriter) {
        if let Some((next, bytes)) = *self {
            out.i64(next);
            out.u64(bytes as u64);
        }
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.remaining() {
            0 => Ok(None),
            _ => Ok(Some((input.i64()?, input.u64()? as usize))),
        }
    }
}

/// A change fills the rest of the body.
impl Codec<CallFormat> for SecurityChange {
    fn put(&self, out: &mut PayloadWriter) {
        ClusterFormat::put(out, self);
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Self::from_bytes(&input.take(input.remaining())?)
    }
}

#[cfg(test)]
mod tests {
    use klamm_model::{ShardId, Slot};
    use klamm_peer::Call as _;

    use super::{
        super::{JoinTransaction, PollDurable, PullBatches},
        *,
    };

    #[test]
    fn a_poll_ignores_later_fields_and_refuses_a_short_body() {
        let decode = |body: &[u8]| PollDurable::decode_request(PayloadReader::new(body.to_vec().into()));
        let poll =
            ReplicaPollRequest { shard: ShardId(7), follower: 3, next: Slot(1 << 40), is_serving: true };
        let body = PollDurable::encode_request(&poll);
        assert!(decode(&body[..body.len() - 1]).is_err());
        assert_eq!(decode(&[&body[..], &[8, 1][..]].concat()).ok(), Some(poll));
    }

    #[test]
    fn responses_keep_their_released_bytes() {
        assert!(PullBatches::encode_response(&None).is_empty());
        let fenced = JoinTransaction::encode_response(&Err(ErrorCode::PRODUCER_FENCED));
        assert_eq!(fenced[..], [0, 0, 0, 90, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(JoinTransaction::decode_response(fenced), Ok(Err(ErrorCode::PRODUCER_FENCED)));
    }
}
