//! What the server and the network do to the carrier: restarts, lost answers, silence, an old state.
#![allow(clippy::disallowed_methods, reason = "starting a server blocks, and needs a thread")]

use std::{sync::Arc, time::Duration};

use klamm_model::{Epoch, Slot};
use klamm_store::{Key, Name, PutError, Written, flatten, suite};
use klamm_testing::{Proxy, servers::Server};
use tokio::{sync::Mutex, task::spawn_blocking, time::sleep};

use super::{server, shared::open_ready};

const NAME: Name = Name::Entry(Key { epoch: Epoch(1), slot: Slot(2) });
/// What is in the request of each append.
const APPEND: &str = "KLJE";

/// Does something to a server that takes time.
async fn does(server: &Arc<Mutex<Server>>, what: fn(&mut Server) -> Result<(), String>) {
    let mut server = Arc::clone(server).lock_owned().await;
    spawn_blocking(move || what(&mut server)).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_outlive_restarts() {
    let Some(server) = server(&[]) else { return };
    let driver = Arc::new(open_ready(&server.url()).await.driver(suite::SHARD));
    let server = Arc::new(Mutex::new(server));
    let restarts = async {
        for _ in 0..3 {
            sleep(Duration::from_millis(200)).await;
            does(&server, |server| {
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
async fn an_old_state_is_noticed() {
    let Some(server) = server(&[]) else { return };
    let driver = Arc::new(open_ready(&server.url()).await.driver(suite::SHARD));
    let server = Arc::new(Mutex::new(server));
    suite::old_state_is_noticed(&driver, does(&server, Server::back_up), does(&server, Server::restore))
        .await;
}

#[tokio::test]
async fn a_lost_answer_is_no_answer() {
    let Some(server) = server(&[]) else { return };
    let proxy = Proxy::new(server.port());
    let driver = Arc::new(open_ready(&server.url_at(proxy.port())).await.driver(suite::SHARD));
    let value = || vec![b"this one".as_slice().into()];
    proxy.lose_answers("this one", 1);
    let lost = driver.put(NAME, value(), Written::ignore()).await;
    // Some clients ask again by themselves.
    assert!(matches!(lost, Err(PutError::Unknown(_) | PutError::Exists)), "{lost:?}");
    assert_eq!(driver.get(NAME).await.unwrap().map(flatten), Some("this one".into()), "it took effect");
    let again = driver.put(NAME, value(), Written::ignore()).await;
    assert!(matches!(again, Err(PutError::Exists)), "{again:?}");
    driver.delete(&[NAME]).await.unwrap();
    // The journal finds out what became of each append.
    proxy.lose_answers(APPEND, 30);
    let all_are_lost = async {
        while proxy.left() > 0 {
            sleep(Duration::from_millis(5)).await;
        }
    };
    suite::appends_during(&driver, all_are_lost).await;
}

#[tokio::test]
async fn silence_ends_each_call() {
    let Some(server) = server(&[]) else { return };
    let store = open_ready(&server.url()).await;
    let (driver, blobs) = (store.driver(suite::SHARD), store.blobs());
    driver.put(NAME, vec!["any".into()], Written::ignore()).await.unwrap();
    server.freeze();
    // From here on time passes when nothing else can happen.
    tokio::time::pause();
    let put = driver.put(NAME, vec!["any".into()], Written::ignore()).await;
    assert!(matches!(&put, Err(PutError::Unknown(why)) if why.contains("no response in time")), "{put:?}");
    assert!(driver.get(NAME).await.is_err());
    assert!(driver.delete(&[NAME]).await.is_err());
    assert!(blobs.get("a/b").await.is_err());
    assert!(store.check().await.is_err());
}
