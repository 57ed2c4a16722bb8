//! Which store serves which keys. Regions split and their leaders move while clients ask, so that clients meet every error that
//! this brings. Invariant: the regions cover all keys, each once.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::messages::{
    Context, Empty, Epoch, EpochNotMatch, NotLeader, Peer, Region, RegionError, RegionFound,
};

/// Two stores have a copy of each region.
const STORES: [u64; 2] = [1, 2];
const REGIONS_MAX: usize = 12;
/// Of so many requests, one finds that its region was split, that its leader moved, that the store is busy. No number divides
/// another, so that they come in every order.
const SPLIT_EVERY: u64 = 401;
const MOVE_EVERY: u64 = 83;
const BUSY_EVERY: u64 = 271;

/// The regions by their first keys, and the stores of their leaders.
pub(crate) struct Regions {
    all: Vec<(Region, u64)>,
    asked: u64,
}

impl Regions {
    /// One region, as in a new cluster. Its epoch rises with each start, as it would if it outlived the process.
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
        Self { all: vec![(region, STORES[0])], asked: 0 }
    }

    pub(crate) fn of_key(&self, key: &[u8]) -> RegionFound {
        found(self.all.iter().rfind(|(region, _)| region.start_key[..] <= *key))
    }

    pub(crate) fn of_id(&self, id: u64) -> RegionFound {
        found(self.all.iter().find(|(region, _)| region.id == id))
    }

    /// Why a request for this key is not served, if it is not.
    pub(crate) fn refusal(&mut self, context: Option<&Context>, key: &[u8]) -> Option<RegionError> {
        self.asked += 1;
        let asked = self.asked;
        if asked.is_multiple_of(SPLIT_EVERY) {
            self.split(key);
        }
        let context = context.cloned().unwrap_or_default();
        let error = |message: &str| RegionError { message: message.to_owned(), ..RegionError::default() };
        if asked.is_multiple_of(BUSY_EVERY) {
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
        if asked.is_multiple_of(MOVE_EVERY) {
            *leader = if *leader == STORES[0] { STORES[1] } else { STORES[0] };
        }
        if context.peer.is_none_or(|peer| peer.store_id != *leader) {
            // Sometimes a store does not know yet who leads.
            let leader = (asked.is_multiple_of(2)).then(|| peer(region.id, *leader));
            let not_leader = Some(NotLeader { region_id: region.id, leader });
            return Some(RegionError { not_leader, ..error("not the leader") });
        }
        None
    }

    /// Splits the region of a key there.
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

    /// Where the region of a key ends, for scans.
    pub(crate) fn end_of(&self, key: &[u8]) -> Vec<u8> {
        self.of_key(key).region.map(|region| region.end_key).unwrap_or_default()
    }
}

fn found(found: Option<&(Region, u64)>) -> RegionFound {
    let (region, leader) = found.cloned().unzip();
    let leader = region.as_ref().zip(leader).map(|(region, store)| peer(region.id, store));
    RegionFound { header: Some(crate::header()), region, leader }
}

fn peer(region: u64, store_id: u64) -> Peer {
    Peer { id: region * 10 + store_id, store_id }
}

fn peers(region: u64) -> Vec<Peer> {
    STORES.map(|store| peer(region, store)).to_vec()
}
