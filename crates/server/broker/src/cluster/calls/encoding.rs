//! The wire format of the calls' messages. A reader ignores any bytes after the fields that it knows.

use klamm_cluster::{Effect, SecurityChange};
use klamm_group::{Delivered, DeliveryRequest};
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{FormatLevel, Offset, PartitionId, ShardId, Slot, record_format_level_use};
use klamm_partition::{Move, MoveState, TransactionEnd};
use klamm_peer::WireEncoding;
use klamm_protocol::ErrorCode;
use klamm_registry::Outcome;
use klamm_shard::StagedLocation;
use klamm_transaction::{Participants, Producer};

use super::{
    DurableSlot, EndTransactionRequest, ForkPoint, ForwardedRequest, JoinTransactionRequest, Kind,
    MoveBatchesRequest, MoveCopyCursor, NameSelector, RegistryDecision, ReplicaPollRequest, StagedReference,
    StartReadReplicaRequest,
};
use crate::{Principal, ResponseAction};

impl WireEncoding<Kind> for ForwardedRequest {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.bytes(self.principal.to_text().as_bytes());
        out.bytes(self.listener.as_bytes());
        out.bytes(self.local.to_string().as_bytes());
        out.bytes(self.peer.to_string().as_bytes());
        out.u8(self.principal.is_token_authenticated().into());
        out.bytes(&self.frame);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (principal, listener) = (Principal::from_text(&input.text()?), input.text()?);
        let mut address = || input.text()?.parse().map_err(|_| Corrupt::Malformed("an address"));
        let (local, peer) = (address()?, address()?);
        let principal = principal.by_token(input.u8()? != 0);
        Ok(Self { principal, listener, local, peer, frame: input.bytes()? })
    }
}

impl WireEncoding<Kind> for NameSelector {
    fn write_to(&self, out: &mut PayloadWriter) {
        record_format_level_use(FormatLevel::TEAM_CAPS);
        let (tag, name) = match self {
            Self::Topic(name) => (0, name),
            Self::TopicPrefix(name) => (1, name),
            Self::GroupPrefix(name) => (2, name),
            Self::Producers(name) => (3, name),
        };
        out.u8(tag);
        out.bytes(name.as_bytes());
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.u8()? {
            0 => input.text().map(Self::Topic),
            1 => input.text().map(Self::TopicPrefix),
            2 => input.text().map(Self::GroupPrefix),
            3 => input.text().map(Self::Producers),
            _ => Err(Corrupt::Unknown("an unknown selector of names")),
        }
    }
}

impl WireEncoding<Kind> for StagedReference {
    fn write_to(&self, out: &mut PayloadWriter) {
        record_format_level_use(FormatLevel::ZONES);
        let StagedLocation { name, range } = &self.location;
        for value in [self.lane, self.number, self.completed, range.start, range.end] {
            out.u64(value);
        }
        out.bytes(name.as_bytes());
        out.u32(self.checksum);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (lane, number, completed) = (input.u64()?, input.u64()?, input.u64()?);
        let location = StagedLocation { range: input.u64()?..input.u64()?, name: input.text()? };
        Ok(Self { lane, number, completed, location, checksum: input.u32()? })
    }
}

impl WireEncoding<Kind> for ResponseAction {
    fn write_to(&self, out: &mut PayloadWriter) {
        match self {
            Self::Frame(segments) => {
                out.u8(0);
                out.bytes(&segments.concat());
            }
            Self::Nothing => out.u8(1),
            Self::Close(reason) => {
                out.u8(2);
                out.bytes(reason.as_bytes());
            }
        }
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(match input.u8()? {
            0 => Self::Frame(vec![input.bytes()?]),
            1 => Self::Nothing,
            _ => Self::Close(input.text()?),
        })
    }
}

impl WireEncoding<Kind> for Effect {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.bytes(&self.to_bytes());
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Self::from_bytes(input.bytes()?)
    }
}

impl WireEncoding<Kind> for Move {
    fn write_to(&self, out: &mut PayloadWriter) {
        self.encode(out);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Self::decode(input)
    }
}

impl WireEncoding<Kind> for Option<MoveState> {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.u8(self.is_some().into());
        if let Some(standing) = self {
            standing.encode(out);
        }
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.u8()? {
            0 => Ok(None),
            _ => MoveState::decode(input).map(Some),
        }
    }
}

impl WireEncoding<Kind> for MoveBatchesRequest {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.u32(self.shard.0);
        out.raw(&self.id.to_bytes());
        out.i64(self.from.unwrap_or(-1));
        out.u64(self.bytes_max as u64);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (shard, id) = (ShardId(input.u32()?), PartitionId::from_bytes(input.array()?));
        let from = Some(input.i64()?).filter(|from| *from >= 0);
        Ok(Self { shard, id, from, bytes_max: usize::try_from(input.u64()?).unwrap_or(usize::MAX) })
    }
}

impl WireEncoding<Kind> for MoveCopyCursor {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.raw(&self.id.to_bytes());
        out.u64(self.number);
        out.i64(self.offset);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(Self { id: PartitionId::from_bytes(input.array()?), number: input.u64()?, offset: input.i64()? })
    }
}

/// The response to `PullBatches`. None is encoded as an empty body.
impl WireEncoding<Kind> for Option<(Offset, usize)> {
    fn write_to(&self, out: &mut PayloadWriter) {
        if let Some((next, bytes)) = *self {
            out.i64(next);
            out.u64(bytes as u64);
        }
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.remaining() {
            0 => Ok(None),
            _ => Ok(Some((input.i64()?, input.u64()? as usize))),
        }
    }
}

impl WireEncoding<Kind> for ForkPoint {
    fn write_to(&self, out: &mut PayloadWriter) {
        let (kind, value) = match *self {
            Self::Now => (0, 0),
            Self::Offset(offset) => (1, offset),
            Self::Time(time) => (2, time),
        };
        out.u8(kind);
        out.i64(value);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(match (input.u8()?, input.i64()?) {
            (0, _) => Self::Now,
            (1, offset) => Self::Offset(offset),
            (2, time) => Self::Time(time),
            _ => return Err(Corrupt::Malformed("the end of a fork")),
        })
    }
}

impl WireEncoding<Kind> for JoinTransactionRequest {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.i64(self.producer.id);
        out.i32(self.producer.epoch.into());
        out.u8(self.adds.into());
        self.participants.encode(out);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let id = input.i64()?;
        let epoch = input.i32()?.try_into().map_err(|_| Corrupt::Malformed("a producer's epoch"))?;
        let adds = input.u8()? == 1;
        Ok(Self { producer: Producer { id, epoch }, participants: Participants::decode(input)?, adds })
    }
}

/// The response to `JoinTransaction`: an error code, then the transaction's number, which is zero after an error.
impl WireEncoding<Kind> for Result<u64, ErrorCode> {
    fn write_to(&self, out: &mut PayloadWriter) {
        let (code, number) = match *self {
            Ok(number) => (ErrorCode::NONE, number),
            Err(code) => (code, 0),
        };
        out.i32(code.0.into());
        out.u64(number);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(match (input.i32()?, input.u64()?) {
            (0, number) => Ok(number),
            (code, _) => Err(ErrorCode(i16::try_from(code).unwrap_or(-1))),
        })
    }
}

impl WireEncoding<Kind> for EndTransactionRequest {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.u32(self.shard.0);
        self.ending.encode(out);
        out.u32(self.partitions.len() as u32);
        self.partitions.iter().for_each(|partition| out.raw(&partition.to_bytes()));
        out.u32(self.groups.len() as u32);
        self.groups.iter().for_each(|group| out.bytes(group.as_bytes()));
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let mut endings = Self::new(ShardId(input.u32()?), TransactionEnd::decode(input)?);
        for _ in 0..input.count(PartitionId::BYTES)? {
            endings.partitions.push(PartitionId::from_bytes(input.array()?));
        }
        for _ in 0..input.count(4)? {
            endings.groups.push(input.text()?.into());
        }
        Ok(endings)
    }
}

impl WireEncoding<Kind> for StartReadReplicaRequest {
    fn write_to(&self, out: &mut PayloadWriter) {
        record_format_level_use(FormatLevel::FOLLOWER_FETCH);
        out.u32(self.0.0);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(Self(ShardId(input.u32()?)))
    }
}

impl WireEncoding<Kind> for ReplicaPollRequest {
    fn write_to(&self, out: &mut PayloadWriter) {
        record_format_level_use(FormatLevel::FOLLOWER_FETCH);
        out.u32(self.shard.0);
        out.i32(self.follower);
        out.u64(self.next.0);
        out.u8(self.is_serving.into());
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (shard, follower, next) = (ShardId(input.u32()?), input.i32()?, Slot(input.u64()?));
        Ok(Self { shard, follower, next, is_serving: input.u8()? != 0 })
    }
}

impl WireEncoding<Kind> for DurableSlot {
    fn write_to(&self, out: &mut PayloadWriter) {
        record_format_level_use(FormatLevel::FOLLOWER_FETCH);
        out.u64(self.0.0);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(Self(Slot(input.u64()?)))
    }
}

impl WireEncoding<Kind> for DeliveryRequest {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.shared(&self.to_bytes());
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Self::from_bytes(input.take(input.remaining())?)
    }
}

impl WireEncoding<Kind> for Vec<Delivered> {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.shared(&Delivered::to_bytes(self));
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Delivered::from_bytes(input.take(input.remaining())?)
    }
}

impl WireEncoding<Kind> for klamm_registry::Command {
    fn write_to(&self, out: &mut PayloadWriter) {
        self.encode(out);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Self::decode(input)
    }
}

impl WireEncoding<Kind> for RegistryDecision {
    fn write_to(&self, out: &mut PayloadWriter) {
        match self {
            Self::Applied { outcome, revision } => {
                out.u8(0);
                out.u64(*revision);
                outcome.encode(out);
            }
            Self::Refused(message) => {
                out.u8(1);
                out.bytes(message.as_bytes());
            }
        }
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        match input.u8()? {
            0 => Ok(Self::Applied { revision: input.u64()?, outcome: Outcome::decode(input)? }),
            1 => input.text().map(Self::Refused),
            _ => Err(Corrupt::Unknown("an unknown kind of response to a command of the registry")),
        }
    }
}

impl WireEncoding<Kind> for SecurityChange {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.raw(&self.to_bytes());
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Self::from_bytes(&input.take(input.remaining())?)
    }
}

#[cfg(test)]
mod tests {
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
