//! Somebody who changes a cluster on its own disks: a disk is lost and gets a successor, or a broker leaves and comes back with an empty
//! disk. One at a time: what only two disks have must not be lost with both.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use klamm_node::Env;
use klamm_store_raft::{ClusterDisk, Operator};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::{
    Log, Rng, Time,
    disk::SimDisk,
    env::{SimClock, SimEntropy, SimNet},
};

/// Between two looks at what has come of it.
const LOOK: Duration = Duration::from_millis(300);

/// The broker that is to end now, and to begin again with an empty disk.
pub(super) type Wipe = Rc<Cell<Option<usize>>>;

/// A disk that was emptied.
pub(super) struct Wiped {
    /// The number of its broker, from 0.
    pub(super) broker: usize,
    /// It had not left the cluster before.
    pub(super) is_lost: bool,
    /// A time after it was emptied, and before a lost disk was retired.
    pub(super) at_ms: u64,
}

/// The operator's actions so far.
#[derive(Default)]
pub(super) struct History {
    pub(super) wipes: Vec<Wiped>,
    /// The cluster is whole, and changes no more.
    pub(super) is_over: bool,
}

pub(super) type SharedHistory = Rc<RefCell<History>>;

pub(super) struct Changes {
    pub(super) brokers: usize,
    pub(super) until_ms: u64,
    pub(super) log: Log,
    pub(super) rng: Rng,
    pub(super) net: SimNet,
    pub(super) wipe: Wipe,
    /// Otherwise each disk leaves the cluster before it is emptied.
    pub(super) loses_disks: bool,
    pub(super) history: SharedHistory,
}

impl Changes {
    /// Changes the cluster until the time is over, and has it whole again then.
    pub(super) async fn run(mut self, time: Time) {
        let disk = SimDisk::new("operator", Rng::new(0, "operator's disk"), self.log.clone());
        let env = Env {
            clock: Arc::new(SimClock(time)),
            entropy: Arc::new(SimEntropy(Mutex::new(Rng::new(self.rng.within(0..u64::MAX), "operator")))),
            disk: disk.mount(),
            net: Arc::new(self.net.clone()),
        };
        let seeds = (0..self.brokers).map(|broker| format!("broker{broker}:9093")).collect();
        let operator = Operator::new(env, seeds, "");
        loop {
            sleep(Duration::from_millis(self.rng.within(500..6000))).await;
            if self.log.millis() >= self.until_ms {
                self.history.borrow_mut().is_over = true;
                return;
            }
            self.change(&operator).await;
        }
    }

    async fn change(&mut self, operator: &Operator) {
        let broker = self.rng.within(0..self.brokers as u64) as usize;
        let (id, is_lost) = (broker as i32 + 1, self.rng.one_in(2) && self.loses_disks);
        let disks = async || operator.disks().await.unwrap_or_default();
        let Some(last) = disks().await.into_iter().find(|one| one.broker == id) else { return };
        self.log.note("operator", format_args!("broker{broker} gets another disk; lost: {is_lost}"));
        if is_lost {
            self.wipe(broker, is_lost).await;
        }
        while operator.retire(last.disk, is_lost).await.is_err() {
            sleep(LOOK).await;
        }
        let has_left = |all: &[ClusterDisk]| !all.is_empty() && all.iter().all(|one| one.disk != last.disk);
        while !has_left(&disks().await) {
            sleep(LOOK).await;
        }
        if !is_lost {
            self.wipe(broker, is_lost).await;
        }
        while disks().await.iter().all(|one| one.broker != id) || operator.is_settled().await != Ok(true) {
            sleep(LOOK).await;
        }
        self.log.note("operator", format_args!("broker{broker} has another disk"));
        self.log.count(if is_lost { "disk lost" } else { "broker removed and added" }, 1);
    }

    async fn wipe(&self, broker: usize, is_lost: bool) {
        self.wipe.set(Some(broker));
        while self.wipe.get().is_some() {
            sleep(LOOK).await;
        }
        self.history.borrow_mut().wipes.push(Wiped { broker, is_lost, at_ms: self.log.millis() });
    }
}
