//! Named values in SlateDB over each kind of object store, and what several processes do to each other.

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

/// A server, or None if there can't be one: then the test is told as not run.
fn started(start: fn() -> Result<Server, String>) -> Option<Server> {
    start().inspect_err(|why| not_run(why)).ok()
}

async fn passes(url: &str) {
    let store = open(url);
    store.check().await.unwrap();
    suite::blobs(|| async { store.blobs() }).await;
    store.close().await;
}

#[tokio::test]
async fn over_a_folder() {
    let folder = TempDir::new();
    passes(&format!("slatedb+file://{}", folder.file("").display())).await;
}

#[tokio::test]
async fn over_s3() {
    let Some(server) = started(Server::s3) else { return };
    passes(&format!("slatedb+{}", server.url())).await;
}

#[tokio::test]
async fn over_azure() {
    let Some(server) = started(Server::azure) else { return };
    passes(&format!("slatedb+{}", server.url())).await;
}

#[tokio::test]
async fn over_google() {
    let Some(server) = started(Server::gcs) else { return };
    passes(&format!("slatedb+{}", server.url())).await;
}

/// Two processes take the database of a shard from each other. What was acknowledged is there for both, also when the other one
/// was killed, and nobody's listing is old.
#[tokio::test]
async fn writers_replace_each_other() {
    let Some(server) = started(Server::s3) else { return };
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
    // Neither was closed.
    assert_eq!(open(&url).blobs().list("shard-1").await.unwrap().len(), 6);
}

#[tokio::test]
async fn silence_ends_each_call() {
    let Some(mut server) = started(Server::s3) else { return };
    let blobs = open(&format!("slatedb+{}", server.url())).blobs();
    let put = async |name: &str| blobs.put(name, vec![Bytes::from_static(b"value")]).await;
    put("shard-1/before").await.unwrap();
    server.freeze();
    // From here on time passes when nothing else can happen.
    tokio::time::pause();
    let late = put("shard-1/during").await.unwrap_err();
    assert!(late.0.contains("slatedb+s3://klamm (shard-1): no response in time"), "{late}");
    assert!(blobs.list("shard-1").await.is_err());
    tokio::time::resume();
    server.kill();
    server.start_again().unwrap();
    put("shard-1/after").await.unwrap();
    let names = blobs.list("shard-1").await.unwrap();
    assert!(names.len() >= 2, "{names:?}");
}

/// However much was written, few files are read after a crash.
#[tokio::test]
async fn a_crash_leaves_little_to_read() {
    let Some(server) = started(Server::s3) else { return };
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

/// How many requests a database costs: `cargo test -p klamm-store-slatedb cost -- --ignored --nocapture`.
#[tokio::test]
#[ignore = "it takes minutes"]
async fn cost() {
    let Some(server) = started(Server::s3) else { return };
    let store = open(&format!("slatedb+{}", server.url()));
    let tell = |what: &str| {
        let usage = store.usage().unwrap();
        let counts = Request::ALL.map(|kind| format!("{} {}", usage.count(kind).requests, kind.name()));
        println!("{what}: {}", counts.join(", "));
    };
    store.check().await.unwrap();
    tell("checked");
    let put = async |name: &str| {
        store.blobs().put(name, vec![Bytes::from_static(b"value")]).await.unwrap();
        tell(name);
    };
    put("shard-1/opens").await;
    for name in ["shard-1/1", "shard-1/2", "shard-1/3"] {
        put(name).await;
    }
    for minute in 1..=14 {
        tokio::time::sleep(std::time::Duration::from_secs(60)).await;
        tell(&format!("{minute} minutes later"));
    }
    store.blobs().get("shard-1/1").await.unwrap();
    tell("opened again");
    store.close().await;
    tell("closed");
}

/// SlateDB takes a name that exists for another writer's. A 409 of S3 is no such proof.
#[tokio::test]
async fn conflicts_do_not_fence_the_writer() {
    let Some(server) = started(Server::s3) else { return };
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
