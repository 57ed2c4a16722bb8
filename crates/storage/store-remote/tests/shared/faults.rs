//! Tests a carrier against server and network faults: restarts, lost responses, a frozen server, and a rollback to an old backup.
#![allow(clippy::disallowed_methods, reason = "starting a server blocks, and needs a thread")]

use std::{sync::Arc, time::Duration};

use klamm_model::{Epoch, Slot};
use klamm_store::{Key, Name, PutError, Written, flatten, suite};
use klamm_testing::{Proxy, servers::Server};
use tokio::{sync::Mutex, task::spawn_blocking, time::sleep};

use super::{server, shared::open_ready};

const NAME: Name = Name::Entry(Key { epoch: Epoch(1), slot: Slot(2) });
/// The magic bytes of a journal entry, by which the proxy recognizes append requests.
const ENTRY_MAGIC: &str = "KLJE";

/// Runs a blocking operation on the server, in a separate thread.
async fn run_blocking(server: &Arc<Mutex<Server>>, operation: fn(&mut Server) -> Result<(), String>) {
    let mut server = Arc::clone(server).lock_owned().await;
    spawn_blocking(move || operation(&mut server)).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a storage server: ./test main sql"]
async fn appends_survive_server_restarts() {
    let Some(server) = server(&[]) else { return };
    let driver = open_ready(&server.url()).await.driver(suite::SHARD);
    let server = Arc::new(Mutex::new(server));
    let restarts = async {
        for _ in 0..3 {
            sleep(Duration::from_millis(200)).await;
            run_blocking(&server, |server| {
                server.kill();
                server.start_again()
            })
            .await;
        }
    };
    let acknowledged = suite::appends_during(&driver, restarts).await;
    println!("{acknowledged} entries were acknowledged");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a storage server: ./test main sql"]
async fn detects_a_restored_old_backup() {
    let Some(server) = server(&[]) else { return };
    let driver = open_ready(&server.url()).await.driver(suite::SHARD);
    let server = Arc::new(Mutex::new(server));
    suite::old_state_is_noticed(
        &driver,
        run_blocking(&server, Server::back_up),
        run_blocking(&server, Server::restore),
    )
    .await;
}

#[tokio::test]
#[ignore = "needs a storage server: ./test main sql"]
async fn lost_response_is_not_reported_as_success() {
    let Some(server) = server(&[]) else { return };
    let proxy = Proxy::new(server.port());
    let driver = open_ready(&server.url_at(proxy.port())).await.driver(suite::SHARD);
    let value = || vec![b"this one".as_slice().into()];
    proxy.lose_answers("this one", 1);
    let lost = driver.put(NAME, value(), Written::ignore()).await;
    // Some client libraries retry internally, and then find that the key exists.
    assert!(matches!(lost, Err(PutError::Unknown(_) | PutError::Exists)), "{lost:?}");
    assert_eq!(driver.get(NAME).await.unwrap().map(flatten), Some("this one".into()), "it took effect");
    let retried = driver.put(NAME, value(), Written::ignore()).await;
    assert!(matches!(retried, Err(PutError::Exists)), "{retried:?}");
    driver.delete(&[NAME]).await.unwrap();
    // The journal must determine the outcome of each append whose response is lost.
    proxy.lose_answers(ENTRY_MAGIC, 30);
    let all_are_lost = async {
        while proxy.left() > 0 {
            sleep(Duration::from_millis(5)).await;
        }
    };
    suite::appends_during(&driver, all_are_lost).await;
}

#[tokio::test]
#[ignore = "needs a storage server: ./test main sql"]
async fn calls_to_a_frozen_server_time_out() {
    let Some(server) = server(&[]) else { return };
    let store = open_ready(&server.url()).await;
    let (driver, blobs) = (store.driver(suite::SHARD), store.blobs());
    driver.put(NAME, vec!["any".into()], Written::ignore()).await.unwrap();
    server.freeze();
    // From here on, the paused clock advances whenever the runtime is idle, so deadlines expire immediately.
    tokio::time::pause();
    let put = driver.put(NAME, vec!["any".into()], Written::ignore()).await;
    assert!(
        matches!(&put, Err(PutError::Unknown(reason)) if reason.contains("no response in time")),
        "{put:?}"
    );
    assert!(driver.get(NAME).await.is_err());
    assert!(driver.delete(&[NAME]).await.is_err());
    assert!(blobs.get("a/b").await.is_err());
    assert!(store.check().await.is_err());
}
