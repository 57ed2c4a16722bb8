//! Tests that large values are split into parts, and that no orphaned parts remain.

use bytes::Bytes;
use klamm_env::{Clock as _, OsClock};
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{Key, Name, PutError, Small, Value, Written, flatten};
use klamm_testing::servers::Server;
use tikv_client::RawClient;

use super::{server, shared::open_ready};

const MIB: usize = 1 << 20;

fn name(slot: u64) -> Name {
    Name::Entry(Key { epoch: Epoch(1), slot: Slot(slot) })
}

fn value(byte: u8, bytes: usize) -> Value {
    vec![Bytes::from(vec![byte; bytes])]
}

async fn client(server: &Server) -> RawClient {
    RawClient::new(vec![format!("127.0.0.1:{}", server.port())]).await.unwrap()
}

/// Counts the keys under a folder.
async fn count_keys(client: &RawClient, folder: &str) -> usize {
    let range = format!("klamm/{folder}/")..format!("klamm/{folder}0");
    client.batch_scan_keys([range], 1000).await.unwrap().len()
}

#[tokio::test]
async fn deleting_entries_deletes_their_parts() {
    let Some(server) = server(&[]) else { return };
    let (driver, client) = (open_ready(&server.url()).await.driver(ShardId(1)), client(&server).await);
    driver.put(name(5), value(1, 9 * MIB + 1), Written::ignore()).await.unwrap();
    let rival = driver.put(name(5), value(2, 9 * MIB), Written::ignore()).await;
    assert!(matches!(rival, Err(PutError::Exists)), "{rival:?}");
    assert_eq!(count_keys(&client, "journal/00000001/part").await, 19);
    assert_eq!(driver.get_small(name(5), 9 * MIB).await.unwrap(), Small::Larger);
    assert!(driver.get(name(5)).await.unwrap().map(flatten) == Some(value(1, 9 * MIB + 1).remove(0)));
    // Add an orphaned part, as if its owner had stopped before writing the entry's key.
    client
        .put("klamm/journal/00000001/part/00000001-0000000000000003/7:00000000".to_owned(), "any")
        .await
        .unwrap();
    driver.put(name(6), value(3, 5 * MIB), Written::ignore()).await.unwrap();
    driver.delete(&[name(5)]).await.unwrap();
    assert_eq!(count_keys(&client, "journal/00000001/part").await, 5, "those of the last entry");
    assert_eq!(driver.get(name(5)).await.unwrap(), None);
    driver.delete(&[name(6)]).await.unwrap();
    assert_eq!(count_keys(&client, "journal").await, 0);
}

#[tokio::test]
async fn unfinished_blobs_are_deleted_after_a_day() {
    let Some(server) = server(&[]) else { return };
    let (store, client) = (open_ready(&server.url()).await, client(&server).await);
    store.blobs().put("a/whole", value(1, 3 * MIB)).await.unwrap();
    let now = OsClock::new().wall_ms() as u64;
    for (name, started) in [("a/old", now - 25 * 60 * 60 * 1000), ("a/new", now), ("a/whole", 5)] {
        let marker = [started, 3 * MIB as u64].map(u64::to_be_bytes).concat();
        client.put(format!("klamm/unfinished/{name}"), marker).await.unwrap();
        client.put(format!("klamm/part/{name}:00000001"), vec![1; MIB]).await.unwrap();
    }
    assert_eq!(store.blobs().list("a").await.unwrap().len(), 1);
    store.check().await.unwrap();
    assert_eq!((count_keys(&client, "unfinished").await, count_keys(&client, "part").await), (1, 4));
    assert!(store.blobs().get("a/whole").await.unwrap() == Some(value(1, 3 * MIB).remove(0)));
    store.blobs().delete(&["a/whole".to_owned()]).await.unwrap();
    assert_eq!((count_keys(&client, "value").await, count_keys(&client, "part").await), (0, 1));
}
