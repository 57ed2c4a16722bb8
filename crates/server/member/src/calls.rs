//! The calls between brokers for cluster membership, and their encodings.
//!
//! The layouts of format level 1 are fixed, and brokers of that level reject trailing bytes. From [`FormatLevel::CALL_FIELDS`] on, a call
//! may end with a Protocol Buffers message, such as [`HeartbeatExtensions`]. Readers skip unknown fields, so a field that is safe to ignore
//! needs no new format level.

use std::time::Duration;

use klamm_broker::CALL_KIND_MIN;
use klamm_cluster::{IdTaken, Registration};
use klamm_env::ClockAgreement;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{BrokerId, Epoch, FormatLevel, Replica, ShardId, Slot, record_format_level_use};
use klamm_peer::{Raw, Repeated, WireEncoding};
use prost::Message;

use crate::standing::report::Reports;

// The broker crate serves the higher numbers on the same port.
const _: () = assert!(Kind::is_within(0, CALL_KIND_MIN - 1));

klamm_peer::calls! {
    /// The calls of the member crate.
    pub(crate) enum Kind {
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
        /// Between this release and those up to 0.1.3: check whether the stores respond.
        CheckStores = 8: () => CheckStoresResponse,
        /// To the controller: the replicas of the Raft groups that the caller leads.
        ReportReplicas = 9: Repeated<(ShardId, Vec<Replica>)> => (),
        /// To every broker: exchange reports. Releases up to 0.1.3 refuse it.
        Probe = 10: Reports => Reports,
        /// Returns the request, as a test of bandwidth. Releases up to 0.1.3 refuse it.
        Echo = 11: Raw => Raw,
    }
}

impl WireEncoding<Kind> for Reports {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.raw(&self.encode_to_vec());
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        read_extension_fields(input).map(Option::unwrap_or_default)
    }
}

/// Appends the optional Protocol Buffers fields to a call.
fn write_extension_fields(out: &mut PayloadWriter, fields: Option<&impl Message>) {
    if let Some(fields) = fields {
        record_format_level_use(FormatLevel::CALL_FIELDS);
        out.raw(&fields.encode_to_vec());
    }
}

/// Reads the Protocol Buffers fields at the end of a call. Returns `None` if the sender wrote none.
fn read_extension_fields<M: Message + Default>(input: &mut PayloadReader) -> Result<Option<M>, Corrupt> {
    let rest = input.take(input.remaining())?;
    if rest.is_empty() {
        return Ok(None);
    }
    M::decode(rest).map(Some).map_err(|_| Corrupt::Malformed("fields that are not Protocol Buffers"))
}

/// The fields that were added to [`Heartbeat`] after format level 1.
#[derive(PartialEq, Eq, Message)]
pub(crate) struct HeartbeatExtensions {
    /// The sender's wall clock time in milliseconds, excluding recent clock steps.
    #[prost(int64, optional, tag = "1")]
    pub(crate) wall_ms: Option<i64>,
    /// The write load of each partition shard that the sender serves.
    #[prost(message, repeated, tag = "2")]
    pub(crate) loads: Vec<ShardLoad>,
    /// Whether the sender can read [`HeartbeatResponseExtensions`]. Release 0.1.2 rejects a response that has them.
    #[prost(bool, tag = "3")]
    pub(crate) reads_fields: bool,
}

/// The fields that follow a [`HeartbeatStatus`] if the heartbeat set `reads_fields`.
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
    /// The longest time that one of the sender's shards has currently been waiting for its store. Only controllers up to 0.1.3 use it.
    pub(crate) store_wait: Duration,
    /// The extension fields, or `None` below [`FormatLevel::CALL_FIELDS`].
    pub(crate) fields: Option<HeartbeatExtensions>,
}

impl WireEncoding<Kind> for Heartbeat {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.raw(&self.incarnation);
        out.u64(self.next.0);
        out.u64(self.silence.as_millis() as u64);
        out.u64(self.store_wait.as_millis() as u64);
        write_extension_fields(out, self.fields.as_ref());
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let (incarnation, next) = (input.array()?, Slot(input.u64()?));
        let mut millis = || input.u64().map(Duration::from_millis);
        let (silence, store_wait) = (millis()?, millis()?);
        Ok(Self { incarnation, next, silence, store_wait, fields: read_extension_fields(input)? })
    }
}

/// The controller's verdict on a heartbeat.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HeartbeatStatus {
    /// The sender is registered, and the controller's metadata has all entries below this slot.
    State(Slot),
    /// Like `State`, but from a controller that may have been replaced. Sent only in response to a heartbeat with fields.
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

impl WireEncoding<Kind> for HeartbeatResponse {
    fn write_to(&self, out: &mut PayloadWriter) {
        match self.status {
            HeartbeatStatus::State(slot) => {
                out.u8(0);
                out.u64(slot.0);
            }
            HeartbeatStatus::Unknown => out.u8(1),
            HeartbeatStatus::Unconfirmed(slot) => {
                record_format_level_use(FormatLevel::CALL_FIELDS);
                out.u8(2);
                out.u64(slot.0);
            }
        }
        let fields = match self.time {
            ClockAgreement::Unchecked => None,
            ClockAgreement::Disputed => {
                Some(HeartbeatResponseExtensions { agreed_ms: None, is_disputed: true })
            }
            ClockAgreement::Agreed(wall_ms) => {
                Some(HeartbeatResponseExtensions { agreed_ms: Some(wall_ms), is_disputed: false })
            }
        };
        write_extension_fields(out, fields.as_ref());
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let status = match input.u8()? {
            0 => HeartbeatStatus::State(Slot(input.u64()?)),
            2 => HeartbeatStatus::Unconfirmed(Slot(input.u64()?)),
            _ => HeartbeatStatus::Unknown,
        };
        let time = match read_extension_fields(input)? {
            Some(HeartbeatResponseExtensions { agreed_ms: Some(wall_ms), .. }) => {
                ClockAgreement::Agreed(wall_ms)
            }
            Some(HeartbeatResponseExtensions { is_disputed: true, .. }) => ClockAgreement::Disputed,
            _ => ClockAgreement::Unchecked,
        };
        Ok(Self { status, time })
    }
}

impl WireEncoding<Kind> for Registration {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.raw(&self.to_bytes());
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Self::from_bytes(input.take(input.remaining())?)
    }
}

impl WireEncoding<Kind> for Result<BrokerId, IdTaken> {
    fn write_to(&self, out: &mut PayloadWriter) {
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

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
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

impl WireEncoding<Kind> for ServedShard {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.u32(self.shard.0);
        out.u32(self.epoch.0);
        out.u32(self.handovers);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(Self { shard: ShardId(input.u32()?), epoch: Epoch(input.u32()?), handovers: input.u32()? })
    }
}

impl WireEncoding<Kind> for Vec<Replica> {
    fn write_to(&self, out: &mut PayloadWriter) {
        klamm_cluster::encode_replicas(out, self);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        klamm_cluster::decode_replicas(input)
    }
}

/// The response to `CheckStores`: whether the broker's stores respond to it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CheckStoresResponse(pub(crate) bool);

impl WireEncoding<Kind> for CheckStoresResponse {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.u8(self.0.into());
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let respond = input.u8()? == 1;
        input.finish().map(|()| Self(respond))
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;

    fn encode(value: &impl WireEncoding<Kind>) -> Vec<u8> {
        let mut out = PayloadWriter::default();
        value.write_to(&mut out);
        out.finish().concat()
    }

    fn decode<T: WireEncoding<Kind>>(body: &[u8]) -> Result<T, Corrupt> {
        T::read_from(&mut PayloadReader::new(body.to_vec().into()))
    }

    /// Checks that the value survives a round trip, and that a shorter or longer body is rejected.
    fn check<T: WireEncoding<Kind> + Debug + PartialEq>(value: T) {
        let written = encode(&value);
        assert_eq!(decode::<T>(&written), Ok(value));
        assert!(decode::<T>(&written[..written.len() - 1]).is_err(), "cut short");
        assert!(decode::<T>(&[&written[..], &[0]].concat()).is_err(), "one byte too many");
    }

    fn heartbeat(wall_ms: Option<i64>) -> Heartbeat {
        let loads = vec![ShardLoad { shard: 1, epoch: 2, appended_bytes: 3 }];
        Heartbeat {
            incarnation: [7; 16],
            next: Slot(9),
            silence: Duration::from_millis(2500),
            store_wait: Duration::from_secs(1),
            fields: wall_ms.is_some().then_some(HeartbeatExtensions { wall_ms, loads, reads_fields: true }),
        }
    }

    #[test]
    fn fields_extend_the_first_layout_and_unknown_ones_are_skipped() {
        let (first, second) = (encode(&heartbeat(None)), encode(&heartbeat(Some(5))));
        assert_eq!(first.len(), 40, "what commit d0f5763 reads");
        assert_eq!(second[..40], first[..]);
        let field_15 = [15 << 3, 1];
        let later = [&second[..], &field_15[..]].concat();
        assert_eq!(decode::<Heartbeat>(&later), Ok(heartbeat(Some(5))));
    }

    #[test]
    fn calls_round_trip() {
        for wall_ms in [None, Some(1 << 40)] {
            check(heartbeat(wall_ms));
        }
        for time in [ClockAgreement::Unchecked, ClockAgreement::Disputed, ClockAgreement::Agreed(1 << 40)] {
            check(HeartbeatResponse { status: HeartbeatStatus::State(Slot(3)), time });
            let unknown = HeartbeatResponse { status: HeartbeatStatus::Unknown, time };
            assert_eq!(decode::<HeartbeatResponse>(&encode(&unknown)), Ok(unknown));
        }
        let plain =
            HeartbeatResponse { status: HeartbeatStatus::State(Slot(3)), time: ClockAgreement::Unchecked };
        assert_eq!(encode(&plain).len(), 9, "what earlier releases read");
        check::<Result<BrokerId, IdTaken>>(Ok(4));
        check::<Result<BrokerId, IdTaken>>(Err(IdTaken { peer: "a:1".to_owned() }));
        check(Repeated(vec![ServedShard { shard: ShardId(1), epoch: Epoch(2), handovers: 3 }; 2]));
        check(Repeated(vec![(ShardId(5), vec![Replica { broker: 3, is_in_sync: true }; 3])]));
        check(CheckStoresResponse(true));
        check(Repeated(vec![ShardId(5), ShardId(6)]));
    }
}
