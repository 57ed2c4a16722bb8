//! Checks regularly what an operator should know in time: how full the disk is, and how many messages the log left
//! out.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};

use klamm_broker::Broker;
use klamm_env::{Env, Space};
use klamm_net::Server;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tracing::{info, warn};

/// Between two looks.
const INTERVAL: Duration = Duration::from_secs(10);
/// How full the disk is at each warning, in percent.
const WARNINGS_PERCENT: [u64; 3] = [90, 95, 99];
/// A disk whose use goes up and down around a warning's limit by less than this is warned of once, in percent.
const SLACK_PERCENT: u64 = 2;

/// The space of the data folder's disk, as of the last look; of several, that with the least left.
pub(crate) type Seen = Arc<Mutex<Option<Space>>>;

/// The task. Dropping this ends it.
pub(crate) struct Watch(JoinHandle<()>);

impl Watch {
    /// Starts the task; it looks at once.
    pub(crate) fn start(
        Env { clock, disk, .. }: Env,
        folders: Vec<PathBuf>,
        server: Weak<Server>,
        broker: Weak<Broker>,
        seen: Seen,
    ) -> Self {
        Self(tokio::spawn(async move {
            let mut folders: Vec<_> =
                folders.into_iter().map(|folder| (folder, Fullness::default())).collect();
            while let (Some(server), Some(broker)) = (server.upgrade(), broker.upgrade()) {
                log_left_out(&server, &broker, clock.monotonic());
                drop((server, broker));
                // There are places without a size, and a look that failed is made up for by the next.
                let mut least = None::<Space>;
                for (folder, fullness) in &mut folders {
                    let Ok(space) = disk.space(folder).await else { continue };
                    fullness.log(folder, space);
                    least = least.filter(|least| least.usable <= space.usable).or(Some(space));
                }
                if least.is_some() {
                    *seen.lock() = least;
                }
                tokio::time::sleep(INTERVAL).await;
            }
        }))
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Says how many lines the log left out until now, since the last time.
pub(crate) fn log_left_out(server: &Server, broker: &Broker, now: Duration) {
    server.log_left_out(now);
    broker.log_left_out(now);
}

/// How many warnings hold.
#[derive(Debug, Default)]
struct Fullness(usize);

/// What changed since the last look.
#[derive(Debug, PartialEq, Eq)]
enum Change {
    NearlyFull,
    SpaceAgain,
}

impl Fullness {
    fn look(&mut self, used_percent: u64) -> Option<Change> {
        let passed = |percent| WARNINGS_PERCENT.iter().filter(|limit| **limit <= percent).count();
        let before = self.0;
        self.0 = passed(used_percent).max(before.min(passed(used_percent + SLACK_PERCENT)));
        match self.0 {
            now if now > before => Some(Change::NearlyFull),
            0 if before > 0 => Some(Change::SpaceAgain),
            _ => None,
        }
    }

    fn log(&mut self, folder: &Path, Space { total, usable: free_bytes }: Space) {
        let free_percent = u128::from(free_bytes) * 100 / u128::from(total.max(1));
        let used_percent = 100_u64.saturating_sub(free_percent as u64);
        let data = folder.display();
        match self.look(used_percent) {
            Some(Change::NearlyFull) => {
                warn!(%data, used_percent, free_bytes, "the disk is nearly full; add space, or let topics keep less");
            }
            Some(Change::SpaceAgain) => info!(%data, used_percent, free_bytes, "the disk has space again"),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_warned_of_once() {
        let mut fullness = Fullness::default();
        let mut said = |percent| fullness.look(percent);
        let full = || Some(Change::NearlyFull);
        assert_eq!([said(0), said(89), said(90), said(91), said(94)], [None, None, full(), None, None]);
        assert_eq!([said(95), said(100), said(100)], [full(), full(), None]);
        assert_eq!([said(98), said(99), said(96), said(99)], [None, None, None, full()]);
        assert_eq!([said(89), said(90), said(88)], [None, None, None], "there is a slack");
        assert_eq!([said(87), said(87), said(90)], [Some(Change::SpaceAgain), None, full()]);
        assert_eq!([said(100), said(0)], [full(), Some(Change::SpaceAgain)], "it may jump");
    }
}
