//! Indexes and snapshots in SlateDB, a database whose files are in an object store. Many small values share one object there, and
//! a listing asks for one object, not for a page of names each time.
//!
//! There is one database for each shard: the first word of a name chooses it. A database has one writer. Whoever opens it becomes
//! that writer, and the one before fails when it writes next, or looks for what it does not know. Then it opens the database
//! again. So several processes can use a shard's database, if slowly, and none of them sees old listings. Who *owns* the shard is
//! for its journal to decide, as with every other store (`docs/adr/0002`): an owner that was replaced may still write values here,
//! and ends when it appends the checkpoint that names them.
//!
//! ```text
//! <prefix>/slatedb/<first word of the name>/…      the files of a database
//!     size/<name>      the size of a value, so that listings read no values
//!     value/<name>     the value
//! ```
//! Code map: `database` opens and closes one; `blobs` are the named values in them.

mod blobs;
mod database;

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use klamm_model::ShardId;
use klamm_store::{Backend, Blobs, ConnectError, Driver, Pace, Usage};

use crate::blobs::SlateBlobs;

/// What stands before the URL of an object store.
const SCHEME: &str = "slatedb+";

/// The store that a URL names: `slatedb+` and the URL of any object store, with `options` as for that store. Nothing is opened
/// before the first call.
pub fn open(url: &str, options: &BTreeMap<String, String>) -> Result<Arc<dyn Backend>, ConnectError> {
    let objects = klamm_store_object::objects(url.strip_prefix(SCHEME).unwrap_or(url), options)?;
    Ok(Arc::new(Slate { objects: Arc::clone(&objects.backend), blobs: Arc::new(SlateBlobs::new(objects)) }))
}

/// Journals would lie beside the databases, as they do without them.
struct Slate {
    objects: Arc<dyn Backend>,
    blobs: Arc<SlateBlobs>,
}

#[async_trait]
impl Backend for Slate {
    async fn check(&self) -> Result<(), ConnectError> {
        self.objects.check().await
    }

    fn driver(&self, shard: ShardId) -> Arc<dyn Driver> {
        self.objects.driver(shard)
    }

    fn pace(&self) -> Pace {
        self.objects.pace()
    }

    fn blobs(&self) -> Arc<dyn Blobs> {
        Arc::clone(&self.blobs) as _
    }

    fn usage(&self) -> Option<Arc<Usage>> {
        self.objects.usage()
    }

    async fn close(&self) {
        self.blobs.close().await;
    }
}
