//! The messages of PD and TiKV that the client sends and reads, with the numbers of kvproto. Fields that nobody here needs are
//! left out: the codec skips them.

use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Empty {}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ResponseHeader {
    #[prost(uint64, tag = "1")]
    pub(crate) cluster_id: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Member {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(uint64, tag = "2")]
    pub(crate) member_id: u64,
    #[prost(string, repeated, tag = "4")]
    pub(crate) client_urls: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Members {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) members: Vec<Member>,
    #[prost(message, optional, tag = "3")]
    pub(crate) leader: Option<Member>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Epoch {
    #[prost(uint64, tag = "1")]
    pub(crate) conf_ver: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) version: u64,
}

/// A region's copy in a store.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Peer {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) store_id: u64,
}

/// The keys from `start_key` to before `end_key`; empty where there is no bound.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Region {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) start_key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) end_key: Vec<u8>,
    #[prost(message, optional, tag = "4")]
    pub(crate) epoch: Option<Epoch>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) peers: Vec<Peer>,
}

/// GetRegion.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OfKey {
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) key: Vec<u8>,
}

/// GetRegionByID and GetStore.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OfId {
    #[prost(uint64, tag = "2")]
    pub(crate) id: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RegionFound {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(message, optional, tag = "2")]
    pub(crate) region: Option<Region>,
    #[prost(message, optional, tag = "3")]
    pub(crate) leader: Option<Peer>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Store {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(string, tag = "2")]
    pub(crate) address: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct StoreFound {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(message, optional, tag = "2")]
    pub(crate) store: Option<Store>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct NotLeader {
    #[prost(uint64, tag = "1")]
    pub(crate) region_id: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) leader: Option<Peer>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct EpochNotMatch {
    #[prost(message, repeated, tag = "1")]
    pub(crate) current_regions: Vec<Region>,
}

/// Why a store does not serve a region's keys.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RegionError {
    #[prost(string, tag = "1")]
    pub(crate) message: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) not_leader: Option<NotLeader>,
    #[prost(message, optional, tag = "3")]
    pub(crate) region_not_found: Option<Empty>,
    #[prost(message, optional, tag = "4")]
    pub(crate) key_not_in_region: Option<Empty>,
    #[prost(message, optional, tag = "5")]
    pub(crate) epoch_not_match: Option<EpochNotMatch>,
    #[prost(message, optional, tag = "6")]
    pub(crate) server_is_busy: Option<Empty>,
    #[prost(message, optional, tag = "9")]
    pub(crate) raft_entry_too_large: Option<Empty>,
}

/// What a client believes of the region that it asks.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Context {
    #[prost(uint64, tag = "1")]
    pub(crate) region_id: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) epoch: Option<Epoch>,
    #[prost(message, optional, tag = "3")]
    pub(crate) peer: Option<Peer>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Pair {
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Get {
    #[prost(message, optional, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) key: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Got {
    #[prost(message, optional, tag = "1")]
    pub(crate) region_error: Option<RegionError>,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) value: Vec<u8>,
    #[prost(bool, tag = "4")]
    pub(crate) not_found: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Put {
    #[prost(message, optional, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) value: Vec<u8>,
    #[prost(bool, tag = "6")]
    pub(crate) for_cas: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Delete {
    #[prost(message, optional, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) key: Vec<u8>,
    #[prost(bool, tag = "4")]
    pub(crate) for_cas: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct BatchDelete {
    #[prost(message, optional, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub(crate) keys: Vec<Vec<u8>>,
    #[prost(bool, tag = "4")]
    pub(crate) for_cas: bool,
}

/// The answer to Put, Delete and BatchDelete.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Done {
    #[prost(message, optional, tag = "1")]
    pub(crate) region_error: Option<RegionError>,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Swap {
    #[prost(message, optional, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) value: Vec<u8>,
    #[prost(bool, tag = "4")]
    pub(crate) previous_not_exist: bool,
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) previous_value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Swapped {
    #[prost(message, optional, tag = "1")]
    pub(crate) region_error: Option<RegionError>,
    #[prost(bool, tag = "3")]
    pub(crate) succeed: bool,
    #[prost(bool, tag = "4")]
    pub(crate) previous_not_exist: bool,
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) previous_value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Scan {
    #[prost(message, optional, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) start_key: Vec<u8>,
    #[prost(uint32, tag = "3")]
    pub(crate) limit: u32,
    #[prost(bool, tag = "4")]
    pub(crate) key_only: bool,
    #[prost(bytes = "vec", tag = "7")]
    pub(crate) end_key: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Scanned {
    #[prost(message, optional, tag = "1")]
    pub(crate) region_error: Option<RegionError>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) pairs: Vec<Pair>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Range {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) start_key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) end_key: Vec<u8>,
}

/// Its answer is [`Scanned`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct BatchScan {
    #[prost(message, optional, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) ranges: Vec<Range>,
    #[prost(uint32, tag = "3")]
    pub(crate) limit: u32,
    #[prost(bool, tag = "4")]
    pub(crate) key_only: bool,
}
