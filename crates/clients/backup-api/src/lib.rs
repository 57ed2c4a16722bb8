//! The broker's private API for what Kafka's protocol lacks for backup and restore (`docs/adr/0026`), and for checks of
//! stored records. Only [`call_broker`] and [`check_page`] do I/O.
//!
//! A request has Kafka's request header, version 1, with [`API_KEY`]; a response has the correlation id. An [`Envelope`] follows.
//!
//! Contract: messages are protobuf, and only gain fields. `contents` is also a persisted format: archives hold it. For a
//! field that must not be dropped, each side says that it knows it, and the other refuses it otherwise: see [`ReadGroups`] and [`Status`].

mod check;
mod client;
mod contents;
mod export;
mod import;

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message;

pub use check::{Check, CheckError, CheckFinding, CheckPage, Checked, CheckedRange, check_page};
pub use client::{CallError, call_broker};
pub use contents::{
    Aborted, Catalog, Group, GroupConfigs, GroupOffset, LogEnd, OffsetRange, Open, PartitionKey,
    SharePartition, ShareTopic, Subscription, Topic,
};
pub use export::{
    Batches, Coordinators, Ends, ExportCatalog, ExportRegistry, File, FileChunk, Files, Groups, Hold,
    ListFiles, Probe, Read, ReadEnds, ReadFile, ReadGroups, RegistryPieces, Release, Status,
};
pub use import::{
    Begin, ClosedTopic, CommitGroups, Committed, CreateClosedTopic, CreateTopic, Finish, Import,
    ImportRegistry, Notes, OpenTopics, Position, Seal, WriteFile,
};

/// The API's key, far from Kafka's: the bytes `KL`.
pub const API_KEY: i16 = 0x4b4c;
/// Its only version.
pub const API_VERSION: i16 = 0;
/// ApiVersions names the API only to clients with this id.
pub const CLIENT_ID: &str = "klamm-backup";
/// The most bytes of batches or of a file that one call carries, unless a single batch is larger.
pub const PAYLOAD_BYTES_MAX: usize = 8 << 20;

/// The tag of a response with the call's reply.
pub const REPLY: u16 = 0;
/// The tag of a response with a [`Failure`].
pub const FAILURE: u16 = 1;

/// A request, and its reply.
pub trait Call: Message + Default {
    /// The tag of its envelope.
    const METHOD: u16;
    /// What it returns.
    type Reply: Message + Default;
}

macro_rules! calls {
    ($($method:literal: $request:ident -> $reply:ident;)*) => {$(
        impl Call for $request {
            const METHOD: u16 = $method;
            type Reply = $reply;
        }
    )*};
}

calls! {
    1: Probe -> Status;
    2: ExportCatalog -> Catalog;
    3: Hold -> Coordinators;
    4: Release -> Coordinators;
    5: ReadGroups -> Groups;
    6: ReadEnds -> Ends;
    7: Read -> Batches;
    8: ListFiles -> Files;
    9: ReadFile -> FileChunk;
    10: ExportRegistry -> RegistryPieces;
    11: Check -> Checked;
    32: Begin -> Notes;
    33: CreateTopic -> Notes;
    34: Import -> Position;
    35: CommitGroups -> Committed;
    36: WriteFile -> Notes;
    37: Finish -> Notes;
    38: ImportRegistry -> Notes;
    39: CreateClosedTopic -> ClosedTopic;
    40: OpenTopics -> Notes;
}

/// Why a call failed.
#[derive(Clone, PartialEq, Message)]
pub struct Failure {
    /// What is wrong, for a person.
    #[prost(string, tag = "1")]
    pub message: String,
    /// Whether the same call may succeed later, or at another broker.
    #[prost(bool, tag = "2")]
    pub is_retriable: bool,
}

impl Failure {
    /// A failure that may pass.
    pub fn retriable(why: impl std::fmt::Display) -> Self {
        Self { message: why.to_string(), is_retriable: true }
    }

    /// A failure that stays.
    pub fn fatal(why: impl std::fmt::Display) -> Self {
        Self { message: why.to_string(), is_retriable: false }
    }
}

/// A tag of two bytes, a message with a length of four bytes, and a payload. The payload is outside of the message, so that
/// neither side copies it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    /// A [`Call::METHOD`] in a request; [`REPLY`] or [`FAILURE`] in a response.
    pub tag: u16,
    /// The encoded message.
    pub message: Bytes,
    /// Record batches, or bytes of a file.
    pub payload: Bytes,
}

impl Envelope {
    /// The pieces that [`Self::decode`] reads, once they are joined.
    pub fn encode(tag: u16, message: &impl Message, payload: Vec<Bytes>) -> Vec<Bytes> {
        let message = message.encode_to_vec();
        let mut head = Vec::with_capacity(6);
        head.put_u16(tag);
        head.put_u32(u32::try_from(message.len()).expect("a message is below 4 GiB"));
        let pieces = [Bytes::from(head), Bytes::from(message)].into_iter().chain(payload);
        pieces.filter(|piece| !piece.is_empty()).collect()
    }

    /// None if the bytes are cut short.
    pub fn decode(mut bytes: Bytes) -> Option<Self> {
        let tag = bytes.try_get_u16().ok()?;
        let length = bytes.try_get_u32().ok()? as usize;
        let message = (length <= bytes.len()).then(|| bytes.split_to(length))?;
        Some(Self { tag, message, payload: bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn envelopes_round_trip() {
        let failure = Failure::retriable("busy");
        let payload = vec![Bytes::from_static(b"ab"), Bytes::from_static(b"c")];
        let bytes = Bytes::from(Envelope::encode(FAILURE, &failure, payload).concat());
        let envelope = Envelope::decode(bytes.clone()).unwrap();
        assert_eq!((envelope.tag, &envelope.payload[..]), (FAILURE, &b"abc"[..]));
        assert_eq!(Failure::decode(envelope.message).unwrap(), failure);
        for cut in 0..bytes.len() - 3 {
            assert_eq!(Envelope::decode(bytes.slice(..cut)), None, "cut at {cut}");
        }
    }
}
