//! Tests of the object store backend, over the stores that `object_store` provides.
#![allow(clippy::duplicate_mod, reason = "every store passes the same tests, each with a server of its own")]
#![allow(clippy::disallowed_methods, reason = "tests look into their folders and start processes")]

mod ahead;
mod azure;
mod contention;
mod contract;
mod credentials;
mod flawed_servers;
mod gcs;
mod local;
#[path = "../../../store-remote/tests/shared/measure.rs"]
mod measure;
mod mistakes;
mod paging;
mod processes;
mod s3;
mod speed;

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use klamm_model::{BrokerId, ShardId};
use klamm_store::{
    Backend, ConnectError, Count, Driver, Entry, EntryHash, EntryKind, Header, Key, Name, Ownership, Request,
    Written, entry::crc32c, flatten,
};
use klamm_store_object::ObjectDriver;
use klamm_testing::{
    not_run,
    servers::{Server, environment},
};
use object_store::local::LocalFileSystem;

pub(crate) const SHARD: ShardId = ShardId(7);
/// The broker id that all owners in these tests use.
pub(crate) const WRITER: BrokerId = 1;

/// Creates a driver with its own client for a store in a local folder.
pub(crate) fn client(folder: &Path) -> Arc<ObjectDriver> {
    let store = LocalFileSystem::new_with_prefix(folder).unwrap();
    Arc::new(ObjectDriver::new(Arc::new(store), "cluster/shard-7".into()))
}

/// Rewrites an object with one bit flipped.
pub(crate) async fn flip(driver: &impl Driver, name: Name) -> bool {
    let mut bytes = flatten(driver.get(name).await.unwrap().expect("it is there")).to_vec();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    driver.delete(&[name]).await.unwrap();
    driver.put(name, vec![bytes.into()], Written::ignore()).await.is_ok()
}

/// Builds the owner's entry for `key`, chained to the entry with the hash `previous`.
pub(crate) fn entry_of(
    owned: &Ownership,
    kind: EntryKind,
    key: Key,
    previous: EntryHash,
    payload: Bytes,
) -> Entry {
    let header = Header {
        kind,
        shard: SHARD,
        key,
        epoch: owned.epoch,
        writer: WRITER,
        nonce: owned.nonce,
        previous,
        durable: key.slot,
        time_ms: 0,
        payload_bytes: u32::try_from(payload.len()).unwrap(),
        payload_crc: crc32c([&payload[..]]),
    };
    Entry { header, payload: vec![payload] }
}

/// Starts a server. If that is not possible, reports the test as not run and returns None.
pub(crate) fn started(start: fn() -> Result<Server, String>) -> Option<Server> {
    start().inspect_err(|reason| not_run(reason)).ok()
}

/// Opens the store at a test server's URL.
pub(crate) fn open(url: &str) -> Result<Arc<dyn Backend>, ConnectError> {
    klamm_store_object::open(url, &environment())
}

fn puts(store: &dyn Backend) -> Count {
    store.usage().expect("requests to servers are counted").count(Request::Put)
}

/// Checks that a large value is put with a multipart upload, and that every request is counted.
pub(crate) async fn large_values_go_in_parts(store: &dyn Backend) {
    let value: Vec<u8> = (0..(97 << 20) + 5_u32).map(|i| (i % 251) as u8).collect();
    let blobs = store.blobs();
    blobs.put("large", value.chunks(3 << 20).map(Bytes::copy_from_slice).collect()).await.unwrap();
    let sent = puts(store);
    // Azure needs no request to create an upload.
    assert!((5..=6).contains(&sent.requests), "four parts, a create and a complete request: {sent:?}");
    assert!(sent.bytes >= value.len() as u64);
    assert!(blobs.get("large").await.unwrap().is_some_and(|got| got == value));
    let beyond = value.len() as u64;
    assert_eq!(blobs.get_range("large", beyond..beyond + 1).await, Ok(Some(Bytes::new())));
    assert_eq!(blobs.get_range("large", 5..5).await, Ok(Some(Bytes::new())));
}
