//! Tests with a proxy in front of a real server, which injects 409, 429 and 503 responses.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use futures_util::future::try_join_all;
use klamm_model::{Epoch, Slot};
use klamm_store::{Carrier, Claim, EntryKind, Head, Journal as _, Key, Listing, Nonce, Written, acquire};
use klamm_store_object::{ObjectDriver, objects};
use klamm_testing::{
    http_mock::{HttpMock, Reply, Request, WriteLimit},
    servers::{Server, environment},
};
use object_store::{Error, ObjectStore, ObjectStoreExt as _, PutMode, path::Path};

use super::{SHARD, WRITER, entry_of, open, started};

/// The server's URL through a proxy that responds with `error` to the requests that `rejects` selects.
fn rejecting_proxy_url(
    server: &Server,
    error: Reply,
    mut rejects: impl FnMut(&Request) -> bool + Send + 'static,
) -> String {
    let port = server.port();
    let proxy =
        HttpMock::new(move |request| if rejects(request) { error.clone() } else { Reply::Forward(port) });
    server.url_at(proxy.port())
}

fn conflict() -> Reply {
    Reply::error(409, "ConditionalRequestConflict")
}

/// Returns the server's URL through a proxy that responds with a conflict to the first create of each name.
fn conflicting_proxy_url(server: &Server) -> String {
    let mut seen = HashSet::new();
    rejecting_proxy_url(server, conflict(), move |request| {
        request.is_create() && seen.insert(request.target.clone())
    })
}

fn library_store(url: &str) -> Arc<dyn ObjectStore> {
    objects(url, &environment()).unwrap().store
}

fn journal(url: &str) -> Carrier<ObjectDriver> {
    Carrier::new(Arc::new(ObjectDriver::new(library_store(url), format!("shard/{SHARD}").into())), SHARD)
}

/// Appends three entries, and returns a head marker for the last.
async fn fill(journal: &Carrier<ObjectDriver>) -> Head {
    let claim = Claim {
        shard: SHARD,
        writer: WRITER,
        nonce: Nonce([1; 16]),
        time_ms: 0,
        epoch_above: Epoch(0),
        only_at: None,
    };
    let owned = acquire(journal, claim).await.unwrap();
    let mut head = Head {
        slot: owned.takeover,
        key_epoch: owned.next.epoch,
        hash: owned.hash,
        checkpoint: Bytes::new(),
    };
    for _ in 0..3 {
        let key = Key { epoch: head.key_epoch, slot: Slot(head.slot.0 + 1) };
        let entry = entry_of(&owned, EntryKind::Records, key, head.hash, "records".into());
        (head.slot, head.hash) = (key.slot, entry.header.hash());
        journal.append(entry, Written::ignore()).await.unwrap();
    }
    head
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn journal_loads_after_conflicts() {
    let Some(server) = started(Server::s3) else { return };
    let owner = journal(&conflicting_proxy_url(&server));
    let head = fill(&owner).await;
    owner.trim(head.clone()).await.unwrap();
    assert_eq!(journal(&server.url()).tail().await.unwrap().head, Some(head));
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn trim_deletes_nothing_without_a_marker() {
    let Some(server) = started(Server::s3) else { return };
    let is_marker = |request: &Request| request.is_create() && request.target.contains("/head/");
    let owner = journal(&rejecting_proxy_url(&server, Reply::error(412, "PreconditionFailed"), is_marker));
    let head = fill(&owner).await;
    owner.trim(head).await.unwrap_err();
    let driver = open(&server.url()).unwrap().driver(SHARD);
    assert_eq!(driver.list(Listing::EntriesBelow(Slot(9))).await.unwrap().len(), 4);
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn check_passes_despite_conflicts() {
    let Some(server) = started(Server::s3) else { return };
    open(&conflicting_proxy_url(&server)).unwrap().check().await.unwrap();
    let raced = AtomicUsize::new(0);
    let all_rivals =
        move |request: &Request| request.target.ends_with("/raced") && raced.fetch_add(1, Relaxed) < 4;
    open(&rejecting_proxy_url(&server, conflict(), all_rivals)).unwrap().check().await.unwrap();
}

fn rate_limited_proxy_url(server: &Server) -> String {
    let mut limit = WriteLimit::default();
    rejecting_proxy_url(server, Reply::error(429, "SlowDown"), move |request| !limit.admits(request))
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn works_at_one_write_a_second() {
    for server in [started(Server::s3), started(Server::gcs)].into_iter().flatten() {
        let store = open(&rate_limited_proxy_url(&server)).unwrap();
        store.check().await.unwrap();
        let before = super::puts(&*store).requests;
        store.check().await.unwrap();
        assert_eq!(super::puts(&*store).requests - before, 1, "a health probe rewrites no name");
        let blobs = store.blobs();
        for _ in 0..2 {
            blobs.put("a", vec!["same".into()]).await.unwrap();
        }
        blobs.delete(&["a".to_owned()]).await.unwrap();
        assert_eq!(blobs.get("a").await, Ok(None));
    }
}

#[tokio::test]
#[ignore = "needs moto: ./test main"]
async fn rate_limit_does_not_hide_overwrites() {
    let Some(server) = started(Server::careless_s3) else { return };
    let error = open(&rate_limited_proxy_url(&server)).unwrap().check().await.unwrap_err();
    assert!(error.to_string().contains("conditional puts"), "{error}");
}

/// Delta Lake interprets `AlreadyExists` as another writer's commit, and SlateDB as being fenced. Both retry `Generic`.
#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn libraries_get_already_exists_only_for_objects() {
    for server in [started(Server::s3), started(Server::azure)].into_iter().flatten() {
        let (store, path) = (library_store(&conflicting_proxy_url(&server)), Path::from("commit"));
        let create = || store.put_opts(&path, "1".into(), PutMode::Create.into());
        assert!(matches!(create().await, Err(Error::Generic { .. })));
        create().await.unwrap();
        assert!(matches!(create().await, Err(Error::AlreadyExists { .. })));
    }
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn parts_and_deletes_of_libraries_are_retried() {
    for server in [started(Server::s3), started(Server::gcs)].into_iter().flatten() {
        let mut seen = HashSet::new();
        let store =
            library_store(&rejecting_proxy_url(&server, Reply::error(503, "SlowDown"), move |request| {
                let is_delete = request.method == "DELETE" || request.target.contains("?delete");
                (is_delete || request.target.contains("uploadId=")) && seen.insert(request.target.clone())
            }));
        let (path, parts) = (Path::from("large"), [vec![1_u8; 5 << 20], vec![2; 10]]);
        let mut upload = store.put_multipart(&path).await.unwrap();
        try_join_all(parts.clone().map(|part| upload.put_part(part.into()))).await.unwrap();
        upload.complete().await.unwrap();
        assert!(store.get(&path).await.unwrap().bytes().await.unwrap() == parts.concat());
        store.delete(&path).await.unwrap();
        assert!(matches!(store.get(&path).await, Err(Error::NotFound { .. })));
    }
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn upload_with_a_missing_part_does_not_complete() {
    let Some(server) = started(Server::s3) else { return };
    let is_second = |request: &Request| request.target.contains("partNumber=2");
    let store = library_store(&rejecting_proxy_url(&server, Reply::error(403, "AccessDenied"), is_second));
    let mut upload = store.put_multipart(&"large".into()).await.unwrap();
    upload.put_part("1".into()).await.unwrap();
    upload.put_part("2".into()).await.unwrap_err();
    upload.complete().await.unwrap_err();
    upload.abort().await.unwrap();
}
