//! A broker over an object store that is as far away as S3.

use std::{io, path::Path, time::Duration};

use klamm_bench::{
    follow::Load,
    outcome::{Outcome, Quantiles},
    raw::Plan,
};
use klamm_store::Request;

use super::{Args, Row, far::Far, heading};
use crate::broker::Broker;

const PREFIX: &str = "broker";
/// The steady load, in bytes a second, and who makes it.
const RATE: f64 = 50e6;
const WRITERS: usize = 100;
const BATCH_BYTES: usize = 256 << 10;
/// Connections that read what is cold, and requests for whole segments that are under way without a broker.
const READERS: usize = 4;
/// The largest entry of a journal, and how many may be in flight.
const ENTRY_BYTES: usize = 8 << 20;
const IN_FLIGHT: usize = 8;
const PARTITIONS: i32 = 8;
const COLD_BYTES: u64 = 1 << 30;
/// Each figure of a cold read is the median of so many, each with a new broker.
const COLD_ROUNDS: usize = 3;

fn ms(times: Option<Quantiles>) -> String {
    times.map_or_else(
        || "-".to_owned(),
        |us| format!("{:.0}, {:.0}", f64::from(us.p50) / 1e3, f64::from(us.p99) / 1e3),
    )
}

pub(super) fn run(klamm: &Path, args: &Args) -> io::Result<()> {
    let far = Far::start()?;
    heading("An object store (puts 60 ms, 200 ms at the 99th percentile; gets 30 ms)");
    if !args.only_cold {
        lone(&far, klamm, args.seconds)?;
        steady(&far, klamm, args.seconds)?;
        one_partition(&far, klamm, args.seconds)?;
    }
    cold(&far, klamm, &args.cold_caches)
}

/// One producer that sends the next record after the answer.
fn lone(far: &Far, klamm: &Path, seconds: f64) -> io::Result<()> {
    let broker = Broker::start(klamm, &far.url("lone"))?;
    broker.topic("lone", 1)?;
    let load = Load {
        address: broker.address.clone(),
        topic: "lone".to_owned(),
        writers: 1,
        readers: 1,
        batch_bytes: 1,
        record_bytes: 1024,
        interval: Duration::ZERO,
        seconds,
    };
    let outcome = load.run()?;
    let (alone, _) = far.put(1024, 1, seconds)?;
    let (what, klamm) = ("a lone producer: answer p50, p99 ms", ms(outcome.answer_us));
    Row { what, klamm, alone: ms(Some(alone)) }.print();
    let what = "a lone producer: end to end p50, p99 ms";
    Row { what, klamm: ms(outcome.end_to_end_us), alone: "-".to_owned() }.print();
    Ok(())
}

/// Many producers with a steady rate in all.
fn steady(far: &Far, klamm: &Path, seconds: f64) -> io::Result<()> {
    let broker = Broker::start(klamm, &far.url("steady"))?;
    let load = |topic: &str, seconds| Load {
        address: broker.address.clone(),
        topic: topic.to_owned(),
        writers: WRITERS,
        readers: PARTITIONS as usize,
        batch_bytes: BATCH_BYTES,
        record_bytes: 1024,
        interval: Duration::from_secs_f64((WRITERS * BATCH_BYTES) as f64 / RATE),
        seconds,
    };
    for topic in ["first", "steady"] {
        broker.topic(topic, WRITERS)?;
    }
    // The warm-up's segments that are sealed during the measurement make up for the measured ones that are sealed after it.
    load("first", seconds.min(5.0)).run()?;
    broker.watch_memory();
    let (cpu_s, asked) = (broker.cpu_s()?, far.asked());
    let outcome = load("steady", seconds).run()?;
    let (cpu_s, now) = (broker.cpu_s()? - cpu_s, far.asked());
    let (alone, _) = far.put(ENTRY_BYTES, 1, seconds.min(10.0))?;

    let Outcome { bytes, seconds, answer_us, end_to_end_us, .. } = outcome;
    let (bytes, none) = (bytes as f64, || "-".to_owned());
    let rate = format!("{:.0}", bytes / 1e6 / seconds);
    Row { what: "a steady load: MB/s", klamm: rate, alone: none() }.print();
    let what = "a steady load: answer p50, p99 ms (alone: a put of 8 MiB)";
    Row { what, klamm: ms(answer_us), alone: ms(Some(alone)) }.print();
    Row { what: "a steady load: end to end p50, p99 ms", klamm: ms(end_to_end_us), alone: none() }.print();
    let gib = bytes / f64::from(1 << 30);
    let of = |request: Request| (now[request as usize] - asked[request as usize]) as f64 / gib;
    let kinds =
        [Request::Put, Request::Get, Request::List, Request::Delete].map(|kind| format!("{:.0}", of(kind)));
    Row {
        what: "a steady load: puts, gets, lists, deletions for each GiB",
        klamm: kinds.join(", "),
        alone: none(),
    }
    .print();
    let cost = format!("{:.2}", cpu_s / (bytes / 1e9));
    Row { what: "a steady load: CPU s/GB", klamm: cost, alone: none() }.print();
    let peak = format!("{:.0}", broker.peak_mb());
    Row { what: "a steady load: peak memory, MB", klamm: peak, alone: none() }.print();
    Ok(())
}

fn plan(broker: &Broker, topic: &str, partitions: i32, connections: usize, seconds: f64) -> Plan {
    Plan {
        address: broker.address.clone(),
        pid: broker.pid(),
        topic: topic.to_owned(),
        partitions,
        connections,
        record_bytes: 1024,
        batch_bytes: 1 << 20,
        batches: 1,
        acks: -1,
        depth: 5,
        seconds,
        fetch_bytes: 1 << 20,
        rate: None,
    }
}

/// As much as one partition takes.
fn one_partition(far: &Far, klamm: &Path, seconds: f64) -> io::Result<()> {
    let broker = Broker::start(klamm, &far.url("one"))?;
    broker.topic("one", 1)?;
    let outcome = plan(&broker, "one", 1, 20, seconds).produce()?;
    let (_, alone) = far.put(ENTRY_BYTES, IN_FLIGHT, seconds.min(10.0))?;
    let klamm = format!("{:.0}", outcome.bytes as f64 / 1e6 / outcome.seconds);
    Row { what: "one partition, as fast as it goes: MB/s", klamm, alone: format!("{alone:.0}") }.print();
    let cost = format!("{:.2}", outcome.server_cpu_s / (outcome.bytes as f64 / 1e9));
    Row { what: "one partition: CPU s/GB", klamm: cost, alone: "-".to_owned() }.print();
    Ok(())
}

/// Measures the reads of a broker that has just started.
fn cold(far: &Far, klamm: &Path, caches: &[String]) -> io::Result<()> {
    let broker = Broker::start(klamm, &far.url(PREFIX))?;
    broker.topic("cold", PARTITIONS as usize)?;
    let end = plan(&broker, "cold", PARTITIONS, 1, 0.0).fill(COLD_BYTES)?;
    // The newest records become a segment when they are a minute old.
    std::thread::sleep(Duration::from_secs(65));
    drop(broker);
    let stores = [("90 MB/s", far.limited_url(PREFIX)), ("no limit", far.url(PREFIX))];
    for ((limit, url), cache) in
        stores.iter().flat_map(|store| caches.iter().map(move |cache| (store, cache)))
    {
        let what = &format!("cold read, {limit} for each connection, {cache} of cache");
        let mut rounds = Vec::new();
        for _ in 0..COLD_ROUNDS {
            let broker = Broker::start_with(klamm, url, &[&format!("klamm.cache.bytes={cache}")])?;
            let asked = far.asked();
            let outcome = plan(&broker, "cold", PARTITIONS, READERS, 600.0).fetch(end, true)?;
            let gets = (far.asked()[Request::Get as usize] - asked[Request::Get as usize]) as f64;
            drop(broker);
            let bytes = outcome.bytes as f64;
            rounds.push([
                bytes / 1e6 / outcome.seconds,
                gets / (bytes / f64::from(1 << 30)),
                outcome.server_cpu_s / (bytes / 1e9),
                far.read_segments(url, READERS)?,
            ]);
        }
        let [mb_s, gets, cpu_s, alone] = [0, 1, 2, 3].map(|figure| {
            rounds.sort_by(|one, other| one[figure].total_cmp(&other[figure]));
            rounds[COLD_ROUNDS / 2][figure]
        });
        let klamm = format!("{mb_s:.0} MB/s; {gets:.0} gets for each GiB; {cpu_s:.2} CPU s/GB");
        Row { what, klamm, alone: format!("{alone:.0} MB/s") }.print();
    }
    Ok(())
}
