//! An operator acts during faults, on brokers with their own disks (`docs/adr/0104`, `docs/adr/0105`).
//!
//! - In even seeds it draws commands at random, without waiting for earlier ones, and obeys refusals. Every partition must stay writable,
//!   and keep its acknowledged records.
//! - In odd seeds several disks are lost at once. The recovery must return each acknowledged record that one of the other disks has.

mod ledger;
mod world;

use std::collections::BTreeSet;

use klamm_broker::operations::{PlacementAction, Request};
use klamm_store_raft::{Operator, OperatorError};

use self::world::{World, id_of};
use crate::{
    Log, Rng, Time,
    disk::Op,
    outcome::{Counts, Outcome, watched},
};

const ROUNDS: usize = 2;
/// How long a partition may take no writes after a fault or a command, and how long that is observed.
const OUTAGE_MS_MAX: u64 = 15_000;
const OBSERVED_MS: u64 = 17_000;

#[derive(Debug, Clone, Copy)]
enum Fault {
    None,
    Crash,
    HungDisk,
    /// The disk is declared lost, and its successor has not arrived.
    LostDisk,
}

#[derive(Debug, Clone, Copy)]
enum Command {
    Stop,
    Remove,
    /// Even this must not take a quorum away: the replicas stay until the others work.
    RemoveAnyway,
    CancelRemoval,
    Placement(PlacementAction),
}

const COMMANDS: [Command; 8] = [
    Command::Stop,
    Command::Stop,
    Command::Remove,
    Command::Remove,
    Command::RemoveAnyway,
    Command::CancelRemoval,
    Command::Placement(PlacementAction::Balance),
    Command::Placement(PlacementAction::Cancel),
];

async fn disk_of(operator: &Operator, number: usize) -> Option<u64> {
    operator.disks().await.ok()?.iter().find(|disk| disk.broker == id_of(number)).map(|disk| disk.disk)
}

/// Does what `klamm cluster recover-shards --yes` does.
async fn recover(operator: &Operator, lost: &[i32]) -> Result<(), OperatorError> {
    let mut plan = operator.plan_recovery(lost).await?;
    loop {
        operator.recover(lost, &plan.emptied()).await?;
        plan = operator.plan_recovery(lost).await?;
        if !plan.is_needed() {
            return Ok(());
        }
    }
}

impl World<'_> {
    fn inject(&mut self, fault: Fault, victim: usize) -> Result<(), String> {
        self.log.note("world", format_args!("{fault:?} at broker{victim}"));
        match fault {
            Fault::None => {}
            Fault::Crash => self.kill(victim),
            // A file is synced before it replaces another.
            Fault::HungDisk => self.disks[victim].hang(&[Op::Sync, Op::Replace]),
            Fault::LostDisk => {
                self.kill(victim);
                self.disks[victim].wipe();
                let retire = async move |operator: &Operator| {
                    operator.retire(disk_of(operator, victim).await?, true).await.ok()
                };
                while self.operate(retire)?.is_none() {
                    self.run_for(500)?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether the command was approved.
    fn give(&mut self, command: Command, target: usize) -> Result<bool, String> {
        let change = async move |operator: &Operator| {
            let disk = disk_of(operator, target).await?;
            match command {
                Command::Remove => operator.retire(disk, false).await.ok(),
                Command::RemoveAnyway => operator.retire_despite_outage(disk).await.ok(),
                _ => operator.reinstate(disk).await.ok(),
            }
        };
        match command {
            Command::Stop => {
                let response = self.ask(Request { may_stop: Some(id_of(target)), ..Request::default() })?;
                let verdict = response.and_then(|response| response.verdict);
                let is_approved =
                    verdict.is_some_and(|verdict| verdict.blockers.is_empty() && verdict.outages.is_empty());
                if is_approved {
                    self.stop(target)?;
                }
                Ok(is_approved)
            }
            Command::Placement(action) => {
                Ok(self.ask(Request { placement: Some(action.into()), ..Request::default() })?.is_some())
            }
            Command::Remove | Command::RemoveAnyway | Command::CancelRemoval => {
                Ok(self.operate(change)?.is_some())
            }
        }
    }

    fn check_commands(&mut self, rng: &mut Rng) -> Result<(), String> {
        for _ in 0..ROUNDS {
            self.settle()?;
            let count = self.disks.len() as u64;
            let fault =
                *rng.pick(&[Fault::None, Fault::Crash, Fault::Crash, Fault::HungDisk, Fault::LostDisk]);
            self.inject(fault, rng.within(0..count) as usize)?;
            let (mut approved, mut target) = (Vec::new(), 0);
            for _ in 0..rng.within(1..5) {
                self.run_for(*rng.pick(&[0, 300, 2000, 6000]))?;
                let command = *rng.pick(&COMMANDS);
                if !matches!(command, Command::CancelRemoval) {
                    target = rng.within(0..count) as usize;
                }
                let is_approved = self.give(command, target)?;
                self.log
                    .note("operator", format_args!("{command:?} of broker{target}; approved: {is_approved}"));
                self.log.count(&format!("work: {command:?}, approved: {is_approved}"), 1);
                approved.extend(is_approved.then_some((command, target)));
            }
            self.run_for(OBSERVED_MS)?;
            if self.outage_ms() > OUTAGE_MS_MAX {
                return Err(format!(
                    "after {fault:?} and {approved:?}, a partition has taken no writes for {} ms",
                    self.outage_ms()
                ));
            }
        }
        self.settle()?;
        self.check_records(|_| true)
    }

    fn check_recovery(&mut self, rng: &mut Rng, lost_count: usize) -> Result<(), String> {
        self.settle()?;
        let mut others = Vec::from_iter(0..self.disks.len());
        let lost = BTreeSet::from_iter(
            (0..lost_count).map(|_| others.remove(rng.within(0..others.len() as u64) as usize)),
        );
        if !rng.one_in(4) {
            let lagging = *rng.pick(&others);
            self.log.note("world", format_args!("broker{lagging} falls behind"));
            self.kill(lagging);
            self.run_for(*rng.pick(&[1500, 6000]))?;
        }
        self.run_for(rng.within(0..400))?;
        self.log.note("world", format_args!("the disks of {lost:?} are lost"));
        lost.iter().for_each(|number| self.kill(*number));
        let restarts_all = rng.one_in(3);
        for number in &others {
            if restarts_all {
                self.kill(*number);
            }
            self.start(*number);
        }
        self.run_for(*rng.pick(&[3000, 12_000]))?;
        let (survived, recovered_at) = (self.records_on(&others), self.log.millis());
        let ids = Vec::from_iter(lost.iter().copied().map(id_of));
        if rng.one_in(3) {
            let (ids, limit) = (ids.clone(), std::time::Duration::from_millis(rng.within(10..1500)));
            let _interrupted = self.operate(async move |operator: &Operator| {
                tokio::time::timeout(limit, recover(operator, &ids)).await
            })?;
        }
        for attempt in 1.. {
            let ids = ids.clone();
            match self.operate(async move |operator: &Operator| recover(operator, &ids).await)? {
                Ok(()) => break,
                Err(error) if attempt == 3 => return Err(format!("the recovery fails: {error}")),
                Err(_) => self.run_for(2000)?,
            }
        }
        // Disks that were declared lost by mistake return, unless they are enough to form the old cluster again.
        if 2 * lost.len() < self.disks.len() && rng.one_in(2) {
            lost.iter().for_each(|number| self.start(*number));
        }
        self.await_writes()?;
        for number in &lost {
            self.kill(*number);
            self.disks[*number].wipe();
        }
        self.settle()?;
        self.check_records(move |record| {
            record.acknowledged_ms > recovered_at || survived.contains(&record.number)
        })
    }
}

/// Runs a seed.
pub fn run(seed: u64) -> Outcome {
    let (time, mut rng) = (Time::default(), Rng::new(seed, "incidents"));
    let log = Log::new(time.clone());
    log.tolerate_all();
    watched(log.clone(), || {
        let result = if seed.is_multiple_of(2) {
            World::new(seed, *rng.pick(&[3, 3, 4, 5]), 3, &time, &log).check_commands(&mut rng)
        } else {
            let (brokers, replicas, lost) =
                *rng.pick(&[(3, 3, 2), (4, 4, 2), (5, 3, 2), (5, 3, 3), (5, 4, 2)]);
            World::new(seed, brokers, replicas, &time, &log).check_recovery(&mut rng, lost)
        };
        (
            Vec::from_iter(result.err()),
            Counts { millis: log.millis(), faults: log.counts(), ..Counts::default() },
        )
    })
}
