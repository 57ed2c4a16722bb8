//! Measures the speed of 4 KiB puts, and the number of requests that they take. Run it manually, with credentials in the environment:
//! `KLAMM_STORE=s3://bucket/prefix cargo test --release -p klamm-store-object speed -- --ignored --nocapture`

use klamm_store::Request;

use super::measure::{VALUE, measure};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn speed() {
    let url = std::env::var("KLAMM_STORE").expect("KLAMM_STORE is the URL of a store");
    let store = klamm_store_object::open(&url, &std::env::vars().collect()).unwrap();
    store.check().await.unwrap();
    let (blobs, usage) = (store.blobs(), store.usage().expect("it is no folder"));
    for in_flight in [1, 16, 64, 256] {
        let before = usage.count(Request::Put).requests;
        measure("puts", in_flight, |number| {
            let (blobs, name) = (&blobs, format!("speed/{number}"));
            async move { blobs.put(&name, vec![VALUE.into()]).await.unwrap() }
        })
        .await;
        println!("  {} requests", usage.count(Request::Put).requests - before);
    }
    let left = blobs.list("speed").await.unwrap().into_iter().map(|value| value.name);
    blobs.delete(&left.collect::<Vec<_>>()).await.unwrap();
}
