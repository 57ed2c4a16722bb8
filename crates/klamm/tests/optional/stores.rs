//! Tests of the stores that are available only with an optional Cargo feature.

use klamm_testing::{TempDir, not_run};

use crate::common::stores::{
    FILL, Servers, check_store_combinations, check_takeover, numbers, start_over, storage_check,
};

#[test]
#[ignore = "needs storage servers: ./test sql"]
fn combinations_of_optional_stores() {
    check_store_combinations([
        ["redis", "s3", "slatedb"],
        ["s3", "s3", "slatedb"],
        ["tikv", "tikv", "tikv"],
        ["tikv", "s3", "tikv"],
        ["tikv", "s3", "slatedb"],
    ]);
}

/// `klamm storage check` opens the SlateDB databases of a running broker, and the broker then takes them back.
#[test]
#[ignore = "needs storage servers: ./test sql"]
fn broker_keeps_using_slatedb_after_a_storage_check() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    let stores = match servers.urls(["s3", "s3", "slatedb"], 0, &folder) {
        Ok(stores) => stores,
        Err((_, reason)) => return not_run(&reason),
    };
    let broker = start_over(&stores).unwrap();
    for _ in 0..3 {
        broker.run(FILL);
        storage_check(&stores);
    }
    broker.run("seq 1 10 | klamm produce numbers -q");
    drop(broker.process); // kills the broker
    let restarted = start_over(&stores).unwrap();
    assert_eq!(restarted.run("klamm consume numbers -e 2> /dev/null"), numbers(1, 10));
    assert_eq!(restarted.run("klamm consume filler -e 2> /dev/null | wc -l").trim(), "12000");
}

/// A broker that takes over a shard also takes over the shard's SlateDB databases.
#[test]
#[ignore = "needs storage servers: ./test sql"]
fn brokers_take_over_slatedb() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    match servers.urls(["s3", "s3", "slatedb"], 400, &folder) {
        Ok(stores) => check_takeover(&stores),
        Err((_, reason)) => not_run(&reason),
    }
}
