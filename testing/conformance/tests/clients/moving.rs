//! A topic moves between storage classes while a client writes to it: nothing is lost, repeated or out of order. Of `klamm` only.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread::{scope, sleep},
    time::Duration,
};

use klamm_conformance::{Broker, Client, Raw, Record, Tool, offsets_from, run_klamm, unique};
use klamm_protocol::{
    IncrementalAlterConfigsRequest,
    incremental_alter_configs::{AlterConfigsResource, AlterableConfig},
};
use serde_json::json;

const COUNT: usize = 50;
const ROUNDS: usize = 10;

with_each_client!(check);

fn check(tool: Tool) {
    let Broker::Klamm(server) = Broker::start() else {
        println!("not run: the broker has no storage classes");
        return;
    };
    let mut client = Client::start(tool, server.addr());
    let topic = unique("moving");
    Raw::connect(server.addr()).create(&topic, 1, &[]);
    let (done, moves, mut records) = (AtomicBool::new(false), AtomicUsize::new(0), Vec::new());
    scope(|scope| {
        scope.spawn(|| {
            let mut raw = Raw::connect(server.addr());
            for class in ["memory", "disk"].into_iter().cycle() {
                if done.load(Ordering::Relaxed) {
                    return;
                }
                set_class(&mut raw, &topic, class);
                moves.fetch_add(1, Ordering::Relaxed);
                sleep(Duration::from_millis(150));
            }
        });
        for round in 0..ROUNDS {
            let more = Record::rich(COUNT, &round.to_string());
            let more: Vec<_> = more.into_iter().map(|record| tool.sendable(record)).collect();
            let offsets = client.produce(&topic, &more, json!({"acks": "all", "idempotence": true}));
            let base = records.len() as i64;
            assert_eq!(offsets, (base..base + COUNT as i64).collect::<Vec<_>>(), "round {round}");
            records.extend(more);
        }
        done.store(true, Ordering::Relaxed);
    });
    println!("{tool:?}: {} moves", moves.into_inner());
    // The last move has to end first. Its end is a change of leader, and kafkajs's admin client does not request offsets again after one.
    run_klamm(&["topic", "move", &topic, "--class", "disk", "-b", server.addr()], &[]).expect_success("move");
    let read = client.consume(&topic, "earliest", records.len());
    for (got, want) in read.iter().zip(offsets_from(0, &records)) {
        assert!(*got == want, "\n got {got:?}\nwant {want:?}");
    }
    assert_eq!(read.len(), records.len());
}

fn set_class(raw: &mut Raw, topic: &str, class: &'static str) {
    let config = AlterableConfig {
        name: "klamm.storage.class".into(),
        config_operation: 0,
        value: Some(class.into()),
    };
    let resource = AlterConfigsResource {
        resource_type: 2,
        resource_name: topic.to_owned().into(),
        configs: vec![config],
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response = raw.call(1, &request);
    assert!(response.responses[0].error_code.is_ok(), "{response:?}");
}
