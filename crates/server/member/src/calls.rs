//! The calls between brokers for cluster membership, and their encodings.
//!
//! A call's layout is fixed, but may end with a Protocol Buffers message, such as [`HeartbeatExtensions`]. Readers skip unknown fields, so a
//! field that is safe to ignore needs no new format level.

use std::time::Duration;

use klamm_broker::CALL_KIND_MIN;
use klamm_cluster::{ClusterFormat, IdTaken, Registration};
use klamm_env::ClockAgreement;
use klamm_machine::{Codec, Corrupt, Format, PayloadReader, PayloadWriter, codec};
use klamm_model::{BrokerId, Epoch, Replica, ShardId, Slot};
use klamm_peer::{Raw, Repeated};
use prost::Message;

use crate::standing::report::Reports;

// The broker crate serves the higher numbers on the same port.
const _: () = assert!(Kind::is_within(0, CALL_KIND_MIN - 1));

/// The format of the calls' messages.
pub(crate) enum CallFormat {}

impl Format for CallFormat {}

klamm_peer::calls! {
    /// The calls of the member crate.
    pub(crate) enum Kind in CallFormat {
        /// To the controller: the caller is alive. The controller responds when the metadata changes, or within
        /// [`PERIOD`](crate::timing::PERIOD).
        SendHeartbeat = 1: Heartbeat => HeartbeatResponse,
        /// To the controller: register the caller. The response is the caller's broker id.
        Register = 2: Registration => Result<BrokerId, IdTaken>,
        /// To the controller: the caller serves these shards.
        ReportServing = 3: Repeated<ServedShard> => (),
        /// To the controller: the caller is shutting down, so move its shards to other brokers.
        Leave = 4: () => (),
        /// From the controller: stop serving these shards.
        Release = 5: Repeated<ShardId> => (),
        /// From a controller that is stepping down: become the next controller. From another broker: the caller has lost the controller.
        Succeed = 6: () => (),
        /// From the controller: prepare to take these shards over from another broker. Without shards, it is a crash detector's keepalive.
        Prepare = 7: Repeated<ShardId> => (),
        /// To the controller: the replicas of the Raft groups that the caller leads.
        ReportReplicas = 9: Repeated<(ShardId, Vec<Replica>)> => (),
        /// To every broker: exchange reports.
        Probe = 10: Reports => Reports,
        /// Returns the request, as a test of bandwidth.
        Echo = 11: Raw => Raw,
    }
}

codec! {
    in CallFormat;
    struct Heartbeat { incarnation, next, silence, reserved, fields }
    struct HeartbeatResponse { status, time }
    enum HeartbeatStatus {
        0 => State(slot),
        2 => Unconfirmed(slot),
        1 | 3.. => Unknown,
    };
    struct ServedShard { shard, epoch, handovers }
    convert Duration => u64 { put: |time| time.as_millis() as u64, get: |millis| Ok(Self::from_millis(millis)) }
}

impl Codec<CallFormat> for HeartbeatExtensions {
    const BYTES_MIN: usize = 0;

    fn put(&self, out: &mut PayloadWriter) {
        out.raw(&self.encode_to_vec());
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Codec::<Extension>::get(input).map(Option::unwrap_or_default)
    }
}

impl Codec<CallFormat> for Reports {
    const BYTES_MIN: usize = 0;

    fn put(&self, out: &mut PayloadWriter) {
        out.raw(&self.encode_to_vec());
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Codec::<Extension>::get(input).map(Option::unwrap_or_default)
    }
}

/// The adapter of the Protocol Buffers fields at the end of a call. They are None if the sender wrote none.
enum Extension {}

impl<M: Message + Default> Codec<Extension> for Option<M> {
    const BYTES_MIN: usize = 0;

    fn put(&self, out: &mut PayloadWriter) {
        if let Some(fields) = self {
            out.raw(&fields.encode_to_vec());
        }
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let rest = input.take(input.remaining())?;
        if rest.is_empty() {
            return Ok(None);
        }
        M::decode(rest).map(Some).map_err(|_| Corrupt::Malformed("fields that are not Protocol Buffers"))
    }
}

/// The fields at the end of a [`Heartbeat`].
#[derive(PartialEq, Eq, Message)]
pub(crate) struct HeartbeatExtensions {
    /// The sender's wall clock time in milliseconds, excluding recent clock steps.
    #[prost(int64, tag = "1")]
    pub(crate) wall_ms: i64,
    /// The write load of each partition shard that the sender serves.
    #[prost(message, repeated, tag = "2")]
    pub(crate) loads: Vec<ShardLoad>,
    /// Always set. Otherwise a controller of the previous release omits the [`HeartbeatResponseExtensions`].
    #[prost(bool, tag = "3")]
    pub(crate) reads_fields: bool,
}

/// The fields that follow a [`HeartbeatStatus`].
#[derive(PartialEq, Eq, Message)]
struct HeartbeatResponseExtensions {
    /// The wall time on which a majority of the brokers agree, in milliseconds.
    #[prost(int64, optional, tag = "1")]
    agreed_ms: Option<i64>,
    /// Whether the brokers have not agreed on a time.
    #[prost(bool, tag = "2")]
    is_disputed: bool,
}

/// The number of bytes written to one shard, for load balancing.
#[derive(PartialEq, Eq, Message)]
pub(crate) struct ShardLoad {
    #[prost(uint32, tag = "1")]
    pub(crate) shard: u32,
    /// The epoch in which the sender serves the shard.
    #[prost(uint32, tag = "2")]
    pub(crate) epoch: u32,
    /// The bytes that the sender has appended to the shard's journal.
    #[prost(uint64, tag = "3")]
    pub(crate) appended_bytes: u64,
}

/// The request of [`SendHeartbeat`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    /// A random id that distinguishes this run of the broker from earlier ones.
    pub(crate) incarnation: [u8; 16],
    /// The sender has replayed the cluster's metadata up to, but not including, this slot.
    pub(crate) next: Slot,
    /// The time since the sender sent its last heartbeat that got a response.
    pub(crate) silence: Duration,
    /// Zero. No release that this one works with reads it.
    pub(crate) reserved: u64,
    pub(crate) fields: HeartbeatExtensions,
}

/// The controller's verdict on a heartbeat.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HeartbeatStatus {
    /// The sender is registered, and the controller's metadata has all entries below this slot.
    State(Slot),
    /// Like `State`, but from a controller that may have been replaced.
    Unconfirmed(Slot),
    /// The controller does not know this broker, or has fenced it.
    Unknown,
}

/// The response to a [`Heartbeat`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HeartbeatResponse {
    pub(crate) status: HeartbeatStatus,
    /// The cluster's agreed wall time. [`ClockAgreement::Unchecked`] is encoded as no bytes.
    pub(crate) time: ClockAgreement,
}

impl Codec<CallFormat> for ClockAgreement {
    const BYTES_MIN: usize = 0;

    fn put(&self, out: &mut PayloadWriter) {
        let fields = match *self {
            ClockAgreement::Unchecked => None,
            ClockAgreement::Disputed => {
                Some(HeartbeatResponseExtensions { agreed_ms: None, is_disputed: true })
            }
            ClockAgreement::Agreed(wall_ms) => {
                Some(HeartbeatResponseExtensions { agreed_ms: Some(wall_ms), is_disputed: false })
            }
        };
        Codec::<Extension>::put(&fields, out);
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(match Codec::<Extension>::get(input)? {
            Some(HeartbeatResponseExtensions { agreed_ms: Some(wall_ms), .. }) => {
                ClockAgreement::Agreed(wall_ms)
            }
            Some(HeartbeatResponseExtensions { is_disputed: true, .. }) => ClockAgreement::Disputed,
            _ => ClockAgreement::Unchecked,
        })
    }
}

impl Codec<CallFormat> for Registration {
    fn put(&self, out: &mut PayloadWriter) {
        ClusterFormat::put(out, self);
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        ClusterFormat::from_bytes(input.take(input.remaining())?)
    }
}

impl Codec<CallFormat> for Result<BrokerId, IdTaken> {
    fn put(&self, out: &mut PayloadWriter) {
        match self {
            Ok(id) => {
                out.u8(0);
                out.i32(*id);
            }
            Err(IdTaken { peer }) => {
                out.u8(1);
                out.bytes(peer.as_bytes());
            }
        }
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let result = match input.u8()? {
            0 => Ok(input.i32()?),
            _ => Err(IdTaken { peer: input.text()? }),
        };
        input.finish().map(|()| result)
    }
}

/// A shard that the sender serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServedShard {
    pub(crate) shard: ShardId,
    pub(crate) epoch: Epoch,
    /// The value of [`klamm_cluster::Shard::handovers`] when the sender started the shard. It identifies this period of ownership.
    pub(crate) handovers: u32,
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;

    fn decode<T: Codec<CallFormat>>(body: &[u8]) -> Result<T, Corrupt> {
        T::get(&mut PayloadReader::new(body.to_vec().into()))
    }

    /// Checks that the value survives a round trip, and that a shorter or longer body is rejected.
    fn check<T: Codec<CallFormat> + Debug + PartialEq>(value: T) {
        let written = CallFormat::to_bytes(&value);
        assert_eq!(decode::<T>(&written), Ok(value));
        assert!(decode::<T>(&written[..written.len() - 1]).is_err(), "cut short");
        assert!(decode::<T>(&[&written[..], &[0]].concat()).is_err(), "one byte too many");
    }

    fn heartbeat(wall_ms: i64) -> Heartbeat {
        let loads = vec![ShardLoad { shard: 1, epoch: 2, appended_bytes: 3 }];
        Heartbeat {
            incarnation: [7; 16],
            next: Slot(9),
            silence: Duration::from_millis(2500),
            reserved: 0,
            fields: HeartbeatExtensions { wall_ms, loads, reads_fields: true },
        }
    }

    #[test]
    fn unknown_fields_are_skipped() {
        let field_15 = [15 << 3, 1];
        let later = [&CallFormat::to_bytes(&heartbeat(5))[..], &field_15[..]].concat();
        assert_eq!(decode::<Heartbeat>(&later), Ok(heartbeat(5)));
    }

    #[test]
    fn calls_round_trip() {
        check(heartbeat(1 << 40));
        for time in [ClockAgreement::Unchecked, ClockAgreement::Disputed, ClockAgreement::Agreed(1 << 40)] {
            check(HeartbeatResponse { status: HeartbeatStatus::State(Slot(3)), time });
            let unknown = HeartbeatResponse { status: HeartbeatStatus::Unknown, time };
            assert_eq!(decode::<HeartbeatResponse>(&CallFormat::to_bytes(&unknown)), Ok(unknown));
        }
        check::<Result<BrokerId, IdTaken>>(Ok(4));
        check::<Result<BrokerId, IdTaken>>(Err(IdTaken { peer: "a:1".to_owned() }));
        check(Repeated(vec![ServedShard { shard: ShardId(1), epoch: Epoch(2), handovers: 3 }; 2]));
        check(Repeated(vec![(ShardId(5), vec![Replica { broker: 3, is_in_sync: true }; 3])]));
        check(Repeated(vec![ShardId(5), ShardId(6)]));
    }
}
