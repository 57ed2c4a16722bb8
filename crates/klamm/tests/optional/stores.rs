//! The stores that a binary has only if it was built with them.

use klamm_testing::{TempDir, not_run};

use crate::common::stores::{Broker, FILL, Servers, live_over, numbers, storage_check, take_over};

#[test]
fn combinations_of_optional_stores() {
    live_over([
        ["redis", "s3", "slatedb"],
        ["s3", "s3", "slatedb"],
        ["tikv", "tikv", "tikv"],
        ["tikv", "s3", "tikv"],
        ["tikv", "s3", "slatedb"],
    ]);
}

/// It opens the databases of a broker that runs. The broker takes them back.
#[test]
fn a_check_leaves_slatedb_to_its_broker() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    let stores = match servers.urls(["s3", "s3", "slatedb"], 0, &folder) {
        Ok(stores) => stores,
        Err((_, why)) => return not_run(&why),
    };
    let broker = Broker::start(&stores).unwrap();
    for _ in 0..3 {
        broker.run(FILL);
        storage_check(&stores);
    }
    broker.run("seq 1 10 | klamm produce numbers -q");
    drop(broker.process); // killed
    let again = Broker::start(&stores).unwrap();
    assert_eq!(again.run("klamm consume numbers -e 2> /dev/null"), numbers(1, 10));
    assert_eq!(again.run("klamm consume filler -e 2> /dev/null | wc -l").trim(), "12000");
}

/// The databases of a shard are taken over with it.
#[test]
fn brokers_take_over_slatedb() {
    let (mut servers, folder) = (Servers::default(), TempDir::new());
    match servers.urls(["s3", "s3", "slatedb"], 400, &folder) {
        Ok(stores) => take_over(&stores),
        Err((_, why)) => not_run(&why),
    }
}
