//! Tests that a visible write is not assumed to be durable: a confirmation is itself a write, and writes wait for the number of replicas in
//! the URL.

use klamm_model::{Epoch, Slot};
use klamm_store::{Key, Name, PutError, Written, suite};
use klamm_testing::servers::PASSWORD;

use crate::{refusals::run, server, shared::open_ready};

const NAME: Name = Name::Entry(Key { epoch: Epoch(1), slot: Slot(2) });

#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn a_confirmation_reaches_the_append_only_file_even_without_memory() {
    let Some(server) = server(&[]) else { return };
    let driver = open_ready(&server.url()).await.driver(suite::SHARD);
    driver.put(NAME, vec!["entry".into()], Written::ignore()).await.unwrap();
    let size = || {
        let info = run(&server, &["INFO", "persistence"]);
        info.lines().find(|line| line.starts_with("aof_current_size")).unwrap().to_owned()
    };
    run(&server, &["CONFIG", "SET", "maxmemory", "1"]);
    let before = size();
    assert!(driver.confirm(NAME, b"entry").await.unwrap());
    assert_ne!(size(), before);
    assert_eq!(run(&server, &["HKEYS", "klamm:{7}:entries"]).trim(), "1/2");
}

#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn writes_wait_for_replicas() {
    let Some(mut master) = server(&["--repl-diskless-sync-delay=0"]) else { return };
    let store = open_ready(&format!("{}?replicas=1", master.url())).await;
    let (driver, blobs) = (store.driver(suite::SHARD), store.blobs());
    let put = driver.put(NAME, vec!["entry".into()], Written::ignore()).await;
    assert!(matches!(&put, Err(PutError::Unknown(reason)) if reason.contains("0 of 1 replicas")), "{put:?}");
    assert!(driver.get(NAME).await.unwrap().is_some(), "it is visible");
    let (confirmed, put) =
        tokio::join!(driver.confirm(NAME, b"entry"), blobs.put("a/b", vec!["blob".into()]));
    assert!(confirmed.is_err() && put.is_err(), "{confirmed:?} {put:?}");

    let Some(replica) = server(&[&format!("--masterauth={PASSWORD}")]) else { return };
    run(&replica, &["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
    assert_eq!(run(&master, &["WAIT", "1", "60000"]).trim(), "1");
    assert!(driver.confirm(NAME, b"entry").await.unwrap());
    blobs.put("a/c", vec![vec![7_u8; 3 << 19].into()]).await.unwrap();
    master.kill();
    run(&replica, &["REPLICAOF", "NO", "ONE"]);
    let store = open_ready(&replica.url()).await;
    assert!(store.driver(suite::SHARD).get(NAME).await.unwrap().is_some());
    assert_eq!(store.blobs().get("a/c").await.unwrap().unwrap().len(), 3 << 19);
}
