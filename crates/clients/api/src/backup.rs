//! The broker's private API for backup and restore (`docs/adr/0026`) and for checks of stored records. It covers the operations that
//! Kafka's protocol lacks. Only [`call_broker`] and [`check_page`] do I/O.
//!
//! A request starts with Kafka's request header, version 1, with [`API_KEY`]; a response starts with the correlation id. An [`Envelope`]
//! follows.
//!
//! Contract: messages are protobuf, and only ever gain fields. `contents` is also a persisted format, which archives contain. For a field
//! that must not be dropped silently, each side declares its support with a flag, and the other side refuses to proceed without that flag:
//! see [`ReadGroups`] and [`Status`].

mod check;
mod client;
mod contents;
mod export;
mod import;

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::Message;

pub use check::{Check, CheckError, CheckFinding, CheckPage, CheckReply, InclusiveOffsetRange, check_page};
pub use client::{CallError, call_broker};
pub use contents::{
    AbortedTransaction, Catalog, Group, GroupConfigs, GroupOffset, LogBounds, OffsetRange, OpenTransaction,
    PartitionKey, SharePartition, ShareTopic, Subscription, Topic,
};
pub use export::{
    Batches, Coordinators, ExportCatalog, ExportRegistry, ExportRegistryReply, File, FileChunk, Files,
    Groups, HoldCommits, ListFiles, LogEnds, Probe, ReadBatches, ReadFile, ReadGroups, ReadLogEnds,
    ReleaseCommits, Status,
};
pub use import::{
    BeginRestore, ClosedTopic, CommitGroups, CommittedGroups, CreateClosedTopic, CreateTopic,
    FinalPartitionState, FinishRestore, ImportBatches, ImportProgress, ImportRegistry, OpenTopics,
    RestoreWarnings, WriteFile,
};

/// The API key.
pub const API_KEY: i16 = klamm_client::PrivateApiKey::Backup.with_version().0;
/// The only version of the API.
pub const API_VERSION: i16 = klamm_client::PrivateApiKey::Backup.with_version().1;
/// The client id that callers must use: ApiVersions advertises this API only to such clients.
pub const CLIENT_ID: &str = klamm_client::PrivateApiKey::Backup.client_name();
/// The maximum size of the batches or file data in one call, unless a single batch is larger.
pub const PAYLOAD_BYTES_MAX: usize = 8 << 20;

/// The envelope tag of a successful response, which contains the call's reply.
pub const REPLY_TAG: u16 = 0;
/// The envelope tag of a response that contains a [`Failure`].
pub const FAILURE_TAG: u16 = 1;

/// A request message of the backup API, with its method number and reply type.
pub trait Call: Message + Default {
    /// The method number, which is the tag of the request's envelope.
    const METHOD: u16;
    /// The message in a successful response.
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
    3: HoldCommits -> Coordinators;
    4: ReleaseCommits -> Coordinators;
    5: ReadGroups -> Groups;
    6: ReadLogEnds -> LogEnds;
    7: ReadBatches -> Batches;
    8: ListFiles -> Files;
    9: ReadFile -> FileChunk;
    10: ExportRegistry -> ExportRegistryReply;
    11: Check -> CheckReply;
    32: BeginRestore -> RestoreWarnings;
    33: CreateTopic -> RestoreWarnings;
    34: ImportBatches -> ImportProgress;
    35: CommitGroups -> CommittedGroups;
    36: WriteFile -> RestoreWarnings;
    37: FinishRestore -> RestoreWarnings;
    38: ImportRegistry -> RestoreWarnings;
    39: CreateClosedTopic -> ClosedTopic;
    40: OpenTopics -> RestoreWarnings;
}

/// The error with which a broker responds to a failed call.
#[derive(Clone, PartialEq, Message)]
pub struct Failure {
    /// A human-readable description of the error.
    #[prost(string, tag = "1")]
    pub message: String,
    /// Whether the same call may succeed later, or at another broker.
    #[prost(bool, tag = "2")]
    pub is_retriable: bool,
}

impl Failure {
    /// Creates a transient failure, after which the caller may retry.
    pub fn retriable(reason: impl std::fmt::Display) -> Self {
        Self { message: reason.to_string(), is_retriable: true }
    }

    /// Creates a permanent failure, which a retry would not fix.
    pub fn fatal(reason: impl std::fmt::Display) -> Self {
        Self { message: reason.to_string(), is_retriable: false }
    }
}

/// The body of a request or response: a two-byte tag, a message with a four-byte length prefix, and a payload. The payload is outside of
/// the message, so that neither side copies it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    /// A [`Call::METHOD`] in a request; [`REPLY_TAG`] or [`FAILURE_TAG`] in a response.
    pub tag: u16,
    /// The encoded message.
    pub message: Bytes,
    /// Record batches, or bytes of a file.
    pub payload: Bytes,
}

impl Envelope {
    /// Encodes an envelope as a list of buffers. [`Self::decode`] reads their concatenation.
    pub fn encode(tag: u16, message: &impl Message, payload: Vec<Bytes>) -> Vec<Bytes> {
        let message = message.encode_to_vec();
        let mut head = Vec::with_capacity(6);
        head.put_u16(tag);
        head.put_u32(u32::try_from(message.len()).expect("a message is below 4 GiB"));
        let pieces = [Bytes::from(head), Bytes::from(message)].into_iter().chain(payload);
        pieces.filter(|piece| !piece.is_empty()).collect()
    }

    /// Decodes an envelope. Returns None if the bytes are truncated.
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
        let bytes = Bytes::from(Envelope::encode(FAILURE_TAG, &failure, payload).concat());
        let envelope = Envelope::decode(bytes.clone()).unwrap();
        assert_eq!((envelope.tag, &envelope.payload[..]), (FAILURE_TAG, &b"abc"[..]));
        assert_eq!(Failure::decode(envelope.message).unwrap(), failure);
        for cut in 0..bytes.len() - 3 {
            assert_eq!(Envelope::decode(bytes.slice(..cut)), None, "cut at {cut}");
        }
    }
}
