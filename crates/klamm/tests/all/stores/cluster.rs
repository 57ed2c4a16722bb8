//! Tests of a cluster of brokers over one shared store: clients continue when a broker stops, whether it is killed or shuts down.

use std::{
    collections::BTreeMap,
    io::Write as _,
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use klamm::{
    Env,
    client::{Client, Options, TopicPartition},
};
use klamm_testing::{
    Broker, SETTLE_LIMIT, Signal, TempDir, command, eventually, not_run, servers::free_port,
};

use super::{KLAMM, LIMIT, Servers};
use crate::common::{
    serve,
    stores::{await_leaders, check_leaders, check_takeover, consume_numbers, start_over},
};

#[test]
#[ignore = "needs storage servers: ./test main"]
fn brokers_take_over_from_each_other() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    for (row, kind) in ["s3", "redis", "postgres"].into_iter().enumerate() {
        match servers.url(kind, 200 + row, &folder) {
            Ok(url) => check_takeover(&[(); 3].map(|()| url.clone())),
            Err(reason) => not_run(&format!("a cluster over {kind}: {reason}")),
        }
    }
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn any_broker_serves_the_whole_cluster_over_http() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    let url = match servers.url("redis", 600, &folder) {
        Ok(url) => url,
        Err(reason) => return not_run(&format!("a cluster over redis: {reason}")),
    };
    let stores = [(); 3].map(|()| url.clone());
    let brokers: Vec<_> = (0..3).map(|_| start_over(&stores).unwrap()).collect();
    let curl =
        |broker: &Broker, call: &str| broker.run(&format!("curl -sS {}", call.replace("/api", "$HTTP/api")));
    let created = curl(&brokers[2], r#"--json '{"name":"spread","partitions":6}' /api/v1/topics"#);
    assert_eq!(created.matches(r#""partition":"#).count(), 6, "{created}");
    // Retry, because partitions have no offsets and requests may fail while their shard moves to a new broker, or away from one that a busy
    // machine has stalled.
    let retry_until = |broker: &Broker, call: &str, is_expected: &dyn Fn(&str) -> bool| {
        eventually(|| {
            let response = curl(broker, call);
            if is_expected(&response) { Ok(response) } else { Err(response) }
        })
    };
    retry_until(&brokers[2], "/api/v1/topics/spread", &|topic| topic.matches(r#""end":0"#).count() == 6);
    for partition in 0..6 {
        let record = format!(r#"--json '{{"records":[{{"value":"{partition}","partition":{partition}}}]}}'"#);
        let write = format!("{record} /api/v1/topics/spread/records");
        retry_until(&brokers[partition % 3], &write, &|response| response.contains(r#""written":1"#));
        for broker in &brokers {
            let read = format!("/api/v1/topics/spread/partitions/{partition}/records");
            let page = retry_until(broker, &read, &|response| response.contains(r#""records":"#));
            assert!(page.contains(&format!(r#""value":"{partition}""#)), "{page}");
        }
    }
    let reset = r#"--json '{"topic":"spread","to":"earliest","execute":true}' /api/v1/groups/readers/reset"#;
    retry_until(&brokers[0], reset, &|response| response.matches(r#""new":0"#).count() == 6);
    for broker in &brokers {
        retry_until(broker, "/api/v1/groups/readers", &|response| {
            let group: serde_json::Value = serde_json::from_str(response).unwrap();
            // Accept any positive lag, because a write that timed out and was retried may have been stored twice.
            let is_behind =
                |one: &&serde_json::Value| one["lag"] == one["end"] && one["lag"].as_i64() > Some(0);
            group["offsets"].as_array().into_iter().flatten().filter(is_behind).count() == 6
        });
    }
}

/// Waits until the broker lists `count` live brokers, and returns their ids.
pub(super) fn await_broker_ids(broker: &Broker, count: usize) -> Vec<i64> {
    eventually(|| {
        let text = broker.run("klamm cluster brokers -o json || true");
        let listed: Vec<serde_json::Value> = serde_json::from_str(&text).unwrap_or_default();
        if listed.len() != count {
            return Err(format!("not {count} brokers: {text}"));
        }
        Ok(listed.iter().map(|one| one["broker"].as_i64().expect("an id")).collect())
    })
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn broker_keeps_its_id_after_a_kill_or_shutdown() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    let url = match servers.url("redis", 700, &folder) {
        Ok(url) => url,
        Err(reason) => return not_run(&format!("a cluster over redis: {reason}")),
    };
    let start = |port: u16| {
        serve()
            .args(["--listen", &format!("127.0.0.1:{port}"), "--store", &url])
            .set(["klamm.log=warn"])
            .start()
    };
    let ports = [(); 3].map(|()| free_port());
    let [first, second, mut third] = ports.map(start);
    drop(second);
    let second = start(ports[1]);
    assert_eq!(await_broker_ids(&first, 3), [1, 2, 3], "killed, and back before it was fenced");
    third.process.signal(Signal::TERM).unwrap();
    third.process.wait(LIMIT).expect("it ends");
    first.run("klamm topic create three --replicas 3 && ! klamm topic create four --replicas 4");
    let third = start(ports[2]);
    assert_eq!(await_broker_ids(&first, 3), [1, 2, 3], "stopped in good order");
    drop((first, second, third));
    let restarted = [2, 1, 0].map(|number| start(ports[number]));
    assert_eq!(await_broker_ids(&restarted[0], 3), [1, 2, 3], "all killed");
}

/// Brokers must exit within 10 s of SIGTERM, after which Docker would kill them.
#[test]
#[ignore = "needs storage servers: ./test main"]
fn brokers_that_stop_together_do_not_wait_for_each_other() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    let url = match servers.url("redis", 500, &folder) {
        Ok(url) => url,
        Err(reason) => return not_run(&format!("a cluster over redis: {reason}")),
    };
    let stores = [(); 3].map(|()| url.clone());
    let mut brokers: Vec<_> = (0..3).map(|_| start_over(&stores).unwrap()).collect();
    brokers.iter().for_each(|broker| broker.process.signal(Signal::TERM).unwrap());
    for broker in &mut brokers {
        assert!(broker.process.wait(Duration::from_secs(9)).expect("it ends in time").success());
    }
}

/// With two storage classes and shards of both on three brokers, a topic move also moves partitions between brokers.
#[test]
#[ignore = "needs storage servers: ./test main"]
fn topics_move_between_brokers() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    let urls = servers.url("s3", 300, &folder).and_then(|s3| Ok((s3, servers.url("redis", 300, &folder)?)));
    let (s3, redis) = match urls {
        Ok(urls) => urls,
        Err(reason) => return not_run(&format!("moves in a cluster: {reason}")),
    };
    let stores = [redis.clone(), format!("{s3},{redis}"), redis];
    let mut brokers: Vec<_> = (0..3).map(|_| start_over(&stores).unwrap()).collect();
    brokers[2].run("klamm topic create numbers -p 6");
    let mut written = 0;
    for class in ["redis", "object", "redis"] {
        brokers[1].run(&format!(
            "seq {} {} | klamm produce numbers -q --batch-bytes 100",
            written + 1,
            written + 500
        ));
        written += 500;
        brokers[1].run(&format!("klamm topic move numbers --class {class} --no-wait"));
        drop(brokers.remove(0).process); // kills the broker
        brokers.push(start_over(&stores).unwrap());
        let moved = brokers[0].run(&format!("klamm topic move numbers --class {class}"));
        assert_eq!(moved, format!("topic numbers is in {class} now\n"));
        assert_eq!(consume_numbers(&brokers[1]), (1..=written).collect::<Vec<_>>(), "{class}");
    }
}

/// Returns true if each of the brokers 1 to 3 leads a third of the partitions.
fn is_even(leaders: &[i64]) -> bool {
    (1..=3).all(|id| 3 * leaders.iter().filter(|leader| **leader == id).count() == leaders.len())
}

/// Returns the number of bytes that a broker has written to its object store, from its metrics.
fn put_bytes(broker: &Broker) -> u64 {
    let metrics = broker.run("curl -sS $HTTP/metrics");
    let is_put = |line: &&str| line.starts_with("klamm_store_bytes") && line.contains(r#"request="put""#);
    let line = metrics.lines().find(is_put).expect("puts are counted");
    line.rsplit(' ').next().and_then(|bytes| bytes.parse().ok()).expect("a number")
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn new_brokers_take_over_partitions_without_copying_data() {
    const PARTITION_BYTES: u64 = 2_000_000;
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    let url = match servers.url("s3", 800, &folder) {
        Ok(url) => url,
        Err(reason) => return not_run(&format!("scale-out over s3: {reason}")),
    };
    let stores = [(); 3].map(|()| url.clone());
    let first = start_over(&stores).unwrap();
    first.run("klamm topic create numbers -p 12");
    let records = format!("head -c {PARTITION_BYTES} /dev/zero | tr '\\0' x | fold -w 10000");
    for partition in 0..12 {
        first.run(&format!("{records} | klamm produce numbers -q -p {partition}"));
    }
    // Wait until the records are written twice, to the journal and then to a segment. A new owner would otherwise seal them, which would
    // look like a copy.
    eventually(|| match put_bytes(&first) {
        bytes if bytes > 22 * PARTITION_BYTES => Ok(()),
        bytes => Err(format!("only {bytes} bytes were put")),
    });

    let joined = [(); 2].map(|()| start_over(&stores).unwrap());
    await_leaders(&first, is_even);
    let read = joined[0].run("klamm consume numbers --from-beginning -e 2> /dev/null | wc -l");
    assert_eq!(read.trim(), "2400");
    // The new brokers lead eight partitions. They may have sealed the tails of those journals, as the first broker would have.
    let written: u64 = joined.iter().map(put_bytes).sum();
    assert!(written < 4 * PARTITION_BYTES, "the new brokers wrote {written} bytes");
    eventually(|| {
        let plan = first.run("klamm cluster balance --dry-run 2>&1 || true");
        if plan == "the partitions are spread evenly already\n" { Ok(()) } else { Err(plan) }
    });

    // Reassign all partitions of broker 1 to broker 2, as an administrator would. Their shard moves to broker 2.
    let leaders = await_leaders(&first, is_even);
    let of_first = (0..).zip(&leaders).filter(|(_, leader)| **leader == 1);
    let assignment: BTreeMap<_, _> =
        of_first.map(|(index, _)| (TopicPartition::new("numbers", index), vec![2])).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // Retry, because if a stall fences broker 2, it can't take the shard, or the shard's pin to it is dropped.
    eventually(|| {
        check_leaders(&first, |now| now.contains(&2))?;
        let reassigned = runtime.block_on(async {
            let client = Client::new(
                Env::os(),
                Options { bootstrap: vec![first.address.clone()], ..Options::default() },
            );
            client.reassign(&assignment).await
        });
        reassigned.map_err(|error| error.to_string())?;
        check_leaders(&first, |now| now.iter().zip(&leaders).all(|(now, before)| *before != 1 || *now == 2))
    });
    let copied = joined.iter().map(put_bytes).sum::<u64>() - written;
    assert!(copied < 4 * PARTITION_BYTES, "the reassignment wrote {copied} bytes");
}

#[test]
#[ignore = "needs storage servers: ./test main"]
fn balancer_separates_two_busy_shards_of_one_broker() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    let url = match servers.url("redis", 900, &folder) {
        Ok(url) => url,
        Err(reason) => return not_run(&format!("a cluster over redis: {reason}")),
    };
    let brokers = [(); 2].map(|()| {
        // The balancer's window must contain a heartbeat. Otherwise that window and all earlier ones are discarded.
        let balancer = ["klamm.balance.interval.ms=2000", "klamm.balance.min.bytes=1024"];
        serve().args(["--store", &url]).set(["klamm.log=warn"]).set(balancer).start()
    });
    let first = &brokers[0];
    eventually(|| {
        match first.run("klamm topic create numbers -p 3 --if-not-exists 2>&1 && echo ok || true") {
            output if output.ends_with("ok\n") => Ok(()),
            output => Err(output),
        }
    });
    // Either broker may be the one that owns two of the three shards.
    let leaders = await_leaders(first, |leaders| leaders.contains(&1) && leaders.contains(&2));
    let busier_broker = if leaders[0] == leaders[1] { leaders[0] } else { leaders[2] };
    let busy: Vec<usize> = (0..3).filter(|index| leaders[*index] == busier_broker).collect();
    assert_eq!(busy.len(), 2, "{leaders:?}");

    let produce = |index: &usize| {
        let mut produce = command(KLAMM);
        produce.args(["produce", "numbers", "-q", "-b", &first.address, "-p", &index.to_string()]);
        produce.stdin(Stdio::piped()).spawn().expect("it starts")
    };
    let mut producers: Vec<_> = busy.iter().map(produce).collect();
    let (are_separated, started, mut written) = (AtomicBool::new(false), Instant::now(), 0u32);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !are_separated.load(Ordering::Relaxed) && started.elapsed() < SETTLE_LIMIT {
                for producer in &mut producers {
                    written += 1;
                    let line = format!("{written:01000}\n");
                    producer
                        .stdin
                        .as_mut()
                        .expect("it is piped")
                        .write_all(line.as_bytes())
                        .expect("it reads");
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        await_leaders(first, |leaders| leaders[busy[0]] != leaders[busy[1]]);
        are_separated.store(true, Ordering::Relaxed);
    });
    for mut producer in producers {
        // `wait` closes the producer's standard input, which makes it exit.
        assert!(producer.wait().expect("it ends").success());
    }
    let mut read = consume_numbers(first);
    read.dedup();
    assert_eq!(read, (1..=written).collect::<Vec<_>>());
}
