//! How a broker comes into its cluster, and how the others know its disk again.
//!
//! Brokers tell each other where there are more of them, so one address is enough to begin with. Safety does not depend on whom a
//! broker finds: who agrees is written in the groups.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::join_all;
use klamm_env::Backoff;
use klamm_peer::phase;
use tokio::time::sleep;

use crate::{
    cluster::{
        Cluster, Identity, Introduction, JoinState, NO_DISK, PeerStatus, Step, newest, next, of_cluster,
    },
    error::{MembershipError, ReplicaError},
    node::Node,
    placement::{NodeInfo, Nodes},
    router::RemoteGroup,
    rpc::{Holds, Promise, Who},
};

/// A broker that answers at all answers within this time who it is.
const WHO_MAX: Duration = Duration::from_secs(1);
/// The delay before a broker looks for the others again.
const DISCOVERY_BACKOFF: Backoff = Backoff::fixed(Duration::from_millis(100));
/// The delay after the cluster has refused this broker, or its identity could not be saved.
const REFUSAL_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(2));
/// How long a broker keeps its promise to join one cluster and no other. Whoever founds it takes at most half of that.
const PROMISED: Duration = Duration::from_secs(10);
/// The longest time between two greetings of a member.
const GREET: Duration = Duration::from_secs(5);
/// What it sees then is saved each so many times.
const SAVED_EACH: u32 = 6;
/// Addresses that a broker remembers.
pub(crate) const KNOWN_MAX: usize = 1000;
const SUPERSEDED: &str = "the cluster was recovered without this disk (`klamm cluster recover`); move the data folder away, because it \
                          may have records that the cluster lost, and start the broker with an empty one";

impl Node {
    /// Finds the cluster or founds it, and greets the others from then on.
    pub(crate) async fn join(self: Arc<Self>) {
        let (mut refused, mut seen, mut greeted) = (String::new(), self.seen.lock().clone(), 0);
        loop {
            let join_state = self.join_state.borrow().clone();
            let pause = match join_state {
                JoinState::Looking => self.discover(&mut refused).await,
                JoinState::Returning(cluster) => self.rejoin(&cluster).await,
                JoinState::Member(cluster) => {
                    greeted += 1;
                    let now = self.seen.lock().clone();
                    // What it has seen of others has to outlive a start of all.
                    if greeted % SAVED_EACH == 0 && now != seen && self.save(Some(&cluster)).await.is_ok() {
                        seen = now;
                    }
                    self.greet(&cluster).await
                }
                JoinState::Refused(_) => return,
            };
            sleep(pause).await;
        }
    }

    /// Asks all brokers that it knows of who they are.
    async fn ask_all(&self) -> Vec<PeerStatus> {
        self.survey().await.0
    }

    /// What other brokers answer. If a seed has answered too, also the known addresses at which nobody has.
    async fn survey(&self) -> (Vec<PeerStatus>, Option<Vec<String>>) {
        let own = self.introduction();
        let others = own.known.iter().filter(|address| **address != own.info.address);
        let asked = others.map(|address| async {
            let status = self.connections.call_at(Who, address, &own, WHO_MAX).await.ok()?;
            Some((address.clone(), status))
        });
        let (mut answered, mut reported): (BTreeSet<_>, Vec<_>) =
            join_all(asked).await.into_iter().flatten().unzip();
        answered.insert(own.info.address.clone());
        reported.retain(|reported| reported.by.disk != self.disk);
        reported.iter().for_each(|reported| self.learn_addresses(&reported.by));
        let has_seed = reported.iter().any(|reported| reported.by.disk == NO_DISK);
        reported.retain(|reported| reported.by.disk != NO_DISK);
        (reported, has_seed.then(|| self.known.lock().difference(&answered).cloned().collect()))
    }

    /// The status of the broker at an address, if one responds. This broker does not introduce itself.
    async fn status_at(&self, address: &str) -> Option<PeerStatus> {
        self.connections.call_at(Who, address, &Introduction::default(), WHO_MAX).await.ok()
    }

    /// Remembers where it may find others.
    fn learn_addresses(&self, other: &Introduction) {
        let mut known = self.known.lock();
        for address in other.known.iter().chain([&other.info.address]).filter(|address| !address.is_empty()) {
            if known.len() < KNOWN_MAX {
                known.insert(address.clone());
            }
        }
    }

    /// Answers a broker that introduces itself.
    pub(crate) async fn introduced(&self, other: Introduction) -> PeerStatus {
        if self.known_cluster().is_some_and(|cluster| cluster.supersedes(other.disk)) {
            // Without a cluster in it: the caller ignores answers of other clusters, and must not learn of this one's disks.
            return PeerStatus { by: self.introduction(), cluster: None, refusal: SUPERSEDED.to_owned() };
        }
        self.learn_addresses(&other);
        let refusal = if other.disk == 0 { String::new() } else { self.validate_disk(&other).await };
        if other.disk != 0 && refusal.is_empty() {
            self.connections.reported_addresses.lock().insert(other.disk, other.info.address.clone());
        }
        let cluster = self.known_cluster().map(|cluster| (*cluster).clone());
        PeerStatus { by: self.introduction(), cluster, refusal }
    }

    /// Why a disk can't take part; nothing if it can.
    async fn validate_disk(&self, other: &Introduction) -> String {
        {
            let mut seen = self.seen.lock();
            let seen = seen.entry(other.disk).or_default();
            if other.durable < *seen {
                return format!(
                    "this data folder is an old copy, or its disk lost what was durable: the cluster knows {} entries of its log, \
                     and it has {}. Start with an empty folder, and run `klamm cluster replace-disk {}`",
                    seen, other.durable, other.info.broker
                );
            }
            *seen = other.durable;
        }
        let cluster = self.known_cluster();
        let info = cluster.as_ref().and_then(|cluster| cluster.nodes.get(&other.disk));
        let Some(info) = info.filter(|info| info.address != other.info.address) else { return String::new() };
        // It has moved, or this is a copy of a disk that is in use.
        let reported = self.status_at(&info.address).await;
        match reported {
            Some(reported) if reported.by.disk == other.disk && reported.by.info.address == info.address => {
                format!(
                    "this data folder is a copy of that of broker {}, which runs at {}; start with an empty folder",
                    info.broker, info.address
                )
            }
            _ => String::new(),
        }
    }

    /// Looks for a cluster once. Gives the pause until the next time.
    async fn discover(self: &Arc<Self>, refused: &mut String) -> Duration {
        let ((reported, silent), own) = (self.survey().await, self.introduction());
        // Seeds know of every broker that may have begun a cluster, so no number of brokers is needed once all of those have answered.
        let expects = match &silent {
            Some(silent) if silent.is_empty() => 1,
            _ => self.expects.load(Ordering::Relaxed),
        };
        *self.awaited.lock() = silent.unwrap_or_default();
        match next(&own, expects, &reported) {
            Step::Wait => DISCOVERY_BACKOFF.initial(),
            Step::Join(cluster) => self.enter(cluster).await,
            Step::Found(nodes) => self.found(nodes).await,
            Step::Apply(cluster) => {
                let applied =
                    RemoteGroup::new(self, 0, Arc::new(cluster)).set_node(self.disk, own.info).await;
                let why = match applied {
                    Ok(Ok(())) => return DISCOVERY_BACKOFF.initial(),
                    Ok(Err(refusal)) => refusal.to_string(),
                    Err(failure) => failure.text,
                };
                if *refused != why {
                    tracing::warn!("the cluster does not take this broker in; trying again: {why}");
                    *refused = why;
                }
                REFUSAL_BACKOFF.initial()
            }
            Step::Refused(why) => {
                self.join_state.send_replace(JoinState::Refused(why));
                DISCOVERY_BACKOFF.initial()
            }
        }
    }

    /// Founds a cluster if all others promise to join no other one.
    async fn found(&self, nodes: Nodes) -> Duration {
        let clock = &self.env.clock;
        let until = clock.monotonic() + PROMISED / 2;
        let others = nodes.iter().filter(|(disk, _)| **disk != self.disk);
        let asked =
            others.map(|(_, info)| self.connections.call_at(Promise, &info.address, &self.disk, WHO_MAX));
        let is_agreed = self.promise(self.disk).is_ok() && join_all(asked).await.iter().all(Result::is_ok);
        if !is_agreed || clock.monotonic() > until {
            // What it promised to another founder, it keeps.
            self.promised.lock().take_if(|(founder, _)| *founder == self.disk);
            return DISCOVERY_BACKOFF.initial() + Duration::from_millis(self.env.entropy.u64() % 500);
        }
        let id = self.env.entropy.bytes16();
        let cluster = Cluster { id, founders: nodes.clone(), nodes, version: 0 };
        tracing::info!(brokers = cluster.nodes.len(), "the cluster begins");
        if self.save(Some(&Arc::new(cluster.clone()))).await.is_err() || clock.monotonic() > until {
            // The others may have promised to join another one by now.
            let _ = self.save(None).await;
            return REFUSAL_BACKOFF.initial();
        }
        self.join_state.send_replace(JoinState::Member(Arc::new(cluster)));
        Duration::ZERO
    }

    /// Promises to join the cluster that a broker founds, and no other.
    pub(crate) fn promise(&self, founder: u64) -> Result<(), MembershipError> {
        let (now, mut promised) = (self.env.clock.monotonic(), self.promised.lock());
        if *self.join_state.borrow() != JoinState::Looking {
            return Err(MembershipError::AlreadyMember);
        }
        if promised.is_some_and(|(other, until)| other != founder && now < until) {
            return Err(MembershipError::AlreadyPromised);
        }
        *promised = Some((founder, now + PROMISED));
        Ok(())
    }

    /// Belongs to a cluster from now on.
    async fn enter(&self, cluster: Cluster) -> Duration {
        let cluster = Arc::new(cluster);
        if let Err(error) = self.save(Some(&cluster)).await {
            tracing::warn!(%error, "can't write the identity of this disk; trying again");
            return REFUSAL_BACKOFF.initial();
        }
        self.join_state.send_replace(JoinState::Member(cluster));
        Duration::ZERO
    }

    /// Writes what this disk has to know when it starts again.
    pub(crate) async fn save(&self, cluster: Option<&Arc<Cluster>>) -> std::io::Result<()> {
        let cluster = cluster.map(|cluster| (**cluster).clone());
        let identity = Identity { disk: self.disk, cluster, seen: self.seen.lock().clone() };
        identity.save(&self.env, &self.folder).await
    }

    /// A broker that was in the cluster before takes part again when, with it, most brokers have seen that its disk is as it was.
    async fn rejoin(&self, cluster: &Arc<Cluster>) -> Duration {
        self.known.lock().extend(cluster.nodes.values().map(|info| info.address.clone()));
        let reported = of_cluster(cluster, self.ask_all().await);
        let cluster = match newest(&reported).filter(|other| other.version > cluster.version) {
            Some(newer) => Arc::new(newer.clone()),
            None => Arc::clone(cluster),
        };
        if let Some(why) = self.refusal(&cluster, &reported) {
            self.join_state.send_replace(JoinState::Refused(why));
            return DISCOVERY_BACKOFF.initial();
        }
        let stays = |disk: &u64| cluster.nodes.get(disk).is_some_and(|info| !info.is_leaving);
        let all = cluster.nodes.keys().filter(|disk| stays(disk)).count();
        let greeted = reported.iter().filter(|reported| stays(&reported.by.disk)).count() + 1;
        if greeted * 2 <= all {
            return DISCOVERY_BACKOFF.initial();
        }
        self.join_state.send_replace(JoinState::Member(cluster));
        Duration::ZERO
    }

    fn refusal(&self, cluster: &Cluster, reported: &[PeerStatus]) -> Option<String> {
        if let Some(reported) = reported.iter().find(|reported| !reported.refusal.is_empty()) {
            return Some(reported.refusal.clone());
        }
        (!cluster.nodes.contains_key(&self.disk)).then(|| {
            "this broker was removed from its cluster; start it with an empty folder to add it again"
                .to_owned()
        })
    }

    /// Greets the others from time to time, so that they would know an old copy of this disk.
    async fn greet(&self, cluster: &Arc<Cluster>) -> Duration {
        let reported = of_cluster(cluster, self.ask_all().await);
        let newer = newest(&reported).filter(|newer| newer.version > cluster.version);
        if let Some(why) = self.refusal(newer.unwrap_or(cluster), &reported) {
            // Others get its shards while it can still tell them.
            if let Some(newer) = newer {
                self.join_state.send_replace(JoinState::Member(Arc::new(newer.clone())));
            }
            (self.settings.ended)(why);
        }
        phase::until_last_within(&*self.env.clock, GREET).unwrap_or(GREET)
    }

    /// Lets a disk go: others get its replicas. One that has left stays away. If it `is_lost`, shards with no other replica are given up.
    pub(crate) async fn retire(self: &Arc<Self>, disk: u64, is_lost: bool) -> Result<(), ReplicaError> {
        let cluster = self.cluster().await?;
        let Some(info) = cluster.nodes.get(&disk) else { return Ok(()) };
        let (broker, singles) = (info.broker, Box::pin(self.singles_on(&cluster, disk)).await?);
        // A disk may be lost while it is leaving.
        if info.is_leaving && (!is_lost || singles.is_empty()) {
            return Ok(());
        }
        if !info.is_leaving && cluster.nodes.values().filter(|info| !info.is_leaving).count() == 1 {
            return Err(MembershipError::LastBroker(broker).into());
        }
        if is_lost || !singles.is_empty() {
            let reported = self.status_at(&info.address).await;
            let is_running = reported.is_some_and(|status| status.by.disk == disk);
            match (is_lost, is_running) {
                (true, true) => return Err(MembershipError::DiskNotLost(broker).into()),
                (false, false) => return Err(MembershipError::OnlyReplica(broker).into()),
                (true, false) => {
                    for id in singles {
                        Box::pin(self.give_up(id)).await?;
                    }
                }
                (false, true) => {}
            }
        }
        let info = NodeInfo { is_leaving: true, ..info.clone() };
        let remote = RemoteGroup::new(self, 0, Arc::clone(&cluster));
        remote.set_node(disk, info).await?.map_err(ReplicaError::Membership)
    }

    /// Whether a disk is in one of this broker's groups, the metadata's apart.
    pub(crate) fn holds(&self, disk: u64) -> bool {
        let groups = self.started();
        let [known, _] = self.settled(0);
        known.iter().any(|id| groups.iter().all(|group| group.id != *id))
            || groups.iter().any(|group| group.id != 0 && group.members().get_node(&disk).is_some())
    }

    /// Whether no group needs a disk any more, as all brokers that stay say.
    pub(crate) async fn is_free(&self, cluster: &Cluster, disk: u64) -> bool {
        let stay = cluster.nodes.iter().filter(|(other, info)| !info.is_leaving && **other != self.disk);
        let asked = stay.map(|(other, info)| async move {
            let holds = self.connections.call(Holds, *other, info, &disk, WHO_MAX).await;
            holds.is_ok_and(|holds| !holds)
        });
        !self.holds(disk) && join_all(asked).await.into_iter().all(|is_free| is_free)
    }
}
