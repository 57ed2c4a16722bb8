//! What a shard's owner and its read replicas agree on: who may be one, and the bodies of their calls (`docs/adr/0031`).

use std::time::Duration;

use bytes::Bytes;
use klamm_cluster::{Cluster, Standing};
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{BrokerId, FormatLevel, ShardId, Slot, StorageClass, use_format_level};

/// The owner answers a poll after this time, if no entry became durable.
pub(crate) const POLL_WAIT: Duration = Duration::from_secs(1);
/// How long a call may take.
pub(crate) const CALL_MAX: Duration = Duration::from_secs(3);

/// Whether a broker can read a shard without its owner: from its own Raft replica, or from a shared store.
pub(crate) fn can_follow(image: &Cluster, shard: ShardId, broker: BrokerId) -> bool {
    let has_data = match image.class_of(shard) {
        None | Some(StorageClass::Memory | StorageClass::Disk) => false,
        Some(StorageClass::Replicated | StorageClass::Tiered) => {
            image.in_sync(image.replicas(shard)).any(|id| id == broker)
        }
        Some(StorageClass::Object | StorageClass::Postgres | StorageClass::Redis | StorageClass::Tikv) => {
            true
        }
    };
    has_data
        && image.format_level() >= FormatLevel::FOLLOWER_FETCH
        && image.broker(broker).is_some_and(|known| known.standing == Standing::Live)
}

fn encode(write: impl FnOnce(&mut PayloadWriter)) -> Bytes {
    use_format_level(FormatLevel::FOLLOWER_FETCH);
    let mut out = PayloadWriter::default();
    write(&mut out);
    out.finish().concat().into()
}

/// The owner asks a broker to start a read replica of this shard.
pub(crate) struct Follow(pub(crate) ShardId);

impl Follow {
    pub(crate) fn encode(&self) -> Bytes {
        encode(|out| out.u32(self.0.0))
    }

    pub(crate) fn decode(body: Bytes) -> Result<Self, Corrupt> {
        Ok(Self(ShardId(PayloadReader::new(body).u32()?)))
    }
}

/// A read replica asks the owner how far the journal is durable.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Poll {
    pub(crate) shard: ShardId,
    pub(crate) follower: BrokerId,
    /// The replica has all entries below this slot.
    pub(crate) next: Slot,
    /// Whether consumers may be sent to it. If not, the owner answers at once.
    pub(crate) is_serving: bool,
}

impl Poll {
    pub(crate) fn encode(&self) -> Bytes {
        encode(|out| {
            out.u32(self.shard.0);
            out.i32(self.follower);
            out.u64(self.next.0);
            out.u8(self.is_serving.into());
        })
    }

    pub(crate) fn decode(body: Bytes) -> Result<Self, Corrupt> {
        let mut input = PayloadReader::new(body);
        let (shard, follower, next) = (ShardId(input.u32()?), input.i32()?, Slot(input.u64()?));
        Ok(Self { shard, follower, next, is_serving: input.u8()? != 0 })
    }
}

/// The response to a [`Poll`]: all slots below this one are durable.
pub(crate) struct Durable(pub(crate) Slot);

impl Durable {
    pub(crate) fn encode(&self) -> Bytes {
        encode(|out| out.u64(self.0.0))
    }

    pub(crate) fn decode(body: Bytes) -> Result<Self, Corrupt> {
        Ok(Self(Slot(PayloadReader::new(body).u64()?)))
    }
}

#[cfg(test)]
#[test]
fn a_poll_ignores_later_fields_and_refuses_a_short_body() {
    let poll = Poll { shard: ShardId(7), follower: 3, next: Slot(1 << 40), is_serving: true };
    let body = poll.encode();
    assert!(Poll::decode(body.slice(..body.len() - 1)).is_err());
    assert_eq!(Poll::decode([&body[..], &[8, 1][..]].concat().into()).ok(), Some(poll));
}
