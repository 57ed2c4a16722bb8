//! How a broker comes into its cluster, and how the others know its disk again.
//!
//! Brokers tell each other where there are more of them, so one address is enough to begin with. Safety does not depend on whom a
//! broker finds: who agrees is written in the groups.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::{
    cluster::{Cluster, Identity, Introduction, Step, Told, newest, next, of_cluster},
    node::{HOLDS, Node, PROMISE, Standing, WHO},
    reach::Away,
    roster::{Seat, Seats},
    wire::bytes,
};

/// A broker that answers at all answers within this time who it is.
const WHO_MAX: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(100);
/// Between two tries of a broker that the cluster does not take in.
const REFUSED_PAUSE: Duration = Duration::from_secs(2);
/// How long a broker keeps its promise to join one cluster and no other. Whoever founds it takes at most half of that.
const PROMISED: Duration = Duration::from_secs(10);
/// Between two greetings of a member.
const GREET: Duration = Duration::from_secs(5);
/// What it sees then is saved each so many times.
const SAVED_EACH: u32 = 6;
/// Addresses that a broker remembers.
const KNOWN_MAX: usize = 1000;
const SUPERSEDED: &str = "the cluster was recovered without this disk (`klamm cluster recover`); move the data folder away, because it \
                          may have records that the cluster lost, and start the broker with an empty one";

impl Node {
    /// Finds the cluster or founds it, and greets the others from then on.
    pub(crate) async fn join(self: Arc<Self>) {
        let (mut refused, mut seen, mut greeted) = (String::new(), self.seen.lock().clone(), 0);
        loop {
            let standing = self.standing.borrow().clone();
            let pause = match standing {
                Standing::Looking => self.look(&mut refused).await,
                Standing::Returning(cluster) => self.come_back(&cluster).await,
                Standing::Member(cluster) => {
                    greeted += 1;
                    let now = self.seen.lock().clone();
                    // What it has seen of others has to outlive a start of all.
                    if greeted % SAVED_EACH == 0 && now != seen && self.save(Some(&cluster)).await.is_ok() {
                        seen = now;
                    }
                    self.greet(&cluster).await
                }
                Standing::Refused(_) => return,
            };
            sleep(pause).await;
        }
    }

    /// Asks all brokers that it knows of who they are.
    async fn ask_all(&self) -> Vec<Told> {
        let own = self.introduction();
        let body = bytes(|out| own.encode(out));
        let others = own.known.iter().filter(|address| **address != own.seat.address);
        let asked = others.map(|address| async {
            let answer = self.call_at(address, WHO, body.clone(), WHO_MAX).await.ok()?;
            Told::decode(answer).ok().filter(|told| told.by.disk != self.disk)
        });
        let told: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        told.iter().for_each(|told| self.meet(&told.by));
        told
    }

    /// Remembers where it may find others.
    fn meet(&self, other: &Introduction) {
        let mut known = self.known.lock();
        for address in other.known.iter().chain([&other.seat.address]).filter(|address| !address.is_empty()) {
            if known.len() < KNOWN_MAX {
                known.insert(address.clone());
            }
        }
    }

    /// Answers a broker that introduces itself.
    pub(crate) async fn introduced(&self, other: Introduction) -> Told {
        if self.known_cluster().is_some_and(|cluster| cluster.supersedes(other.disk)) {
            // Without a cluster in it: the caller ignores answers of other clusters, and must not learn of this one's disks.
            return Told { by: self.introduction(), cluster: None, refusal: SUPERSEDED.to_owned() };
        }
        self.meet(&other);
        let refusal = if other.disk == 0 { String::new() } else { self.judge(&other).await };
        if other.disk != 0 && refusal.is_empty() {
            self.heard.lock().insert(other.disk, other.seat.address.clone());
        }
        let cluster = self.known_cluster().map(|cluster| (*cluster).clone());
        Told { by: self.introduction(), cluster, refusal }
    }

    /// Why a disk can't take part; nothing if it can.
    async fn judge(&self, other: &Introduction) -> String {
        {
            let mut seen = self.seen.lock();
            let seen = seen.entry(other.disk).or_default();
            if other.durable < *seen {
                return format!(
                    "this data folder is an old copy, or its disk lost what was durable: the cluster knows {} entries of its log, \
                     and it has {}. Start with an empty folder, and run `klamm cluster replace-disk {}`",
                    seen, other.durable, other.seat.broker
                );
            }
            *seen = other.durable;
        }
        let cluster = self.known_cluster();
        let seat = cluster.as_ref().and_then(|cluster| cluster.seats.get(&other.disk));
        let Some(seat) = seat.filter(|seat| seat.address != other.seat.address) else { return String::new() };
        // It has moved, or this is a copy of a disk that is in use.
        let body = bytes(|out| Introduction::default().encode(out));
        let told = self.call_at(&seat.address, WHO, body, WHO_MAX).await.ok().map(Told::decode);
        match told {
            Some(Ok(told)) if told.by.disk == other.disk && told.by.seat.address == seat.address => format!(
                "this data folder is a copy of that of broker {}, which runs at {}; start with an empty folder",
                seat.broker, seat.address
            ),
            _ => String::new(),
        }
    }

    /// Looks for a cluster once. Gives the pause until the next time.
    async fn look(self: &Arc<Self>, refused: &mut String) -> Duration {
        let (told, own) = (self.ask_all().await, self.introduction());
        match next(&own, self.expects.load(Ordering::Relaxed), &told) {
            Step::Wait => PAUSE,
            Step::Join(cluster) => self.enter(cluster).await,
            Step::Found(seats) => self.found(seats).await,
            Step::Apply(cluster) => {
                let applied = Away::new(self, 0, Arc::new(cluster)).seat(self.disk, own.seat).await;
                let why = match applied {
                    Ok(Ok(())) => return PAUSE,
                    Ok(Err(why)) => why,
                    Err(failure) => failure.text,
                };
                if *refused != why {
                    tracing::warn!("the cluster does not take this broker in; trying again: {why}");
                    *refused = why;
                }
                REFUSED_PAUSE
            }
            Step::Refused(why) => {
                self.standing.send_replace(Standing::Refused(why));
                PAUSE
            }
        }
    }

    /// Founds a cluster if all others promise to join no other one.
    async fn found(&self, seats: Seats) -> Duration {
        let clock = &self.env.clock;
        let until = clock.monotonic() + PROMISED / 2;
        let body = bytes(|out| out.u64(self.disk));
        let others = seats.iter().filter(|(disk, _)| **disk != self.disk);
        let asked = others.map(|(_, seat)| self.call_at(&seat.address, PROMISE, body.clone(), WHO_MAX));
        let is_agreed = self.promise(self.disk).is_ok() && join_all(asked).await.iter().all(Result::is_ok);
        if !is_agreed || clock.monotonic() > until {
            // What it promised to another founder, it keeps.
            self.promised.lock().take_if(|(founder, _)| *founder == self.disk);
            return PAUSE + Duration::from_millis(self.env.entropy.u64() % 500);
        }
        let id = self.env.entropy.bytes16();
        let cluster = Cluster { id, founders: seats.clone(), seats, version: 0 };
        tracing::info!(brokers = cluster.seats.len(), "the cluster begins");
        if self.save(Some(&Arc::new(cluster.clone()))).await.is_err() || clock.monotonic() > until {
            // The others may have promised to join another one by now.
            let _ = self.save(None).await;
            return REFUSED_PAUSE;
        }
        self.standing.send_replace(Standing::Member(Arc::new(cluster)));
        Duration::ZERO
    }

    /// Promises to join the cluster that a broker founds, and no other.
    pub(crate) fn promise(&self, founder: u64) -> Result<(), String> {
        let (now, mut promised) = (self.env.clock.monotonic(), self.promised.lock());
        if *self.standing.borrow() != Standing::Looking {
            return Err("this broker has a cluster".to_owned());
        }
        if promised.is_some_and(|(other, until)| other != founder && now < until) {
            return Err("this broker is about to join another cluster".to_owned());
        }
        *promised = Some((founder, now + PROMISED));
        Ok(())
    }

    /// Belongs to a cluster from now on.
    async fn enter(&self, cluster: Cluster) -> Duration {
        let cluster = Arc::new(cluster);
        if let Err(error) = self.save(Some(&cluster)).await {
            tracing::warn!(%error, "can't write the identity of this disk; trying again");
            return REFUSED_PAUSE;
        }
        self.standing.send_replace(Standing::Member(cluster));
        Duration::ZERO
    }

    /// Writes what this disk has to know when it starts again.
    pub(crate) async fn save(&self, cluster: Option<&Arc<Cluster>>) -> std::io::Result<()> {
        let cluster = cluster.map(|cluster| (**cluster).clone());
        let identity = Identity { disk: self.disk, cluster, seen: self.seen.lock().clone() };
        identity.save(&self.env, &self.folder).await
    }

    /// A broker that was in the cluster before takes part again when, with it, most brokers have seen that its disk is as it was.
    async fn come_back(&self, cluster: &Arc<Cluster>) -> Duration {
        self.known.lock().extend(cluster.seats.values().map(|seat| seat.address.clone()));
        let told = of_cluster(cluster, self.ask_all().await);
        let cluster = match newest(&told).filter(|other| other.version > cluster.version) {
            Some(newer) => Arc::new(newer.clone()),
            None => Arc::clone(cluster),
        };
        if let Some(why) = self.refusal(&cluster, &told) {
            self.standing.send_replace(Standing::Refused(why));
            return PAUSE;
        }
        let stays = |disk: &u64| cluster.seats.get(disk).is_some_and(|seat| !seat.is_leaving);
        let all = cluster.seats.keys().filter(|disk| stays(disk)).count();
        let greeted = told.iter().filter(|told| stays(&told.by.disk)).count() + 1;
        if greeted * 2 <= all {
            return PAUSE;
        }
        self.standing.send_replace(Standing::Member(cluster));
        Duration::ZERO
    }

    fn refusal(&self, cluster: &Cluster, told: &[Told]) -> Option<String> {
        if let Some(told) = told.iter().find(|told| !told.refusal.is_empty()) {
            return Some(told.refusal.clone());
        }
        (!cluster.seats.contains_key(&self.disk)).then(|| {
            "this broker was removed from its cluster; start it with an empty folder to add it again"
                .to_owned()
        })
    }

    /// Greets the others from time to time, so that they would know an old copy of this disk.
    async fn greet(&self, cluster: &Arc<Cluster>) -> Duration {
        let told = of_cluster(cluster, self.ask_all().await);
        let newer = newest(&told).filter(|newer| newer.version > cluster.version);
        if let Some(why) = self.refusal(newer.unwrap_or(cluster), &told) {
            // Others get its shards while it can still tell them.
            if let Some(newer) = newer {
                self.standing.send_replace(Standing::Member(Arc::new(newer.clone())));
            }
            (self.settings.ended)(why);
        }
        GREET
    }

    /// Lets a disk go: others get its replicas. One that has left stays away.
    pub(crate) async fn retire(self: &Arc<Self>, disk: u64, is_lost: bool) -> Result<(), String> {
        let cluster = self.cluster().await.map_err(|failure| failure.text)?;
        let Some(seat) = cluster.seats.get(&disk).filter(|seat| !seat.is_leaving) else { return Ok(()) };
        let broker = seat.broker;
        if cluster.seats.values().filter(|seat| !seat.is_leaving).count() == 1 {
            return Err(format!("broker {broker} is the last that stays"));
        }
        if is_lost {
            let body = bytes(|out| Introduction::default().encode(out));
            let told = self.call_at(&seat.address, WHO, body, WHO_MAX).await.ok().map(Told::decode);
            if let Some(Ok(told)) = told
                && told.by.disk == disk
            {
                return Err(format!(
                    "broker {broker} runs, and has its disk; use `klamm cluster remove` instead"
                ));
            }
        }
        let seat = Seat { is_leaving: true, ..seat.clone() };
        let away = Away::new(self, 0, Arc::clone(&cluster));
        away.seat(disk, seat).await.map_err(|failure| failure.text)?
    }

    /// Whether a disk is in one of this broker's groups, the metadata's apart.
    pub(crate) fn holds(&self, disk: u64) -> bool {
        let groups = self.started();
        let [known, _] = self.settled();
        known.iter().any(|id| groups.iter().all(|group| group.id != *id))
            || groups.iter().any(|group| group.id != 0 && group.members().get_node(&disk).is_some())
    }

    /// Whether no group needs a disk any more, as all brokers that stay say.
    pub(crate) async fn is_free(&self, cluster: &Cluster, disk: u64) -> bool {
        let stay = cluster.seats.iter().filter(|(other, seat)| !seat.is_leaving && **other != self.disk);
        let asked = stay.map(|(other, seat)| async move {
            let body: Bytes = bytes(|out| out.u64(disk));
            let answer = self.call(*other, Some(seat), HOLDS, body, WHO_MAX).await;
            answer.is_ok_and(|answer| answer[..] == [0])
        });
        !self.holds(disk) && join_all(asked).await.into_iter().all(|is_free| is_free)
    }
}
