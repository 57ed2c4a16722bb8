//! The I/O around [`Standing`]: it probes the other brokers, checks the stores, and applies the decisions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use klamm_broker::ClusterCondition;
use klamm_cluster::{Cluster, ShardRole};
use klamm_model::{BrokerId, ShardId, StorageClass};
use klamm_peer::{Member, Peers, Raw, phase};
use tokio::time::sleep;

use crate::{
    calls::{Echo, Probe},
    common::MemberContext,
    standing::{
        Roles, Standing,
        report::{Report, Reports, Symptom, process_id},
    },
};

/// A peer that has been silent for this long has missed a probe, so the others start to relay its reports.
const REPORTED_SILENCE_MIN: Duration = Duration::from_millis(600);
/// The shortest time between two checks of the stores.
const STORE_CHECK_INTERVAL: Duration = Duration::from_millis(700);
const BANDWIDTH_TEST_INTERVAL: Duration = Duration::from_secs(10);
/// A test of the bandwidth sends and receives these bytes within this time, plus round trips for TCP's slow start.
const BANDWIDTH_TEST: (usize, Duration) = (2 << 20, Duration::from_secs(2));
const SLOW_START_ROUND_TRIPS: u32 = 20;

struct Link {
    responded_at: Duration,
    is_probing: bool,
}

#[derive(Default)]
struct StoreChecks {
    started_at: Duration,
    /// The start of the first check that has not passed.
    pending_since: Option<Duration>,
    passed_at: Option<Duration>,
    failed_store: String,
}

struct Monitor<'a> {
    common: &'a MemberContext,
    links: BTreeMap<BrokerId, Link>,
    stores: StoreChecks,
    /// The start of the last test of the bandwidth, if it failed.
    slow_since: Option<Duration>,
}

/// Maintains this broker's standing for as long as the member runs.
pub(crate) async fn run(common: &MemberContext, me: Member) {
    let mut monitor =
        Monitor { common, links: BTreeMap::new(), stores: StoreChecks::default(), slow_since: None };
    let (mut probes, mut checks) = (FuturesUnordered::new(), FuturesUnordered::new());
    let (mut transfers, mut next_transfer) = (FuturesUnordered::new(), Duration::ZERO);
    loop {
        let now = common.env.clock.monotonic();
        let wants_check = monitor.step(now);
        for (id, link) in monitor.links.iter_mut().filter(|(_, link)| !link.is_probing) {
            link.is_probing = true;
            probes.push(probe(common, *id));
        }
        if wants_check && checks.is_empty() && now >= monitor.stores.started_at + STORE_CHECK_INTERVAL {
            monitor.stores.started_at = now;
            monitor.stores.pending_since.get_or_insert(now);
            checks.push(common.stores.find_unreachable());
        }
        if !matches!(
            common.standing.lock().withdrawal(),
            Some(Symptom::Replication | Symptom::Commit | Symptom::Metadata | Symptom::Bandwidth)
        ) {
            monitor.slow_since = None;
        } else if transfers.is_empty() && now >= next_transfer {
            next_transfer = now + BANDWIDTH_TEST_INTERVAL;
            transfers.push(lacks_bandwidth(common, me.clone()).map(move |is_slow| is_slow.then_some(now)));
        }
        let mut tick = std::pin::pin!(sleep(phase::until_next_tick(&*common.env.clock)));
        loop {
            tokio::select! { biased;
                Some((id, has_responded)) = probes.next() => monitor.on_probed(id, has_responded),
                Some(failed) = checks.next() => monitor.stores.on_checked(failed),
                Some(failed_at) = transfers.next() => monitor.slow_since = failed_at,
                () = &mut tick => break,
            }
        }
    }
}

/// Exchanges reports with a peer, and returns whether it responded.
async fn probe(common: &MemberContext, id: BrokerId) -> (BrokerId, bool) {
    let (sent_at, limit) = (common.env.clock.monotonic(), common.settings.fencing_timeout / 2);
    let own = common.standing.lock().gossip.reports_for(id, sent_at);
    let Ok(reports) = common.call(Probe, id, &own, limit).await else { return (id, false) };
    common.standing.lock().gossip.receive(reports, common.env.clock.monotonic());
    (id, true)
}

/// Returns whether the controller responds to a small call, but not in time to a large one. The test has a connection of its own.
async fn lacks_bandwidth(common: &MemberContext, me: Member) -> bool {
    let controller = common.local_shards.image.load().controller().filter(|id| *id != common.id);
    let Some(Ok(address)) = controller.map(|id| common.address_of(id)) else { return false };
    let ((bytes, limit), started) = (BANDWIDTH_TEST, common.env.clock.monotonic());
    if common.call(Echo, address.id, &Raw(Default::default()), limit).await.is_err() {
        return false;
    }
    let limit = limit + common.env.clock.monotonic().saturating_sub(started) * SLOW_START_ROUND_TRIPS;
    Peers::new(common.env.clone(), me)
        .request(Echo, &address, &Raw(vec![0; bytes].into()), limit)
        .await
        .is_err()
}

/// Serves another broker's probe.
pub(crate) fn handle_probe(common: &MemberContext, from: BrokerId, reports: Reports) -> Reports {
    let (now, mut standing) = (common.env.clock.monotonic(), common.standing.lock());
    standing.gossip.receive(reports, now);
    apply_to_raft(common, &standing, now);
    standing.gossip.reports_for(from, now)
}

fn apply_to_raft(common: &MemberContext, standing: &Standing, now: Duration) {
    if let Some(disks) = common.stores.disks() {
        disks.set_serving_brokers(standing.serving(now));
    }
}

/// Stops this broker's shards whenever it withdraws, so that their clients look for the new leaders. The controller may not reach it.
pub(crate) async fn release_on_withdrawal(common: &MemberContext) {
    let mut is_withdrawn = common.is_withdrawn.subscribe();
    while is_withdrawn.wait_for(|is_withdrawn| *is_withdrawn).await.is_ok() {
        let image = common.local_shards.image.load();
        let movable = image.shards().filter(|(id, shard)| {
            !id.is_single() && shard.role != ShardRole::Partitions(StorageClass::Memory)
        });
        common.host.release(&Vec::from_iter(movable.map(|(id, _)| id))).await;
        drop(image);
        let _ = is_withdrawn.wait_for(|is_withdrawn| !is_withdrawn).await;
    }
}

fn millis_between(start: Duration, end: Duration) -> u64 {
    end.saturating_sub(start).as_millis() as u64
}

impl StoreChecks {
    fn on_checked(&mut self, failed_store: Option<String>) {
        if failed_store.is_none() {
            (self.pending_since, self.passed_at) = (None, Some(self.started_at));
        }
        self.failed_store = failed_store.unwrap_or_default();
    }
}

impl Monitor<'_> {
    fn on_probed(&mut self, id: BrokerId, has_responded: bool) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.is_probing = false;
        if has_responded {
            link.responded_at = self.common.env.clock.monotonic();
        }
    }

    /// Makes this broker's next report, and applies its standing. Returns whether the stores should be checked.
    fn step(&mut self, now: Duration) -> bool {
        let (common, image) = (self.common, self.common.local_shards.image.load());
        let observed = self.observe(now);
        common.broker.metadata.departed.update(&image, now);
        let running = common.crashes.borrow().survivors(&image);
        let silent = BTreeSet::from_iter(observed.silences_ms.keys().copied());
        let voters = image.replicas(ShardId::CLUSTER).iter().map(|replica| replica.broker).collect();
        let mut standing = common.standing.lock();
        standing.step(observed, &Roles { voters }, now);
        let cause = standing.withdrawal();
        if cause.is_some() != common.is_withdrawn() {
            match cause {
                Some(cause) => {
                    // The lease ends before the report leaves, because the lock is still held.
                    common.local_shards.set_unfenced_until(Duration::ZERO);
                    tracing::warn!(cause = cause.predicate(), "this broker withdraws; others get its shards");
                }
                None => tracing::info!("this broker takes shards again"),
            }
            common.is_withdrawn.send_replace(cause.is_some());
        }
        apply_to_raft(common, &standing, now);
        common.local_shards.set_condition(ClusterCondition {
            faults: standing.faults(now),
            unreliable: &standing.withdrawn(now) | &silent,
            is_outdated: standing.is_outdated(&running, now),
        });
        self.update_links(&image, &standing, now);
        standing.wants_store_check(now) || common.is_bucket_suspect.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// Chooses the peers to probe. A fenced broker is one only while it reports, because its address may have been reused.
    fn update_links(&mut self, image: &Cluster, standing: &Standing, now: Duration) {
        let present = standing.gossip.present(now).map(|last| last.report.broker);
        let peers = image.live_brokers_from(0).chain(present);
        let peers =
            BTreeSet::from_iter(peers.filter(|id| *id != self.common.id && image.broker(*id).is_some()));
        self.links.retain(|id, link| peers.contains(id) || link.is_probing);
        for id in peers {
            self.links.entry(id).or_insert(Link { responded_at: now, is_probing: false });
        }
    }

    fn observe(&self, now: Duration) -> Report {
        let (common, mut failures) = (self.common, self.common.host.failures());
        // A broker that is cut off may not know that its shards have moved.
        failures.retain(|_, _| !common.local_shards.is_cut_off());
        let ([replicated, other], reads) = (common.commits_wait_since(), common.local_shards.read_waits());
        let onsets = [
            (Symptom::Disk, common.stores.disks().and_then(|disks| disks.stalled_since())),
            (Symptom::Store, self.stores.pending_since),
            (Symptom::Replication, replicated.into_iter().chain(reads.replicas_hang_since(now)).min()),
            (Symptom::Commit, other),
            // Slow reads are common, and the checks that they start cost money.
            (
                Symptom::Read,
                reads.fail_since(now).filter(|since| now >= *since + common.settings.fencing_timeout),
            ),
            (Symptom::Metadata, *common.reads_metadata_since.lock()),
            (Symptom::Bandwidth, self.slow_since),
            (Symptom::Load, failures.values().flatten().min().copied()),
        ];
        let lasting = onsets.into_iter().filter_map(|(symptom, onset)| {
            let onset = onset.filter(|onset| now >= *onset + common.settings.fencing_timeout / 3)?;
            Some((symptom.into(), millis_between(onset, now)))
        });
        let silent = self.links.iter().filter(|(_, link)| now >= link.responded_at + REPORTED_SILENCE_MIN);
        Report {
            process: process_id(common.registration.incarnation),
            is_controller: common.local_shards.cluster().is_ok(),
            silences_ms: silent.map(|(id, link)| (*id, millis_between(link.responded_at, now))).collect(),
            symptoms_ms: lasting.collect(),
            stores_passed_ms: self.stores.passed_at.map(|at| millis_between(at, now)),
            failed_store: self.stores.failed_store.clone(),
            is_disk_full: common.stores.disks().is_some_and(|disks| disks.is_full()),
            has_failed_directory: common.stores.disks().is_some_and(|disks| disks.has_failed_directory()),
            failed_shards: failures.keys().map(|id| id.0).collect(),
            ..Report::default()
        }
    }
}
