//! A broker over PostgreSQL and Redis, with small records, beside a client that inserts each record itself.

use std::{io, path::Path, sync::Arc, time::Instant};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_bench::{
    outcome::{Outcome, Quantiles},
    raw::Plan,
};
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{Backend, Key, Name, Written};
use klamm_testing::{TempDir, servers::Server};
use tokio::runtime::Runtime;

use super::{Row, heading};
use crate::broker::Broker;

const RECORD_BYTES: usize = 1024;
/// Nobody else has this shard.
const SHARD: ShardId = ShardId(99);

pub(super) fn postgres(klamm: &Path, seconds: f64) -> io::Result<()> {
    let server = Server::postgres_in(TempDir::new(), &[]).map_err(io::Error::other)?;
    let store = klamm_store_postgres::open(&server.url()).map_err(io::Error::other)?;
    measure("PostgreSQL", klamm, &server, &store, seconds)
}

pub(super) fn redis(klamm: &Path, seconds: f64) -> io::Result<()> {
    let server = Server::redis_in(TempDir::new(), &[]).map_err(io::Error::other)?;
    let store = klamm_store_redis::open(&server.url()).map_err(io::Error::other)?;
    measure("Redis", klamm, &server, &store, seconds)
}

fn measure(
    name: &str,
    klamm: &Path,
    server: &Server,
    store: &Arc<dyn Backend>,
    seconds: f64,
) -> io::Result<()> {
    let (broker, runtime) = (Broker::start(klamm, &server.url())?, Runtime::new()?);
    heading(&format!("{name}, records of 1 KiB, each sent and synced for itself"));
    for (clients, topic, what) in [
        (1, "one", "one client: records a second; answer p50, p99 ms"),
        (50, "fifty", "50 clients: records a second; answer p50, p99 ms"),
    ] {
        broker.topic(topic, 8)?;
        let plan = Plan {
            address: broker.address.clone(),
            pid: broker.pid(),
            topic: topic.to_owned(),
            partitions: 8,
            connections: clients,
            record_bytes: RECORD_BYTES,
            batch_bytes: 1,
            batches: 1,
            acks: -1,
            depth: 1,
            seconds: seconds.min(10.0),
            fetch_bytes: 0,
            rate: None,
        };
        let with = plan.produce()?;
        let alone = runtime.block_on(inserts(&**store, clients, seconds.min(10.0)))?;
        Row { what, klamm: shown(&with), alone: shown(&alone) }.print();
    }
    Ok(())
}

fn shown(outcome: &Outcome) -> String {
    let rate = outcome.records as f64 / outcome.seconds;
    let [p50, p99] = outcome.answer_us.map_or([0, 0], |us| [us.p50, us.p99]);
    format!("{rate:.0}; {:.1}, {:.1}", f64::from(p50) / 1e3, f64::from(p99) / 1e3)
}

/// As many clients, each with an insert for each record.
async fn inserts(store: &dyn Backend, clients: usize, seconds: f64) -> io::Result<Outcome> {
    let (driver, value) = (store.driver(SHARD), Bytes::from(vec![7; RECORD_BYTES]));
    let began = Instant::now();
    let insert = |number: u64| {
        let (driver, value) = (Arc::clone(&driver), value.clone());
        async move {
            let name = Name::Entry(Key { epoch: Epoch(clients as u32), slot: Slot(number) });
            let sent = Instant::now();
            driver.put(name, vec![value], Written::ignore()).await.map_err(io::Error::other)?;
            io::Result::Ok(sent.elapsed().as_micros() as u32)
        }
    };
    let goes_on = |_: &u64| std::future::ready(began.elapsed().as_secs_f64() < seconds);
    let all = stream::iter(0..).take_while(goes_on).map(insert).buffer_unordered(clients);
    let times: Vec<u32> = all.try_collect().await?;
    Ok(Outcome {
        records: times.len() as u64,
        seconds: began.elapsed().as_secs_f64(),
        answer_us: Quantiles::of(times),
        ..Default::default()
    })
}
