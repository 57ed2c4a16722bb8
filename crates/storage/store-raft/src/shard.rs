//! The per-shard state that the journal driver and the blob store share.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use crate::origins::BufferOrigins;

/// The state that a shard's journal driver and the blob store share in this process.
#[derive(Debug, Default)]
pub(crate) struct Shard {
    pub(crate) id: u32,
    pub(crate) origins: Mutex<BufferOrigins>,
}

/// The shards whose journals are open in this process. A shard's state is dropped with its last journal driver.
#[derive(Debug, Default)]
pub(crate) struct Shards(Mutex<BTreeMap<u32, Weak<Shard>>>);

impl Shards {
    /// Returns the state of a shard whose journal is being opened, and creates it if necessary.
    pub(crate) fn open(&self, id: u32) -> Arc<Shard> {
        let mut shards = self.0.lock();
        let known = shards.get(&id).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            let shard = Arc::new(Shard { id, ..Shard::default() });
            shards.insert(id, Arc::downgrade(&shard));
            shard
        })
    }

    /// Returns the state of a shard if its journal is open.
    pub(crate) fn get(&self, id: u32) -> Option<Arc<Shard>> {
        self.0.lock().get(&id)?.upgrade()
    }
}
