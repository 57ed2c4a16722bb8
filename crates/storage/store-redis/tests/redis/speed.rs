//! Measures the speed of 4 KiB appends on a disk, compared with a bare client that does the same writes. Run it manually:
//! `cargo test --release -p klamm-store-redis speed -- --ignored --nocapture`

use klamm_model::{Epoch, Slot};
use klamm_store::{Key, Name, Written, suite};
use klamm_testing::{TempDir, servers::Server};

use crate::{
    measure::{VALUE, measure},
    shared::open_ready,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn speed() {
    let server = Server::redis_in(TempDir::new(), &[]).unwrap();
    let driver = open_ready(&server.url()).await.driver(suite::SHARD);
    let client = redis::Client::open(server.url()).unwrap();
    let client = client.get_multiplexed_async_connection().await.unwrap();
    for (round, in_flight) in [1, 64, 1, 64].into_iter().enumerate() {
        let round = round as u32;
        measure("klamm", in_flight, |slot| {
            let name = Name::Entry(Key { epoch: Epoch(round), slot: Slot(slot) });
            let put = driver.put(name, vec![VALUE.into()], Written::ignore());
            async { put.await.unwrap() }
        })
        .await;
        measure("a bare client", in_flight, |slot| {
            let mut client = client.clone();
            async move {
                let mut put = redis::cmd("HSETNX");
                put.arg("bare").arg(format!("{round}/{slot}")).arg(VALUE);
                put.exec_async(&mut client).await.unwrap();
            }
        })
        .await;
    }
}
