//! How a broker joins or founds its cluster, and how its peers validate its disk when it returns.
//!
//! Brokers gossip the addresses that they know, so one address is enough to start with. Safety does not depend on which peers a broker
//! finds, because each group's voters are recorded in its own log.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::join_all;
use klamm_env::Backoff;
use klamm_model::BrokerId;
use klamm_peer::phase;
use tokio::time::sleep;

use crate::{
    cluster::{
        Cluster, DiskIdentity, Introduction, JoinState, JoinStep, PeerStatus, newest_cluster, next_join_step,
    },
    discovery::{DISCOVERY_CALL_TIMEOUT, Discovered, SUPERSEDED_MESSAGE},
    error::MembershipError,
    lost_disks,
    node::Node,
    placement::Nodes,
    router::RemoteGroup,
    rpc::Introduce,
    rpc::Promise,
};

/// How long a restarted broker that has heard from a majority waits for the remaining brokers. One of them may have the only other copy of
/// entries that this disk has lost.
const REMAINING_PEERS_WAIT: Duration = Duration::from_secs(2);
/// The delay before a broker retries the discovery of its peers.
const DISCOVERY_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(100));
/// The delay after the cluster has refused this broker, or its identity could not be saved.
const REFUSAL_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(2));
/// How long a broker keeps its promise to join one cluster and no other. The founder uses at most half of that time.
const JOIN_PROMISE_DURATION: Duration = Duration::from_secs(10);
/// The longest time between two announcements of a member to its peers.
const ANNOUNCE_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How long a broker listens for the calls of a cluster that misses it, before it founds one alone.
const SOLE_FOUNDER_WAIT: Duration = Duration::from_secs(2);
pub(crate) const MISSED_MESSAGE: &str = "other brokers call this address as a member of their cluster, so this one begins none. If it has \
    lost its disk, start it with --seeds and run `klamm cluster replace-disk`; `klamm cluster init` begins another cluster";

impl Node {
    /// Joins or founds the cluster, and from then on periodically announces this broker to its peers.
    pub(crate) async fn join(self: Arc<Self>) {
        let (mut last_refusal, mut saved_slots) = (String::new(), self.peer_durable_slots.lock().clone());
        let (started_at, mut majority_since) = (self.env.clock.monotonic(), None);
        let lost = lost_disks::read(&self).await;
        self.lost_disks.lock().extend(lost);
        loop {
            let join_state = self.join_state.borrow().clone();
            let delay = match join_state {
                JoinState::Discovering => self.try_join_or_found(started_at, &mut last_refusal).await,
                JoinState::Rejoining(cluster) => self.rejoin(&cluster, &mut majority_since).await,
                JoinState::Member(cluster) => {
                    let current_slots = self.peer_durable_slots.lock().clone();
                    // Save the peers' durable slots, so that they survive a restart of all brokers.
                    if current_slots != saved_slots && self.save_identity(Some(&cluster)).await.is_ok() {
                        saved_slots = current_slots;
                    }
                    self.announce_durable_slot(&cluster).await
                }
                JoinState::Refused(_) => return,
            };
            sleep(delay).await;
        }
    }

    /// Handles a peer's introduction, and returns this broker's status.
    pub(crate) async fn handle_introduction(&self, other: Introduction) -> PeerStatus {
        if self.known_cluster().is_some_and(|cluster| cluster.supersedes_cluster_of(other.disk)) {
            return PeerStatus {
                introduction: self.introduction(),
                cluster: None,
                refusal: SUPERSEDED_MESSAGE.to_owned(),
            };
        }
        self.learn_addresses(&other);
        let refusal =
            if other.disk == 0 { String::new() } else { self.check_disk_not_stale_or_cloned(&other).await };
        if other.disk != 0 && refusal.is_empty() {
            self.connections.reported_addresses.lock().insert(other.disk, other.info.address.clone());
        }
        let cluster = self.known_cluster().map(|cluster| (*cluster).clone());
        PeerStatus { introduction: self.introduction(), cluster, refusal }
    }

    /// Checks that a peer's disk is neither a stale copy nor a clone of a running disk. Returns the reason for refusing it, or an empty
    /// string.
    async fn check_disk_not_stale_or_cloned(&self, other: &Introduction) -> String {
        {
            let mut last_durable = self.peer_durable_slots.lock();
            let last_durable = last_durable.entry(other.disk).or_default();
            if other.durable < *last_durable {
                return format!(
                    "this data folder is an old copy, or its disk lost what was durable: the cluster knows {} entries of its log, \
                     and it has {}. Start with an empty folder, and run `klamm cluster replace-disk {}`",
                    last_durable, other.durable, other.info.broker
                );
            }
            *last_durable = other.durable;
        }
        let cluster = self.known_cluster();
        let info = cluster.as_ref().and_then(|cluster| cluster.nodes.get(&other.disk));
        let Some(info) = info.filter(|info| info.address != other.info.address) else { return String::new() };
        // The address differs: either the broker has moved, or this is a copy of a disk that is still in use.
        let reported = self.connections.status_at(&info.address, DISCOVERY_CALL_TIMEOUT).await;
        match reported {
            Some(reported)
                if reported.introduction.disk == other.disk
                    && reported.introduction.info.address == info.address =>
            {
                format!(
                    "this data folder is a copy of that of broker {}, which runs at {}; start with an empty folder",
                    info.broker, info.address
                )
            }
            _ => String::new(),
        }
    }

    /// Makes one attempt to join or found a cluster, and returns the delay before the next. `last_refusal` prevents logging the same
    /// warning twice.
    async fn try_join_or_found(
        self: &Arc<Self>,
        started_at: Duration,
        last_refusal: &mut String,
    ) -> Duration {
        let Discovered { brokers: reported, unresponsive } = match self.discover().await {
            Ok(discovered) => discovered,
            Err(ambiguous) => return report_refusal(ambiguous.to_string(), last_refusal),
        };
        let own = self.introduction();
        // Seeds know every broker that may have founded a cluster, so no minimum number of brokers is needed once all of those have
        // responded.
        let expected_brokers = match &unresponsive {
            Some(unresponsive) if unresponsive.is_empty() => 1,
            _ => self.expected_brokers.load(Ordering::Relaxed),
        };
        *self.awaited_addresses.lock() = unresponsive.unwrap_or_default();
        match next_join_step(&own, expected_brokers, &reported) {
            JoinStep::Wait => DISCOVERY_BACKOFF.initial(),
            JoinStep::Join(cluster) => {
                // The disk may have been rolled back to a time before it first joined.
                self.raise_election_floors(&reported).await;
                self.become_member(cluster).await
            }
            JoinStep::Found(nodes) if nodes.len() > 1 || self.is_initialized.load(Ordering::Relaxed) => {
                self.found_cluster(nodes).await
            }
            JoinStep::Found(_) if self.is_missed.load(Ordering::Relaxed) => {
                report_refusal(MISSED_MESSAGE.to_owned(), last_refusal)
            }
            JoinStep::Found(_) if self.env.clock.monotonic() < started_at + SOLE_FOUNDER_WAIT => {
                DISCOVERY_BACKOFF.initial()
            }
            JoinStep::Found(nodes) => self.found_cluster(nodes).await,
            JoinStep::RequestAdmission(cluster) => {
                let applied =
                    RemoteGroup::new(self, 0, Arc::new(cluster)).set_node(self.disk, own.info).await;
                let reason = match applied {
                    Ok(Ok(())) => return DISCOVERY_BACKOFF.initial(),
                    Ok(Err(refusal)) => refusal.to_string(),
                    Err(failure) => failure.text,
                };
                report_refusal(reason, last_refusal)
            }
            JoinStep::Refused(reason) => {
                self.join_state.send_replace(JoinState::Refused(reason));
                DISCOVERY_BACKOFF.initial()
            }
        }
    }

    /// Founds a cluster if all other founders promise to join no other one. Returns the delay before the next step.
    async fn found_cluster(&self, nodes: Nodes) -> Duration {
        let clock = &self.env.clock;
        let until = clock.monotonic() + JOIN_PROMISE_DURATION / 2;
        let peers = nodes.iter().filter(|(disk, _)| **disk != self.disk);
        let requests = peers.map(|(_, info)| {
            self.connections.call_address(Promise, &info.address, &self.disk, DISCOVERY_CALL_TIMEOUT)
        });
        let is_agreed =
            self.promise_to_join(self.disk).is_ok() && join_all(requests).await.iter().all(Result::is_ok);
        if !is_agreed || clock.monotonic() > until {
            // Withdraw only the promise that this broker made to itself. A promise to another founder still holds.
            self.promised.lock().take_if(|(founder, _)| *founder == self.disk);
            return DISCOVERY_BACKOFF.initial() + Duration::from_millis(self.env.entropy.u64() % 500);
        }
        let id = self.env.entropy.bytes16();
        let cluster = Cluster { id, founders: nodes.clone(), nodes, version: 0 };
        tracing::info!(brokers = cluster.nodes.len(), "the cluster begins");
        if self.save_identity(Some(&Arc::new(cluster.clone()))).await.is_err() || clock.monotonic() > until {
            // The other brokers may have promised to join another cluster by now.
            let _ = self.save_identity(None).await;
            return REFUSAL_BACKOFF.initial();
        }
        self.connections.identity.cluster.bind(id);
        self.join_state.send_replace(JoinState::Member(Arc::new(cluster)));
        Duration::ZERO
    }

    /// Promises to join the cluster that the disk `founder` is founding, and no other.
    pub(crate) fn promise_to_join(&self, founder: u64) -> Result<(), MembershipError> {
        let (now, mut promised) = (self.env.clock.monotonic(), self.promised.lock());
        if *self.join_state.borrow() != JoinState::Discovering {
            return Err(MembershipError::AlreadyMember);
        }
        if promised.is_some_and(|(other, until)| other != founder && now < until) {
            return Err(MembershipError::AlreadyPromised);
        }
        *promised = Some((founder, now + JOIN_PROMISE_DURATION));
        Ok(())
    }

    /// Saves `cluster` in the disk's identity, and makes this broker a member. Returns the delay before the next step.
    async fn become_member(&self, cluster: Cluster) -> Duration {
        let cluster = Arc::new(cluster);
        if let Err(error) = self.save_identity(Some(&cluster)).await {
            tracing::warn!(%error, "can't write the identity of this disk; trying again");
            return REFUSAL_BACKOFF.initial();
        }
        self.connections.identity.cluster.bind(cluster.id);
        self.join_state.send_replace(JoinState::Member(cluster));
        Duration::ZERO
    }

    /// Writes the disk's identity file, which this broker needs after a restart.
    pub(crate) async fn save_identity(&self, cluster: Option<&Arc<Cluster>>) -> std::io::Result<()> {
        let cluster = cluster.map(|cluster| (**cluster).clone());
        let identity = DiskIdentity {
            disk: self.disk,
            cluster,
            peer_durable_slots: self.peer_durable_slots.lock().clone(),
        };
        self.directories.save_identity(&self.env, &identity).await
    }

    /// Makes one attempt to rejoin the cluster after a restart. It succeeds once a majority of the brokers, counting this one, has accepted
    /// that this disk is not a stale copy, and all have reported their logs or [`REMAINING_PEERS_WAIT`] has passed.
    async fn rejoin(&self, cluster: &Arc<Cluster>, majority_since: &mut Option<Duration>) -> Duration {
        let reported = self.poll_members(cluster).await;
        let cluster = match newest_cluster(&reported).filter(|other| other.version > cluster.version) {
            Some(newer) => Arc::new(newer.clone()),
            None => Arc::clone(cluster),
        };
        if let Some(reason) = self.refusal_reason(&cluster, &reported) {
            self.join_state.send_replace(JoinState::Refused(reason));
            return DISCOVERY_BACKOFF.initial();
        }
        // Others have the replicas of a lost disk, so it counts only if it has returned.
        let lost = self.lost_disks.lock().clone();
        let is_gone = |disk: &u64| {
            lost.contains(disk)
                && *disk != self.disk
                && reported.iter().all(|status| status.introduction.disk != *disk)
        };
        let stays =
            |disk: &u64| cluster.nodes.get(disk).is_some_and(|info| !info.is_leaving) && !is_gone(disk);
        let member_count = cluster.nodes.keys().filter(|disk| stays(disk)).count();
        let confirmed = reported.iter().filter(|reported| stays(&reported.introduction.disk)).count() + 1;
        if confirmed * 2 <= member_count {
            if let Some(broker) = self.find_incompatible_broker(&cluster).await {
                self.join_state.send_replace(JoinState::Refused(format!(
                    "broker {broker} runs a release that allows no rolling upgrade to this one; stop all brokers, and then start them \
                     with this release (docs/operate/upgrading.md)"
                )));
            }
            return DISCOVERY_BACKOFF.initial();
        }
        let deadline = *majority_since.get_or_insert(self.env.clock.monotonic()) + REMAINING_PEERS_WAIT;
        let heard = self.raise_election_floors(&reported).await;
        let is_awaited = |disk: &u64| stays(disk) && *disk != self.disk && !heard.contains(disk);
        if cluster.nodes.keys().any(is_awaited) && self.env.clock.monotonic() < deadline {
            return DISCOVERY_BACKOFF.initial();
        }
        self.join_state.send_replace(JoinState::Member(cluster));
        Duration::ZERO
    }

    /// Returns a member that runs a release with which this one has no protocol in common.
    async fn find_incompatible_broker(&self, cluster: &Cluster) -> Option<BrokerId> {
        let others = cluster.nodes.iter().filter(|(disk, _)| **disk != self.disk);
        let probes = others.map(|(_, info)| async move {
            let anonymous = Introduction::default();
            let call =
                self.connections.call_address(Introduce, &info.address, &anonymous, DISCOVERY_CALL_TIMEOUT);
            call.await.is_err_and(|error| error.is_incompatible_release()).then_some(info.broker)
        });
        join_all(probes).await.into_iter().flatten().next()
    }

    fn refusal_reason(&self, cluster: &Cluster, reported: &[PeerStatus]) -> Option<String> {
        if let Some(reported) = reported.iter().find(|reported| !reported.refusal.is_empty()) {
            return Some(reported.refusal.clone());
        }
        (!cluster.nodes.contains_key(&self.disk)).then(|| {
            "this broker was removed from its cluster; start it with an empty folder to add it again"
                .to_owned()
        })
    }

    /// Reports this disk's durable slot to the peers, so that they can later detect a stale copy of it. Returns the delay before the next
    /// announcement.
    async fn announce_durable_slot(&self, cluster: &Arc<Cluster>) -> Duration {
        if let Err(error) = self.directories.save_log_ends(&self.env).await {
            tracing::debug!(%error, "the ends of the logs are not saved");
        }
        let reported = self.poll_members(cluster).await;
        let newer = newest_cluster(&reported).filter(|newer| newer.version > cluster.version);
        if let Some(reason) = self.refusal_reason(newer.unwrap_or(cluster), &reported) {
            // Adopt the newer cluster, so that this broker can hand its shards over while it can still reach its peers.
            if let Some(newer) = newer {
                self.join_state.send_replace(JoinState::Member(Arc::new(newer.clone())));
            }
            (self.settings.on_fatal)(reason);
        }
        phase::until_last_tick_within(&*self.env.clock, ANNOUNCE_INTERVAL_MAX)
            .unwrap_or(ANNOUNCE_INTERVAL_MAX)
    }
}

/// Logs why this broker can't join, unless the reason is unchanged. Returns the delay before the next attempt.
fn report_refusal(reason: String, last_refusal: &mut String) -> Duration {
    if *last_refusal != reason {
        tracing::warn!("the cluster has not admitted this broker; trying again: {reason}");
        *last_refusal = reason;
    }
    REFUSAL_BACKOFF.initial()
}
