//! Stores indexes and snapshots in SlateDB, a database whose files are in an object store. Many small blobs share one object there, and a
//! listing reads one object instead of paging through object names.
//!
//! Each shard has one database, which the first path component of a blob's name selects. A database has a single writer. Opening it fences
//! the previous writer, which fails on its next write or its next lookup of an unknown key, and then reopens the database. So several
//! processes can use a shard's database, although slowly, and none of them sees a stale listing. As with every other store, only the
//! journal decides who *owns* the shard (`docs/adr/0002`): a replaced owner may still write blobs here, and stops when it tries to append
//! the checkpoint that refers to them.
//!
//! ```text
//! <prefix>/slatedb/<first component of the name>/…      the files of a database
//!     size/<name>      the size of a blob, so that listings read no blobs
//!     value/<name>     the blob
//! ```
//! Code map: `database` opens and closes one database; `blobs` stores blobs in the databases.

mod blobs;
mod database;

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use klamm_model::ShardId;
use klamm_store::{Backend, Blobs, ConnectError, Driver, Pace, Usage};

use crate::blobs::SlateBlobs;

/// The prefix of an object store's URL that selects SlateDB.
const URL_SCHEME_PREFIX: &str = "slatedb+";

/// Creates the backend for a URL that consists of `slatedb+` and the URL of any object store. `options` are passed to that store. No
/// database is opened before the first call.
pub fn open(url: &str, options: &BTreeMap<String, String>) -> Result<Arc<dyn Backend>, ConnectError> {
    let objects = klamm_store_object::objects(url.strip_prefix(URL_SCHEME_PREFIX).unwrap_or(url), options)?;
    Ok(Arc::new(SlateBackend {
        objects: Arc::clone(&objects.backend),
        blobs: Arc::new(SlateBlobs::new(objects)),
    }))
}

/// A backend that stores blobs in SlateDB. Journals bypass SlateDB, and go directly to the underlying object store.
struct SlateBackend {
    objects: Arc<dyn Backend>,
    blobs: Arc<SlateBlobs>,
}

#[async_trait]
impl Backend for SlateBackend {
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
