//! What a client of the stores remembers of a shard.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use crate::origins::Origins;

/// A shard as its clients in this process know it.
#[derive(Debug, Default)]
pub(crate) struct Shard {
    pub(crate) id: u32,
    pub(crate) origins: Mutex<Origins>,
}

/// The shards whose journals are open in this process. What is remembered of one goes with its last journal.
#[derive(Debug, Default)]
pub(crate) struct Shards(Mutex<BTreeMap<u32, Weak<Shard>>>);

impl Shards {
    /// For a journal that is being opened.
    pub(crate) fn open(&self, id: u32) -> Arc<Shard> {
        let mut shards = self.0.lock();
        let known = shards.get(&id).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            let shard = Arc::new(Shard { id, ..Shard::default() });
            shards.insert(id, Arc::downgrade(&shard));
            shard
        })
    }

    /// A shard whose journal is open.
    pub(crate) fn get(&self, id: u32) -> Option<Arc<Shard>> {
        self.0.lock().get(&id)?.upgrade()
    }
}
