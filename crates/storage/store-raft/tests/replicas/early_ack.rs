//! Tests of when a put signals `Written` (`acks=1`) before its commit.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use klamm_model::{Epoch, ShardId, Slot};
use klamm_store::{
    AppendError, Driver, Entry, EntryHash, EntryKind, Head, Header, Journal, Key, Name, Nonce, StorageError,
    Tail, Written, entry::crc32c,
};
use tokio::{
    sync::{RwLock, oneshot},
    time::{sleep, timeout},
};

use super::{DEADLINE, TestCluster};

pub(super) const SHARD: ShardId = ShardId(1);
/// How long to wait for a signal. It is longer than a leader's lease.
const WAIT: Duration = Duration::from_secs(1);

/// A journal whose appends do not return while the write lock is held. It counts the bytes of the entries that are read.
pub(super) struct GatedJournal(
    pub(super) Arc<dyn Journal>,
    pub(super) Arc<RwLock<()>>,
    pub(super) Arc<AtomicU32>,
);

#[async_trait]
impl Journal for GatedJournal {
    async fn append(&self, entry: Entry, written: Written) -> Result<(), AppendError> {
        let appended = self.0.append(entry, written).await;
        drop(self.1.read().await);
        appended
    }

    async fn read(&self, from: Slot, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        let entries = self.0.read(from, bytes_max).await?;
        self.2.fetch_add(entries.iter().map(|entry| entry.header.payload_bytes).sum(), Ordering::Relaxed);
        Ok(entries)
    }

    async fn tail(&self) -> Result<Tail, StorageError> {
        self.0.tail().await
    }

    async fn head(&self) -> Result<Option<Head>, StorageError> {
        self.0.head().await
    }

    async fn trim(&self, head: Head) -> Result<(), StorageError> {
        self.0.trim(head).await
    }
}

/// Builds an entry of an owner that knows that all slots below `durable` are durable.
pub(super) fn records(epoch: u32, slot: u64, durable: u64) -> Entry {
    let payload = Bytes::from_static(b"records");
    let header = Header {
        kind: EntryKind::Records,
        shard: SHARD,
        key: Key { epoch: Epoch(epoch), slot: Slot(slot) },
        epoch: Epoch(epoch),
        writer: 1,
        nonce: Nonce([1; 16]),
        previous: EntryHash::default(),
        durable: Slot(durable),
        time_ms: 0,
        payload_bytes: payload.len() as u32,
        payload_crc: crc32c([&payload[..]]),
    };
    Entry { header, payload: vec![payload] }
}

/// Builds the takeover entry that replaces the owner of `epoch`.
fn takeover(epoch: u32, slot: u64) -> Entry {
    let header = Header {
        kind: EntryKind::Takeover,
        epoch: Epoch(epoch + 1),
        payload_bytes: 0,
        payload_crc: crc32c([]),
        ..records(epoch, slot, slot).header
    };
    Entry { header, payload: Vec::new() }
}

async fn put(driver: &dyn Driver, entry: &Entry, written: Written) -> bool {
    driver.put(Name::Entry(entry.header.key), entry.encode(), written).await.is_ok()
}

async fn fires(signal: oneshot::Receiver<()>) -> bool {
    matches!(timeout(WAIT, signal).await, Ok(Ok(())))
}

impl TestCluster {
    /// Puts entries through the first broker while the other brokers' disks are stalled. Returns which puts were signaled during the stall,
    /// and which succeeded in the end.
    async fn put_without_followers(&self, entries: &[Entry]) -> (Vec<bool>, Vec<bool>) {
        let driver = self.backend(0).driver(SHARD);
        let held = (self.gates[1].write().await, self.gates[2].write().await);
        let (mut puts, mut signals) = (Vec::new(), Vec::new());
        for entry in entries {
            let (written, signal) = Written::channel();
            let written = if entry.header.kind == EntryKind::Takeover { Written::ignore() } else { written };
            puts.push(put(&*driver, entry, written));
            signals.push(fires(signal));
        }
        let mut puts = pin!(join_all(puts));
        let signalled = tokio::select! { biased;
            _ = &mut puts => panic!("nothing is committed without a follower"),
            signalled = join_all(signals) => signalled,
        };
        drop(held);
        (signalled, puts.await)
    }

    /// Repeats a scenario, each time in a new epoch, until it returns true. It may return false while the first broker is not yet the
    /// leader, or if a stall costs that broker its lease.
    async fn repeat<F: Future<Output = bool>>(&self, scenario: impl Fn(u32) -> F) {
        let driver = self.backend(0).driver(SHARD);
        let repeated = async {
            for epoch in (1..u32::MAX).step_by(2) {
                if put(&*driver, &records(epoch, 0, 0), Written::ignore()).await && scenario(epoch).await {
                    return;
                }
            }
        };
        timeout(DEADLINE, repeated).await.expect("the leader signals its own write");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_signals_written_before_the_commit() {
    let cluster = &TestCluster::new().await;
    let scenario = |epoch| async move {
        let entries = [records(epoch, 1, 1), records(epoch, 2, 1), records(epoch, 4, 1)];
        let (signalled, _) = cluster.put_without_followers(&entries).await;
        assert!(!signalled[2], "the slot before it is missing");
        signalled[0] && signalled[1]
    };
    cluster.repeat(scenario).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_owner_gets_no_written_signal() {
    let cluster = &TestCluster::new().await;
    // The first entry of each round shows that the leader is signaling at all.
    let scenario = |epoch| async move {
        let entries = [records(epoch, 1, 1), takeover(epoch, 2), records(epoch, 2, 1), records(epoch, 3, 1)];
        let (before, succeeded) = cluster.put_without_followers(&entries).await;
        if !succeeded[1] {
            return false;
        }
        assert_eq!(before[2..], [false, false], "the takeover is in the log");
        let entries = [records(epoch + 1, 3, 3), records(epoch, 2, 2), records(epoch, 4, 2)];
        let (after, _) = cluster.put_without_followers(&entries).await;
        assert_eq!(after[1..], [false, false], "the takeover is applied");
        before[0] && after[0]
    };
    cluster.repeat(scenario).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_stops_signalling_written() {
    let mut cluster = TestCluster::new().await;
    let running = &cluster;
    let scenario = |epoch| async move { running.put_without_followers(&[records(epoch, 1, 1)]).await.0[0] };
    running.repeat(scenario).await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    sleep(WAIT).await;
    let (driver, entry) = (cluster.backend(0).driver(SHARD), records(0, 0, 0));
    let (written, signal) = Written::channel();
    let (_, is_signalled) = tokio::join!(timeout(WAIT, put(&*driver, &entry, written)), fires(signal));
    assert!(!is_signalled);
}
