//! Maps keys to regions, and regions to their leaders. Regions split and leaders move between requests, so that clients encounter all the
//! resulting errors. Invariant: every key is in exactly one region.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::messages::{
    Context, Empty, Epoch, EpochNotMatch, GetRegionResponse, NotLeader, Peer, Region, RegionError,
};

/// The ids of the two stores. Both hold a replica of every region.
const STORES: [u64; 2] = [1, 2];
const REGIONS_MAX: usize = 12;
/// The number of requests between injected region splits, leader moves and busy errors. No interval divides another, so the faults occur in
/// every order.
const SPLIT_EVERY: u64 = 401;
const MOVE_EVERY: u64 = 83;
const BUSY_EVERY: u64 = 271;

/// All regions, sorted by start key, each with the store id of its leader.
pub(crate) struct Regions {
    all: Vec<(Region, u64)>,
    request_count: u64,
}

impl Regions {
    /// Creates a single region, as in a new cluster. Its epoch comes from the clock, so that it increases across restarts like a persistent
    /// one.
    pub(crate) fn new() -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let conf_ver = since.as_millis() as u64;
        let region = Region {
            id: 1,
            start_key: Vec::new(),
            end_key: Vec::new(),
            epoch: Some(Epoch { conf_ver, version: 1 }),
            peers: peers(1),
        };
        Self { all: vec![(region, STORES[0])], request_count: 0 }
    }

    pub(crate) fn find_by_key(&self, key: &[u8]) -> GetRegionResponse {
        region_response(self.all.iter().rfind(|(region, _)| region.start_key[..] <= *key))
    }

    pub(crate) fn find_by_id(&self, id: u64) -> GetRegionResponse {
        region_response(self.all.iter().find(|(region, _)| region.id == id))
    }

    /// Returns the region error for a request for this key, or `None` if the request can be served. Also injects the periodic faults.
    pub(crate) fn region_error(&mut self, context: Option<&Context>, key: &[u8]) -> Option<RegionError> {
        self.request_count += 1;
        let request_count = self.request_count;
        if request_count.is_multiple_of(SPLIT_EVERY) {
            self.split(key);
        }
        let context = context.cloned().unwrap_or_default();
        let error = |message: &str| RegionError { message: message.to_owned(), ..RegionError::default() };
        if request_count.is_multiple_of(BUSY_EVERY) {
            return Some(RegionError { server_is_busy: Some(Empty {}), ..error("the server is busy") });
        }
        let Some((region, leader)) = self.all.iter_mut().find(|(region, _)| region.id == context.region_id)
        else {
            return Some(RegionError { region_not_found: Some(Empty {}), ..error("no such region") });
        };
        if region.epoch != context.epoch {
            let current_regions = vec![region.clone()];
            return Some(RegionError {
                epoch_not_match: Some(EpochNotMatch { current_regions }),
                ..error("the region was split")
            });
        }
        if region.start_key[..] > *key || (!region.end_key.is_empty() && region.end_key[..] <= *key) {
            return Some(RegionError {
                key_not_in_region: Some(Empty {}),
                ..error("not a key of the region")
            });
        }
        if request_count.is_multiple_of(MOVE_EVERY) {
            *leader = if *leader == STORES[0] { STORES[1] } else { STORES[0] };
        }
        if context.peer.is_none_or(|peer| peer.store_id != *leader) {
            // Half of the time, simulate a store that does not know the new leader yet.
            let leader = (request_count.is_multiple_of(2)).then(|| peer(region.id, *leader));
            let not_leader = Some(NotLeader { region_id: region.id, leader });
            return Some(RegionError { not_leader, ..error("not the leader") });
        }
        None
    }

    /// Splits the region that contains `key`, so that `key` starts the new region.
    fn split(&mut self, key: &[u8]) {
        let at = self.all.iter().rposition(|(region, _)| region.start_key[..] <= *key);
        let at = at.expect("the first region has no lower bound");
        let id = self.all.len() as u64 + 1;
        let (region, leader) = &mut self.all[at];
        if region.start_key == key || id > REGIONS_MAX as u64 {
            return;
        }
        let mut epoch = region.epoch.clone().unwrap_or_default();
        epoch.version += 1;
        region.epoch = Some(epoch);
        let right = Region { id, start_key: key.to_vec(), peers: peers(id), ..region.clone() };
        region.end_key = key.to_vec();
        let leader = *leader;
        self.all.insert(at + 1, (right, leader));
    }

    /// Returns the end key of the region that contains `key`. Scans stop there.
    pub(crate) fn region_end_key(&self, key: &[u8]) -> Vec<u8> {
        self.find_by_key(key).region.map(|region| region.end_key).unwrap_or_default()
    }
}

fn region_response(found: Option<&(Region, u64)>) -> GetRegionResponse {
    let (region, leader) = found.cloned().unzip();
    let leader = region.as_ref().zip(leader).map(|(region, store)| peer(region.id, store));
    GetRegionResponse { header: Some(crate::header()), region, leader }
}

fn peer(region: u64, store_id: u64) -> Peer {
    Peer { id: region * 10 + store_id, store_id }
}

fn peers(region: u64) -> Vec<Peer> {
    STORES.map(|store| peer(region, store)).to_vec()
}
