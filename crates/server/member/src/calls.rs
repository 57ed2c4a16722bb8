//! What brokers say to each other about the cluster, as bytes.
//!
//! The layouts of format level 1 are fixed, and its brokers refuse bytes behind them. From [`FormatLevel::CALL_FIELDS`] on, a call may end
//! with a Protocol Buffers message, such as [`HeartbeatFields`]. Readers skip fields that they don't know, so a field that may be
//! ignored needs no new level.

use std::time::Duration;

use bytes::Bytes;
use klamm_cluster::Registration;
use klamm_env::ClusterTime;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{BrokerId, Epoch, FormatLevel, Replica, ShardId, Slot, use_format_level};
use prost::Message;

/// To the controller: this broker is there. It answers when there is news, or within [`PERIOD`](crate::timing::PERIOD).
pub(crate) const HEARTBEAT: u16 = 1;
/// To the controller: take this broker in.
pub(crate) const REGISTER: u16 = 2;
/// To the controller: this broker serves a shard.
pub(crate) const SERVING: u16 = 3;
/// To the controller: this broker wants to end.
pub(crate) const LEAVE: u16 = 4;
/// From the controller: serve these shards no more.
pub(crate) const RELEASE: u16 = 5;
/// From a controller that ends: be the next one.
pub(crate) const SUCCEED: u16 = 6;
/// From the controller: get ready for these shards, which another broker serves for a moment yet.
pub(crate) const PREPARE: u16 = 7;
/// From the controller: do your stores answer you?
pub(crate) const STORES: u16 = 8;
/// To the controller: these are the replicas of the Raft groups that this broker leads.
pub(crate) const REPLICAS: u16 = 9;

/// A broker that is asked for what only the controller does.
pub(crate) const NOT_CONTROLLER: &str = "this broker is not the controller";
/// A broker that is to be the controller, and ends itself.
pub(crate) const ENDS: &str = "this broker ends";

fn bytes(write: impl FnOnce(&mut PayloadWriter)) -> Bytes {
    let mut out = PayloadWriter::default();
    write(&mut out);
    out.finish().concat().into()
}

fn read<T>(body: Bytes, read: impl FnOnce(&mut PayloadReader) -> Result<T, Corrupt>) -> Result<T, String> {
    let mut input = PayloadReader::new(body);
    let value = read(&mut input).and_then(|value| input.finish().map(|()| value));
    value.map_err(|corrupt| format!("a call between brokers: {corrupt}"))
}

/// Ends a call with its fields, if it has some.
fn write_fields(out: &mut PayloadWriter, fields: Option<&impl Message>) {
    if let Some(fields) = fields {
        use_format_level(FormatLevel::CALL_FIELDS);
        out.raw(&fields.encode_to_vec());
    }
}

/// The fields at the end of a call; None if its sender wrote none.
fn read_fields<M: Message + Default>(input: &mut PayloadReader) -> Result<Option<M>, Corrupt> {
    let rest = input.take(input.remaining())?;
    if rest.is_empty() {
        return Ok(None);
    }
    M::decode(rest).map(Some).map_err(|_| Corrupt("fields that are not Protocol Buffers"))
}

/// What a [`Heartbeat`] has gained since format level 1.
#[derive(PartialEq, Eq, Message)]
pub(crate) struct HeartbeatFields {
    /// The sender's wall clock without recent steps, in milliseconds.
    #[prost(int64, optional, tag = "1")]
    pub(crate) wall_ms: Option<i64>,
    /// The shards of partitions that it serves.
    #[prost(message, repeated, tag = "2")]
    pub(crate) loads: Vec<ShardLoad>,
    /// Whether the sender reads [`ResponseFields`]. Release 0.1.2 refuses a response that has them.
    #[prost(bool, tag = "3")]
    pub(crate) reads_fields: bool,
}

/// The fields that follow a [`Heard`] if the heartbeat asked for it.
#[derive(PartialEq, Eq, Message)]
struct ResponseFields {
    /// The wall time that most brokers have, in milliseconds.
    #[prost(int64, optional, tag = "1")]
    agreed_ms: Option<i64>,
    /// Whether the brokers have not agreed on a time.
    #[prost(bool, tag = "2")]
    is_disputed: bool,
}

/// How much was written to a shard.
#[derive(PartialEq, Eq, Message)]
pub(crate) struct ShardLoad {
    #[prost(uint32, tag = "1")]
    pub(crate) shard: u32,
    /// The epoch in which the sender serves it.
    #[prost(uint32, tag = "2")]
    pub(crate) epoch: u32,
    /// The bytes that the sender has appended to its journal.
    #[prost(uint64, tag = "3")]
    pub(crate) appended_bytes: u64,
}

/// See [`HEARTBEAT`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    /// Which start of the broker this is.
    pub(crate) incarnation: [u8; 16],
    /// It has the cluster's state below this slot.
    pub(crate) next: Slot,
    /// For how long it has had no answer.
    pub(crate) silence: Duration,
    /// For how long one of its shards has waited for its store.
    pub(crate) waited: Duration,
    /// None below [`FormatLevel::CALL_FIELDS`].
    pub(crate) fields: Option<HeartbeatFields>,
}

impl Heartbeat {
    pub(crate) fn encode(&self) -> Bytes {
        bytes(|out| {
            out.raw(&self.incarnation);
            out.u64(self.next.0);
            out.u64(self.silence.as_millis() as u64);
            out.u64(self.waited.as_millis() as u64);
            write_fields(out, self.fields.as_ref());
        })
    }

    pub(crate) fn decode(body: Bytes) -> Result<Self, String> {
        read(body, |input| {
            let (incarnation, next) = (input.array()?, Slot(input.u64()?));
            let mut millis = || input.u64().map(Duration::from_millis);
            let (silence, waited) = (millis()?, millis()?);
            Ok(Self { incarnation, next, silence, waited, fields: read_fields(input)? })
        })
    }
}

/// The answer to a [`Heartbeat`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Heard {
    /// The controller's state has all entries below this slot.
    State(Slot),
    /// The same, from a controller that may have been replaced. Only for a heartbeat with fields.
    Unconfirmed(Slot),
    /// The controller does not know this broker, or has fenced it.
    Unknown,
}

impl Heard {
    /// [`ClusterTime::Unchecked`] adds no bytes.
    pub(crate) fn encode(&self, time: ClusterTime) -> Bytes {
        let fields = match time {
            ClusterTime::Unchecked => None,
            ClusterTime::Disputed => Some(ResponseFields { agreed_ms: None, is_disputed: true }),
            ClusterTime::Agreed(wall_ms) => {
                Some(ResponseFields { agreed_ms: Some(wall_ms), is_disputed: false })
            }
        };
        bytes(|out| {
            match self {
                Self::State(slot) => {
                    out.u8(0);
                    out.u64(slot.0);
                }
                Self::Unknown => out.u8(1),
                Self::Unconfirmed(slot) => {
                    use_format_level(FormatLevel::CALL_FIELDS);
                    out.u8(2);
                    out.u64(slot.0);
                }
            }
            write_fields(out, fields.as_ref());
        })
    }

    pub(crate) fn decode(body: Bytes) -> Result<(Self, ClusterTime), String> {
        read(body, |input| {
            let heard = match input.u8()? {
                0 => Self::State(Slot(input.u64()?)),
                2 => Self::Unconfirmed(Slot(input.u64()?)),
                _ => Self::Unknown,
            };
            let time = match read_fields(input)? {
                Some(ResponseFields { agreed_ms: Some(wall_ms), .. }) => ClusterTime::Agreed(wall_ms),
                Some(ResponseFields { is_disputed: true, .. }) => ClusterTime::Disputed,
                _ => ClusterTime::Unchecked,
            };
            Ok((heard, time))
        })
    }
}

/// The answer to a registration: the broker's id, or who has it.
pub(crate) fn encode_registered(result: &Result<BrokerId, String>) -> Bytes {
    bytes(|out| match result {
        Ok(id) => {
            out.u8(0);
            out.i32(*id);
        }
        Err(peer) => {
            out.u8(1);
            out.bytes(peer.as_bytes());
        }
    })
}

pub(crate) fn decode_registered(body: Bytes) -> Result<Result<BrokerId, String>, String> {
    read(body, |input| match input.u8()? {
        0 => Ok(Ok(input.i32()?)),
        _ => Ok(Err(input.text()?)),
    })
}

pub(crate) fn decode_registration(body: Bytes) -> Result<Registration, String> {
    Registration::from_bytes(body).map_err(|corrupt| corrupt.to_string())
}

/// A shard that the sender serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Served {
    pub(crate) shard: ShardId,
    pub(crate) epoch: Epoch,
    /// See [`klamm_cluster::Shard::handovers`]: since when it has it.
    pub(crate) handovers: u32,
}

pub(crate) fn encode_served(shards: &[Served]) -> Bytes {
    bytes(|out| {
        for Served { shard, epoch, handovers } in shards {
            out.u32(shard.0);
            out.u32(epoch.0);
            out.u32(*handovers);
        }
    })
}

pub(crate) fn decode_served(body: Bytes) -> Result<Vec<Served>, String> {
    read(body, |input| {
        let mut shards = Vec::new();
        while input.remaining() > 0 {
            let (shard, epoch) = (ShardId(input.u32()?), Epoch(input.u32()?));
            shards.push(Served { shard, epoch, handovers: input.u32()? });
        }
        Ok(shards)
    })
}

/// Where copies of shards are.
pub(crate) fn encode_replicas(shards: &[(ShardId, Vec<Replica>)]) -> Bytes {
    bytes(|out| {
        for (shard, replicas) in shards {
            out.u32(shard.0);
            klamm_cluster::encode_replicas(out, replicas);
        }
    })
}

pub(crate) fn decode_replicas(body: Bytes) -> Result<Vec<(ShardId, Vec<Replica>)>, String> {
    read(body, |input| {
        let mut shards = Vec::new();
        while input.remaining() > 0 {
            shards.push((ShardId(input.u32()?), klamm_cluster::decode_replicas(input)?));
        }
        Ok(shards)
    })
}

pub(crate) fn encode_shards(shards: &[ShardId]) -> Bytes {
    bytes(|out| shards.iter().for_each(|shard| out.u32(shard.0)))
}

pub(crate) fn decode_shards(body: Bytes) -> Result<Vec<ShardId>, String> {
    read(body, |input| {
        let mut shards = Vec::new();
        while input.remaining() > 0 {
            shards.push(ShardId(input.u32()?));
        }
        Ok(shards)
    })
}

pub(crate) fn encode_answer(yes: bool) -> Bytes {
    bytes(|out| out.u8(yes.into()))
}

pub(crate) fn decode_answer(body: Bytes) -> Result<bool, String> {
    read(body, |input| Ok(input.u8()? == 1))
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;

    /// What is read is what was written. What was cut short, or has more, is refused.
    fn check<T: Debug + PartialEq>(written: Bytes, read: impl Fn(Bytes) -> Result<T, String>, expected: T) {
        assert_eq!(read(written.clone()), Ok(expected));
        assert!(read(written.slice(..written.len() - 1)).is_err(), "cut short");
        assert!(read([&written[..], &[0]].concat().into()).is_err(), "one byte too many");
    }

    fn heartbeat(wall_ms: Option<i64>) -> Heartbeat {
        let loads = vec![ShardLoad { shard: 1, epoch: 2, appended_bytes: 3 }];
        Heartbeat {
            incarnation: [7; 16],
            next: Slot(9),
            silence: Duration::from_millis(2500),
            waited: Duration::from_secs(1),
            fields: wall_ms.is_some().then_some(HeartbeatFields { wall_ms, loads, reads_fields: true }),
        }
    }

    #[test]
    fn fields_follow_the_first_layout_and_later_ones_are_skipped() {
        let (first, second) = (heartbeat(None).encode(), heartbeat(Some(5)).encode());
        assert_eq!(first.len(), 40, "what commit d0f5763 reads");
        assert_eq!(second[..40], first[..]);
        let field_15 = [15 << 3, 1];
        let later = [&second[..], &field_15[..]].concat();
        assert_eq!(Heartbeat::decode(later.into()), Ok(heartbeat(Some(5))));
    }

    #[test]
    fn calls_are_read_as_they_were_written() {
        for wall_ms in [None, Some(1 << 40)] {
            check(heartbeat(wall_ms).encode(), Heartbeat::decode, heartbeat(wall_ms));
        }
        for time in [ClusterTime::Unchecked, ClusterTime::Disputed, ClusterTime::Agreed(1 << 40)] {
            check(Heard::State(Slot(3)).encode(time), Heard::decode, (Heard::State(Slot(3)), time));
            assert_eq!(Heard::decode(Heard::Unknown.encode(time)), Ok((Heard::Unknown, time)));
        }
        assert_eq!(
            Heard::State(Slot(3)).encode(ClusterTime::Unchecked).len(),
            9,
            "what earlier releases read"
        );
        check(encode_registered(&Ok(4)), decode_registered, Ok(4));
        check(encode_registered(&Err("a:1".to_owned())), decode_registered, Err("a:1".to_owned()));
        let served = vec![Served { shard: ShardId(1), epoch: Epoch(2), handovers: 3 }; 2];
        check(encode_served(&served), decode_served, served);
        let replicas = vec![(ShardId(5), vec![Replica { broker: 3, is_in_sync: true }; 3])];
        check(encode_replicas(&replicas), decode_replicas, replicas);
        check(encode_answer(true), decode_answer, true);
        check(encode_shards(&[ShardId(5), ShardId(6)]), decode_shards, vec![ShardId(5), ShardId(6)]);
    }
}
