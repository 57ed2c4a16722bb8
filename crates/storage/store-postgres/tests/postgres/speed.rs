//! Measures the speed of 4 KiB appends on a disk, compared with a bare client that does the same inserts. Run it manually:
//! `cargo test --release -p klamm-store-postgres speed -- --ignored --nocapture`

use klamm_model::{Epoch, Slot};
use klamm_store::{Key, Name, Written, suite};
use klamm_testing::{TempDir, servers::Server};
use tokio_postgres::{Client, NoTls, Statement};

use crate::{
    measure::{VALUE, measure},
    shared::open_ready,
};

const PUT: &str = "INSERT INTO klamm.journal VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn speed() {
    let server = Server::postgres_in(TempDir::new(), &[]).unwrap();
    let driver = open_ready(&server.url()).await.driver(suite::SHARD);
    let mut clients: Vec<(Client, Statement)> = Vec::new();
    for _ in 0..8 {
        let (client, connection) = tokio_postgres::connect(&server.url(), NoTls).await.unwrap();
        tokio::spawn(connection);
        let put = client.prepare(PUT).await.unwrap();
        clients.push((client, put));
    }
    for (round, in_flight) in [1, 64, 1, 64].into_iter().enumerate() {
        let round = round as u32;
        measure("klamm", in_flight, |slot| {
            let name = Name::Entry(Key { epoch: Epoch(round), slot: Slot(slot) });
            let put = driver.put(name, vec![VALUE.into()], Written::ignore());
            async { put.await.unwrap() }
        })
        .await;
        measure("a bare client", in_flight, |slot| {
            let (client, put) = &clients[slot as usize % clients.len()];
            async move {
                let key = (99_i64, i64::from(round), slot as i64);
                client.execute(put, &[&key.0, &key.1, &key.2, &VALUE]).await.unwrap();
            }
        })
        .await;
    }
}
