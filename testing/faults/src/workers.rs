//! Client processes that work until they are killed. One that has ended starts again.

use std::{
    fs::File,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use klamm_testing::Process;

use crate::{
    bench::Bench,
    folder::Folder,
    stop::{self, Stop},
};

/// Each worker's command, and its process. The processes end with the value.
pub(crate) struct Workers(Vec<(Command, Option<Process>)>);

impl Workers {
    /// None runs yet. What they complain about goes to the load's log.
    pub(crate) fn new(commands: impl IntoIterator<Item = Command>, folder: &Folder) -> Result<Self, Stop> {
        let (log, mut workers) = (folder.path().join("load.log"), Vec::new());
        for mut command in commands {
            let errors =
                File::options().create(true).append(true).open(&log).map_err(Stop::io("open", &log))?;
            command.stderr(errors);
            workers.push((command, None));
        }
        Ok(Self(workers))
    }

    /// Starts those that do not run.
    pub(crate) fn tend(&mut self) -> Result<(), Stop> {
        for (command, process) in &mut self.0 {
            if process.as_mut().is_none_or(|process| process.ended().is_some()) {
                let started = Process::spawn(command);
                *process = Some(started.map_err(|error| Stop::wrong(format!("a worker: {error}")))?);
            }
        }
        Ok(())
    }

    /// Lets them work.
    pub(crate) fn live(&mut self, time: Duration) -> Result<(), Stop> {
        let deadline = Instant::now() + time;
        loop {
            stop::check()?;
            self.tend()?;
            if Instant::now() >= deadline {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// `kill -9` for one of them.
    pub(crate) fn kill_one(&mut self, bench: &mut Bench) {
        let one = bench.within(0..self.0.len() as u64) as usize;
        self.0[one].1 = None;
    }
}
