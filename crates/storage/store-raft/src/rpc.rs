//! The calls between brokers' replicas: their kinds, the header of a call about a group, and responses that may redirect.

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_peer::{Limits, Member, NOBODY, PeerAddress, PeerError, Secret};
use klamm_store::{Value, flatten};

use crate::{command::ValueName, error::ReplicaError, wire::bytes};

/// Who are you? An introduction, answered by what the other one tells.
pub(crate) const WHO: u16 = 0;
/// Will you join the cluster that the caller founds, and no other?
pub(crate) const PROMISE: u16 = 1;
/// With how many brokers may the cluster begin?
pub(crate) const EXPECT: u16 = 2;
/// Let a disk go.
pub(crate) const RETIRE: u16 = 3;
/// Is a disk in one of your groups?
pub(crate) const HOLDS: u16 = 4;
/// Which groups do you know, and which do you lead that are where they should be?
pub(crate) const SETTLED: u16 = 5;
/// The caller's disk is short of space, or no longer is.
pub(crate) const PRESSURE: u16 = 6;
/// Verify the next values of the groups that you share with a disk. An earlier release refuses it.
pub(crate) const VERIFY: u16 = 7;

/// Calls from here on are about a group, and for one disk. First come those that only replicas make.
pub(crate) const APPEND: u16 = 16;
pub(crate) const VOTE: u16 = 17;
pub(crate) const PRE_VOTE: u16 = 18;
pub(crate) const TRANSFER: u16 = 19;
pub(crate) const SNAPSHOT: u16 = 20;
/// Bytes of a value that a snapshot names.
pub(crate) const VALUE: u16 = 21;
/// The same for many small values.
pub(crate) const VALUES: u16 = 22;
/// To the leader: agree on a command. This and the following are for anybody.
pub(crate) const PROPOSE: u16 = 32;
/// To the leader: up to which entry must a reader have applied the log?
pub(crate) const READ: u16 = 33;
/// To the leader: let the caller lead.
pub(crate) const REQUEST_LEADERSHIP: u16 = 34;
/// To the leader: add a disk to the cluster, or change its `NodeInfo`.
pub(crate) const SET_NODE: u16 = 35;
/// Bytes of a value.
pub(crate) const GET: u16 = 36;
/// Names of values.
pub(crate) const LIST: u16 = 37;
/// To the leader: which disks have replicas?
pub(crate) const MEMBERS: u16 = 38;
/// To the leader: wait until so many voters have the log. An earlier release refuses it, and the caller's write times out.
pub(crate) const AWAIT_REPLICAS: u16 = 48;

/// An entry with one large record is sent as a whole.
const MESSAGE_BYTES_MAX: usize = 300 << 20;
/// Values come in parts of this size.
pub(crate) const PART_BYTES: u64 = 4 << 20;

/// The result of a call that only some replicas can serve.
#[derive(Debug)]
pub(crate) enum Routed<T> {
    Done(T),
    /// Another disk has to be called: this one, or any.
    Redirect(Option<u64>),
}

/// How a broker's calls prove that they come from the cluster. Disks tell brokers apart, not their ids.
pub(crate) fn member(secret: &str) -> Member {
    let limits = Limits {
        body_bytes_max: MESSAGE_BYTES_MAX,
        calls_bytes_max: 2 * MESSAGE_BYTES_MAX,
        ..Limits::default()
    };
    Member { id: NOBODY, secret: Secret::of_text(secret), limits }
}

/// Where a call goes.
pub(crate) fn at(address: &str) -> PeerAddress {
    PeerAddress { id: NOBODY, address: address.to_owned() }
}

/// The body of a call about a group, for the broker that has this disk.
pub(crate) fn group_body(group: u32, to: u64, write: impl FnOnce(&mut PayloadWriter)) -> Bytes {
    flatten(group_body_in_pieces(group, to, write))
}

/// The same, with large pieces shared and not copied.
pub(crate) fn group_body_in_pieces(group: u32, to: u64, write: impl FnOnce(&mut PayloadWriter)) -> Value {
    let mut out = PayloadWriter::default();
    out.u32(group);
    out.u64(to);
    write(&mut out);
    out.finish()
}

/// Names with sizes, as they are sent.
pub(crate) fn write_names(out: &mut PayloadWriter, names: &[(ValueName, u64)]) {
    out.u32(names.len() as u32);
    for (name, bytes) in names {
        name.encode(out);
        out.u64(*bytes);
    }
}

pub(crate) fn read_names(input: &mut PayloadReader) -> Result<Vec<(ValueName, u64)>, Corrupt> {
    (0..input.count(13)?).map(|_| Ok((ValueName::decode(input)?, input.u64()?))).collect()
}

/// Encodes a response or a redirect.
pub(crate) fn write_routed<T>(routed: Routed<T>, write: impl FnOnce(&mut PayloadWriter, T)) -> Bytes {
    match routed {
        Routed::Done(response) => bytes(|out| {
            out.u8(0);
            write(out, response);
        }),
        Routed::Redirect(leader) => redirect(leader),
    }
}

/// Encodes a redirect.
pub(crate) fn redirect(leader: Option<u64>) -> Bytes {
    bytes(|out| {
        out.u8(1);
        out.u64(leader.unwrap_or_default());
    })
}

pub(crate) fn read_routed<T>(
    response: Result<Bytes, PeerError>,
    read: impl FnOnce(&mut PayloadReader) -> Result<T, Corrupt>,
) -> Result<Routed<T>, ReplicaError> {
    let mut input = PayloadReader::new(response?);
    let read = |input: &mut PayloadReader| match input.u8()? {
        0 => read(input).map(Routed::Done),
        _ => Ok(Routed::Redirect(Some(input.u64()?).filter(|disk| *disk != 0))),
    };
    read(&mut input).map_err(ReplicaError::BadResponse)
}
