//! Scenarios for blob stores: a stored blob can be read in full and by range, and a deleted blob is absent.

use std::sync::Arc;

use bytes::Bytes;

use crate::{BlobInfo, Blobs, value_bytes};

/// Runs the scenarios of [`Blobs`]. Each call of `blobs` must return another client of the same store, which starts empty.
///
/// # Panics
/// If the store breaks the contract.
pub async fn blobs<F: Future<Output = Arc<dyn Blobs>>>(blobs: impl Fn() -> F) {
    let (one, other) = (blobs().await, blobs().await);
    put_get_and_delete(&*one, &*other).await;
    range_reads(&*one).await;
    listings(&*one, &*other).await;
    lists_and_deletes_many_blobs(&one).await;
}

fn name(info: &BlobInfo) -> &str {
    &info.name
}

async fn put_get_and_delete(one: &dyn Blobs, other: &dyn Blobs) {
    assert_eq!(one.get("a/none").await, Ok(None));
    assert_eq!(one.get_range("a/none", 0..5).await, Ok(None));
    assert_eq!(one.list("a").await, Ok(vec![]));
    one.delete(&["a/none".to_owned()]).await.expect("nothing to delete is fine");
    let value = vec![Bytes::from_static(b"one "), Bytes::new(), Bytes::from_static(b"value")];
    for _ in 0..2 {
        one.put("a/x", value.clone()).await.expect("a put may be repeated");
    }
    assert_eq!(other.get("a/x").await, Ok(Some(Bytes::from_static(b"one value"))));
    one.put("a/empty", Vec::new()).await.unwrap();
    assert_eq!(other.get("a/empty").await, Ok(Some(Bytes::new())));
    one.delete(&["a/x".to_owned(), "a/empty".to_owned(), "a/none".to_owned()]).await.unwrap();
    assert_eq!(other.list("a").await, Ok(vec![]));
    assert_eq!(other.get("a/x").await, Ok(None));
}

async fn range_reads(store: &dyn Blobs) {
    let bytes: Vec<u8> = (0..3_000_000_u32).map(|i| (i % 251) as u8).collect();
    store.put("big/value", bytes.chunks(70_000).map(Bytes::copy_from_slice).collect()).await.unwrap();
    let size = bytes.len() as u64;
    for range in [0..10, 0..size, 1_048_570..1_048_590, 999..2_900_001, size - 1..size, size - 5..size + 100]
    {
        let got = store.get_range("big/value", range.clone()).await.unwrap().expect("it is there");
        let end = range.end.min(size) as usize;
        assert!(got == bytes[range.start as usize..end], "{range:?}: {} bytes", got.len());
    }
    assert!(store.get("big/value").await.unwrap().is_some_and(|got| got == bytes));
    store.delete(&["big/value".to_owned()]).await.unwrap();
}

async fn listings(one: &dyn Blobs, other: &dyn Blobs) {
    let names = ["l/b/2", "l/b/10", "l/a", "l/bb", "la/x", "l/B.x_y-z/0"];
    for (i, name) in names.iter().enumerate() {
        one.put(name, vec![Bytes::from(vec![7; i])]).await.unwrap();
    }
    let all = other.list("l").await.unwrap();
    assert_eq!(all.iter().map(name).collect::<Vec<_>>(), ["l/B.x_y-z/0", "l/a", "l/b/10", "l/b/2", "l/bb"]);
    assert_eq!(all.iter().map(|info| info.bytes).collect::<Vec<_>>(), [5, 2, 1, 0, 3]);
    assert_eq!(other.list("l/b").await.unwrap().iter().map(name).collect::<Vec<_>>(), ["l/b/10", "l/b/2"]);
    one.delete(&names.map(str::to_owned)).await.unwrap();
    assert_eq!(other.list("l").await, Ok(vec![]));
    assert_eq!(other.list("la").await, Ok(vec![]));
}

/// Uses enough blobs that a listing has several pages, and a deletion has several batches.
async fn lists_and_deletes_many_blobs(store: &Arc<dyn Blobs>) {
    let names: Vec<String> = (0..1100).map(|i| format!("many/{i:05}")).collect();
    for chunk in names.chunks(50) {
        let puts = chunk.iter().map(|name| {
            let (store, name) = (Arc::clone(store), name.clone());
            tokio::spawn(async move {
                let value = vec![Bytes::from(name.clone())];
                assert_eq!(value_bytes(&value), 10);
                store.put(&name, value).await
            })
        });
        for put in puts.collect::<Vec<_>>() {
            put.await.expect("no panic").unwrap();
        }
    }
    let all = store.list("many").await.unwrap();
    assert!(all.iter().map(name).eq(names.iter().map(String::as_str)), "{} of {}", all.len(), names.len());
    store.delete(&names).await.unwrap();
    assert_eq!(store.list("many").await, Ok(vec![]));
}
