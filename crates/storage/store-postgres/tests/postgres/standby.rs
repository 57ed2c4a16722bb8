//! A primary with a synchronous standby: no call succeeds before the standby has its data.

use std::time::Duration;

use klamm_model::{Epoch, Slot};
use klamm_store::{Key, Name, PutError, Written, suite};
use klamm_testing::servers::Server;
use tokio::{task::JoinHandle, time::sleep};

use crate::{server, shared::open_ready};

const NAME: Name = Name::Entry(Key { epoch: Epoch(1), slot: Slot(2) });
const CANCEL: &str = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

/// Cancels every wait for the standby until `call` finishes, and returns its result. PostgreSQL reports such commits as successful.
async fn with_standby_waits_cancelled<T>(primary: &Server, call: JoinHandle<T>) -> T {
    while !call.is_finished() {
        primary.sql(CANCEL).unwrap();
        sleep(Duration::from_millis(50)).await;
    }
    call.await.unwrap()
}

/// Writes through `url` while the standby is down, and once more when it is back. Then the standby is promoted.
pub(crate) async fn writes_need_the_standby(mut primary: Server, url: &str) {
    let mut standby = primary.synchronous_standby().unwrap();
    primary.sql("ALTER ROLE klamm SET client_min_messages = error").unwrap();
    primary.sql("ALTER ROLE klamm SET synchronous_commit = local").unwrap();
    let store = open_ready(url).await;
    standby.kill();

    let driver = store.driver(suite::SHARD);
    let put = tokio::spawn(async move { driver.put(NAME, vec!["entry".into()], Written::ignore()).await });
    let put = with_standby_waits_cancelled(&primary, put).await;
    assert!(matches!(put, Err(PutError::Unknown(_))), "{put:?}");
    let driver = store.driver(suite::SHARD);
    assert!(driver.get(NAME).await.unwrap().is_some(), "it is visible");
    let confirm = tokio::spawn(async move { driver.confirm(NAME, b"entry").await });
    assert!(with_standby_waits_cancelled(&primary, confirm).await.is_err());
    // The retry of this put finds the rows that its first attempt wrote.
    let blobs = store.blobs();
    let put = tokio::spawn(async move { blobs.put("a/b", vec!["blob".into()]).await });
    assert!(with_standby_waits_cancelled(&primary, put).await.is_err());

    standby.start_again().unwrap();
    assert!(store.driver(suite::SHARD).confirm(NAME, b"entry").await.unwrap());
    store.blobs().put("a/b", vec!["blob".into()]).await.unwrap();
    primary.kill();
    standby.promote().unwrap();
    let store = open_ready(&standby.url()).await;
    assert!(store.driver(suite::SHARD).get(NAME).await.unwrap().is_some());
    assert_eq!(store.blobs().get("a/b").await.unwrap().unwrap(), "blob");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL: ./test main"]
async fn cancelled_standby_wait_is_not_a_success() {
    let Some(primary) = server(&[]) else { return };
    let url = primary.url();
    writes_need_the_standby(primary, &url).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn a_hanging_host_does_not_hide_the_new_primary() {
    let Some(primary) = server(&[]) else { return };
    let standby = primary.synchronous_standby().unwrap();
    open_ready(&format!("{}?target_session_attrs=primary", standby.url_with(&primary))).await;
    primary.freeze();
    standby.promote().unwrap();
    let store = open_ready(&primary.url_with(&standby)).await;
    suite::appends_during(&store.driver(suite::SHARD), async {}).await;
}
