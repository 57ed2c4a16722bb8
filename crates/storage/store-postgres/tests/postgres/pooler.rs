//! Tests of the PostgreSQL backend behind a real PgBouncer.

use futures_util::future::join_all;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{Key, Name, Written, flatten, suite};
use klamm_testing::{
    not_run,
    servers::{PASSWORD, Server},
};

use crate::{refusals::assert_refused, server, shared::open_ready, standby::writes_need_the_standby};

/// Starts a server and a PgBouncer in front of it, and returns them in that order.
fn pooled(pool_mode: &str) -> Option<(Server, Server)> {
    let server = server(&[])?;
    let pooler = server.pgbouncer(pool_mode).inspect_err(|reason| not_run(reason)).ok()?;
    Some((server, pooler))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL: ./test main"]
async fn clusters_share_sessions_in_transaction_mode() {
    let Some((_server, pooler)) = pooled("transaction") else { return };
    let url = &pooler.url();
    let clusters = ["one", "two"].map(|schema| async move {
        let store = open_ready(&format!("{url}?schema={schema}")).await;
        suite::appends_during(&store.driver(suite::SHARD), async {}).await;
        let driver = &store.driver(ShardId(0));
        // More calls than connections, each larger than the pooler's buffer.
        let calls = (0..40).map(|slot| async move {
            let name = Name::Entry(Key { epoch: Epoch(1), slot: Slot(slot) });
            let value = format!("{schema} {slot} ").repeat(10_000);
            driver.put(name, vec![value.clone().into()], Written::ignore()).await.unwrap();
            assert!(flatten(driver.get(name).await.unwrap().unwrap()) == value);
            name
        });
        // The driver takes an entry that vanishes between two puts for a loss, so the deletes come last.
        let names = join_all(calls).await;
        driver.delete(&names).await.unwrap();
        store
    });
    let stores = join_all(clusters).await;
    suite::blobs(|| async { stores[0].blobs() }).await;
    let left =
        "SELECT current_setting('enable_seqscan'), current_schema(), count(*) FROM pg_prepared_statements";
    assert_eq!(pooler.sql(left).unwrap(), "on|public|0", "other programs get clean sessions");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL: ./test main"]
async fn pooled_writes_need_the_standby() {
    let Some((server, pooler)) = pooled("transaction") else { return };
    writes_need_the_standby(server, &pooler.url()).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn session_mode_works_and_statement_mode_is_refused() {
    let Some((server, pooler)) = pooled("statement") else { return };
    assert_refused(&pooler.url(), "pool_mode").await;
    assert_refused(&pooler.url().replace(PASSWORD, "Wrong-4711"), "user and password").await;
    let pooler = server.pgbouncer("session").unwrap();
    let store = open_ready(&pooler.url()).await;
    suite::appends_during(&store.driver(suite::SHARD), async {}).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL: ./test main"]
async fn a_server_that_stops_syncing_behind_the_pooler_gets_no_entries() {
    let Some((server, pooler)) = pooled("transaction") else { return };
    let store = open_ready(&pooler.url()).await;
    let driver = store.driver(ShardId(0));
    let put = |slot| {
        let name = Name::Entry(Key { epoch: Epoch(1), slot: Slot(slot) });
        driver.put(name, vec!["entry".into()], Written::ignore())
    };
    put(0).await.unwrap();
    server.sql("ALTER SYSTEM SET fsync = off").unwrap();
    server.sql("SELECT pg_reload_conf()").unwrap();
    // Each server process reloads the configuration on its own, so keep writing until one has.
    let mut slots = 1..10_000;
    let error = loop {
        if let Err(error) = put(slots.next().expect("entries are still taken")).await {
            break format!("{error:?}");
        }
    };
    assert!(error.contains("fsync is off"), "{error}");
}
