//! Tests of blobs in SlateDB over each kind of object store, and of several processes that share a database.

use std::{collections::HashSet, sync::Arc};

use bytes::Bytes;
use klamm_store::{Backend, Request, suite};
use klamm_testing::{
    TempDir,
    http_mock::{HttpMock, Reply, WriteLimit},
    not_run,
    servers::{Server, environment},
};

fn open(url: &str) -> Arc<dyn Backend> {
    klamm_store_slatedb::open(url, &environment()).unwrap()
}

/// Starts a server. If that is impossible, reports the test as not run and returns `None`.
fn start_server(start: fn() -> Result<Server, String>) -> Option<Server> {
    start().inspect_err(|reason| not_run(reason)).ok()
}

async fn run_blob_suite(url: &str) {
    let store = open(url);
    store.check().await.unwrap();
    suite::blobs(|| async { store.blobs() }).await;
    store.close().await;
}

#[tokio::test]
async fn blob_suite_on_a_directory() {
    let folder = TempDir::new();
    run_blob_suite(&format!("slatedb+file://{}", folder.file("").display())).await;
}

#[tokio::test]
#[ignore = "needs an object store: ./test sql"]
async fn blob_suite_on_s3() {
    let Some(server) = start_server(Server::s3) else { return };
    run_blob_suite(&format!("slatedb+{}", server.url())).await;
}

#[tokio::test]
#[ignore = "needs an object store: ./test sql"]
async fn blob_suite_on_azure() {
    let Some(server) = start_server(Server::azure) else { return };
    run_blob_suite(&format!("slatedb+{}", server.url())).await;
}

#[tokio::test]
#[ignore = "needs an object store: ./test sql"]
async fn blob_suite_on_gcs() {
    let Some(server) = start_server(Server::gcs) else { return };
    run_blob_suite(&format!("slatedb+{}", server.url())).await;
}

/// Two processes alternately take over a shard's database. Both see every acknowledged write, even if the other was killed, and neither
/// gets a stale listing.
#[tokio::test]
#[ignore = "needs an object store: ./test sql"]
async fn writers_replace_each_other() {
    let Some(server) = start_server(Server::s3) else { return };
    let url = format!("slatedb+{}", server.url());
    let stores = [open(&url), open(&url)];
    let blobs = [stores[0].blobs(), stores[1].blobs()];
    for round in 0..6 {
        let (one, other) = (&blobs[round % 2], &blobs[(round + 1) % 2]);
        let name = format!("shard-1/{round}");
        one.put(&name, vec![Bytes::from(vec![round as u8; 70_000])]).await.unwrap();
        assert_eq!(other.list("shard-1").await.unwrap().len(), round + 1);
        assert_eq!(other.get(&name).await.unwrap().map(|value| value.len()), Some(70_000));
        assert_eq!(one.get("shard-1/none").await.unwrap(), None);
    }
    // Neither writer was closed, so this reader recovers as after a crash.
    assert_eq!(open(&url).blobs().list("shard-1").await.unwrap().len(), 6);
}

#[tokio::test]
#[ignore = "needs an object store: ./test sql"]
async fn calls_to_a_frozen_server_time_out() {
    let Some(mut server) = start_server(Server::s3) else { return };
    let blobs = open(&format!("slatedb+{}", server.url())).blobs();
    let put = async |name: &str| blobs.put(name, vec![Bytes::from_static(b"value")]).await;
    put("shard-1/before").await.unwrap();
    server.freeze();
    // From here on, the paused clock advances whenever the runtime is idle, so deadlines expire immediately.
    tokio::time::pause();
    let error = put("shard-1/during").await.unwrap_err();
    assert!(error.to_string().contains("slatedb+s3://klamm (shard-1): no response in time"), "{error}");
    assert!(blobs.list("shard-1").await.is_err());
    tokio::time::resume();
    server.kill();
    server.start_again().unwrap();
    put("shard-1/after").await.unwrap();
    let names = blobs.list("shard-1").await.unwrap();
    assert!(names.len() >= 2, "{names:?}");
}

/// Recovery after a crash reads only a few files, regardless of how much was written.
#[tokio::test]
#[ignore = "needs an object store: ./test sql"]
async fn crash_recovery_reads_few_files() {
    let Some(server) = start_server(Server::s3) else { return };
    let url = format!("slatedb+{}", server.url());
    let store = open(&url);
    for number in 0..300 {
        store.blobs().put(&format!("shard-1/{number}"), vec![Bytes::from_static(b"value")]).await.unwrap();
    }
    let next = open(&url);
    assert_eq!(next.blobs().list("shard-1").await.unwrap().len(), 300);
    let gets = next.usage().unwrap().count(Request::Get).requests;
    assert!(gets < 300, "{gets} requests");
}

/// Prints the number of object store requests that a database makes: `cargo test -p klamm-store-slatedb cost -- --ignored --nocapture`.
#[tokio::test]
#[ignore = "it takes minutes"]
async fn cost() {
    let Some(server) = start_server(Server::s3) else { return };
    let store = open(&format!("slatedb+{}", server.url()));
    let report = |label: &str| {
        let usage = store.usage().unwrap();
        let counts = Request::ALL.map(|kind| format!("{} {}", usage.count(kind).requests, kind.name()));
        println!("{label}: {}", counts.join(", "));
    };
    store.check().await.unwrap();
    report("checked");
    let put = async |name: &str| {
        store.blobs().put(name, vec![Bytes::from_static(b"value")]).await.unwrap();
        report(name);
    };
    put("shard-1/opens").await;
    for name in ["shard-1/1", "shard-1/2", "shard-1/3"] {
        put(name).await;
    }
    for minute in 1..=14 {
        tokio::time::sleep(std::time::Duration::from_secs(60)).await;
        report(&format!("{minute} minutes later"));
    }
    store.blobs().get("shard-1/1").await.unwrap();
    report("opened again");
    store.close().await;
    report("closed");
}

/// SlateDB treats an existing object name as proof of another writer. S3's 409 for a conflicting request does not prove that.
#[tokio::test]
#[ignore = "needs an object store: ./test sql"]
async fn conflicts_do_not_fence_the_writer() {
    let Some(server) = start_server(Server::s3) else { return };
    let (mut seen, mut limit, port) = (HashSet::new(), WriteLimit::default(), server.port());
    let proxy = HttpMock::new(move |request| {
        if request.is_create() && seen.insert(request.target.clone()) {
            return Reply::error(409, "ConditionalRequestConflict");
        }
        if limit.admits(request) { Reply::Forward(port) } else { Reply::error(429, "SlowDown") }
    });
    let writer = open(&format!("slatedb+{}", server.url_at(proxy.port())));
    writer.blobs().put("shard-1/a", vec![Bytes::from("kept")]).await.unwrap();
    let reader = open(&format!("slatedb+{}", server.url()));
    assert_eq!(reader.blobs().get("shard-1/a").await, Ok(Some(Bytes::from("kept"))));
}
