//! Tests of what managed servers do: few connections, rotated passwords, and a storage service in place of `fsync`.
#![allow(clippy::disallowed_methods, reason = "it writes a password's file")]

use std::fs;

use futures_util::future::join_all;
use klamm_store::suite;
use klamm_testing::{TempDir, servers::PASSWORD};

use crate::{
    refusals::{assert_refused, check_url},
    server,
    shared::open_ready,
};

const GRANT_GUEST: &str = "GRANT CREATE ON DATABASE postgres TO guest";
const DISCONNECT_GUEST: &str =
    "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'guest'";

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn a_broker_makes_do_with_the_connections_that_it_gets() {
    let Some(server) = server(&[]) else { return };
    server.sql(&format!("CREATE ROLE guest LOGIN PASSWORD '{PASSWORD}'; {GRANT_GUEST}")).unwrap();
    for limit in [2, 6] {
        server.sql(&format!("ALTER ROLE guest CONNECTION LIMIT {limit}; {DISCONNECT_GUEST}")).unwrap();
        let store =
            open_ready(&format!("{}?schema=of_{limit}", server.url().replace("klamm:", "guest:"))).await;
        let (driver, blobs) = (store.driver(suite::SHARD), store.blobs());
        let put = async |number| blobs.put(&format!("a/{number}"), vec!["blob".into()]).await.unwrap();
        let puts = async {
            for round in 0..5 {
                join_all((0..8).map(|number| put(round * 8 + number))).await;
            }
        };
        assert!(suite::appends_during(&driver, puts).await > 0);
        assert_eq!(blobs.list("a").await.unwrap().len(), 40);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn a_new_connection_reads_the_password_again() {
    let Some(server) = server(&[]) else { return };
    let folder = TempDir::new();
    let file = folder.file("password");
    server.sql(&format!("CREATE ROLE guest LOGIN PASSWORD 'first'; {GRANT_GUEST}")).unwrap();
    fs::write(&file, "first\n").unwrap();
    let url = server.url().replace(&format!("klamm:{PASSWORD}"), "guest");
    let blobs = open_ready(&format!("{url}?password_file={}", file.display())).await.blobs();
    fs::write(&file, "second").unwrap();
    server.sql(&format!("ALTER ROLE guest PASSWORD 'second'; {DISCONNECT_GUEST}")).unwrap();
    blobs.put("a/b", vec!["blob".into()]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn a_server_without_fsync_is_accepted_only_if_commits_wait_for_neons_storage() {
    let Some(server) = server(&["neon.timeline_id=1"]) else { return };
    check_url(&server.url()).await.unwrap();
    for (standby, is_accepted) in [("other", false), ("walproposer", true)] {
        server.sql(&format!("ALTER SYSTEM SET synchronous_standby_names = {standby}")).unwrap();
        server.sql("ALTER SYSTEM SET fsync = off").unwrap();
        server.sql("SELECT pg_reload_conf()").unwrap();
        klamm_testing::wait_until("the settings apply", || {
            server.sql("SHOW synchronous_standby_names").is_ok_and(|names| names.contains(standby))
        });
        match is_accepted {
            true => check_url(&server.url()).await.unwrap(),
            false => assert_refused(&server.url(), "fsync is off").await,
        }
    }
}
