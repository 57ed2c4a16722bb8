//! More clients beside the load on a cluster: librdkafka, Java's and franz-go, each with a producer and a group. They judge what they
//! see themselves (`companion.py` says how). So does the load of a pipeline.

use std::time::{Duration, Instant};

use klamm_checker::Event;

use crate::{
    bench::Bench,
    clients::{go, java, python},
    folder::Folder,
    load::{Line, Load},
    stop::Stop,
};

/// Partitions of each topic; records a second; how long everything may take once the faults are over, in seconds.
const PACE: [&str; 3] = ["3", "100", "60"];
/// How long they may take to make their topics, before anything else happens.
const START_LIMIT: Duration = Duration::from_secs(60);
/// A little longer than their own limit.
const FINISH_LIMIT: Duration = Duration::from_secs(90);
/// Between two looks at what else runs.
const STEP: Duration = Duration::from_millis(200);

/// Running companions.
pub(crate) struct Companions(Vec<(&'static str, Load)>);

impl Companions {
    pub(crate) fn start(bench: &Bench, folder: &Folder, addresses: &str) -> Result<Self, Stop> {
        let start = |(name, mut command): (&'static str, std::process::Command)| {
            command.args([addresses, name]).args(PACE);
            Ok((name, Load::spawn(command, &folder.path().join("load.log"))?))
        };
        let commands = [
            ("librdkafka", python(bench, "companion.py")),
            ("java", java("Companion")?),
            ("franz-go", go("companion")?),
        ];
        Self::ready(commands.into_iter().map(start).collect::<Result<_, Stop>>()?)
    }

    /// Waits until all have their topics.
    pub(crate) fn ready(loads: Vec<(&'static str, Load)>) -> Result<Self, Stop> {
        let deadline = Instant::now() + START_LIMIT;
        for (name, load) in &loads {
            if load.next(deadline)? != Some(Line::Acked(0)) {
                return Err(Stop::Late(format!("{name} has no topic within {START_LIMIT:?}")));
            }
        }
        Ok(Self(loads))
    }

    /// Makes them stop sending.
    pub(crate) fn end(&mut self) {
        self.0.iter_mut().for_each(|(_, load)| load.end());
    }

    /// Waits until everything was read, and looks after what else runs meanwhile. Returns how many records that were.
    pub(crate) fn finish(self, mut tend: impl FnMut() -> Result<(), Stop>) -> Result<u64, Stop> {
        let (mut acked, mut wrong) = (0, Vec::new());
        for (name, load) in self.0 {
            let deadline = Instant::now() + FINISH_LIMIT;
            loop {
                tend()?;
                match load.next(deadline.min(Instant::now() + STEP))? {
                    Some(Line::Acked(count)) => acked += count,
                    Some(Line::Event(Event::Refused { what })) => wrong.push(what),
                    Some(Line::Event(_) | Line::End) => {}
                    Some(Line::Done) => break,
                    None if Instant::now() < deadline => {}
                    None => return Err(Stop::Late(format!("{name} is not done within {FINISH_LIMIT:?}"))),
                }
            }
        }
        match wrong.len() {
            0 => Ok(acked),
            count => Err(Stop::Broken(format!(
                "clients got {count} responses that no broker may send:\n{}",
                wrong[..count.min(20)].join("\n")
            ))),
        }
    }
}
