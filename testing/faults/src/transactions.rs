//! The transactional load, `transactions.py`, with a checker of its own. It ends with its value.

use std::time::{Duration, Instant};

use klamm_checker::{Checker, Event, TxnEvent};

use crate::{
    bench::Bench,
    clients::python,
    folder::Folder,
    load::{Line, Load},
    stop::{Stop, wait_for},
};

/// A little longer than the load's own limits.
const FINISH_LIMIT: Duration = Duration::from_secs(180);
const SHOWN_MAX: usize = 20;

/// A running load of transactions.
pub(crate) struct Transactions {
    load: Load,
    checker: Checker,
    /// Errors that reached the application. Kafka's protocol permits them, so they are no anomalies.
    errors: Vec<String>,
    commits: u64,
    last_commit: Option<Instant>,
    pause: Duration,
    is_done: bool,
}

impl Transactions {
    pub(crate) fn start(bench: &Bench, folder: &Folder, addresses: &str) -> Result<Self, Stop> {
        let mut command = python(bench, "transactions.py");
        command.arg(addresses);
        Ok(Self {
            load: Load::spawn(command, &folder.path().join("load.log"))?,
            checker: Checker::default(),
            errors: Vec::new(),
            commits: 0,
            last_commit: None,
            pause: Duration::ZERO,
            is_done: false,
        })
    }

    /// Takes the events that have arrived, and waits for none. Pauses are as exact as these calls are frequent.
    pub(crate) fn drain(&mut self) -> Result<(), Stop> {
        while !self.is_done {
            match self.load.next(Instant::now())? {
                Some(Line::Event(Event::Refused { what })) => self.errors.push(what),
                Some(Line::Event(event)) => self.record(&event),
                Some(Line::Done) => self.is_done = true,
                Some(Line::End | Line::Acked(_)) => {}
                None => break,
            }
        }
        Ok(())
    }

    fn record(&mut self, event: &Event) {
        if matches!(event, Event::Txn(TxnEvent::CommitOk { .. })) {
            let now = Instant::now();
            let before = self.last_commit.replace(now).unwrap_or(now);
            self.pause = self.pause.max(now - before);
            self.commits += 1;
        }
        self.checker.record(event);
    }

    /// Whether a commit was acknowledged after that time.
    pub(crate) fn has_committed(&self, since: Instant) -> bool {
        self.last_commit.is_some_and(|last| last > since)
    }

    /// The longest time between two commits, since the last call.
    pub(crate) fn take_pause(&mut self) -> Duration {
        std::mem::take(&mut self.pause)
    }

    /// Ends the writing, waits for the last read, and prints the verdict and the client errors.
    pub(crate) fn finish(mut self) -> Result<(), Stop> {
        self.load.end();
        let done = wait_for(FINISH_LIMIT, || match self.drain() {
            Ok(()) => self.is_done.then_some(Ok(())),
            Err(why) => Some(Err(why)),
        })?;
        done.ok_or_else(|| Stop::Late(format!("the transactions are not read within {FINISH_LIMIT:?}")))??;
        let found = self.checker.finish();
        let (commits, anomalies, errors) = (self.commits, found.len(), self.errors.len());
        println!("  transactional load: {commits} commits, {anomalies} anomalies, {errors} client errors");
        for error in self.errors.iter().take(SHOWN_MAX) {
            println!("    {error}");
        }
        if found.is_empty() {
            return Ok(());
        }
        let shown: Vec<_> = found.iter().take(SHOWN_MAX).map(|each| format!("  {each}")).collect();
        Err(Stop::Broken(format!("transactions have {anomalies} anomalies:\n{}", shown.join("\n"))))
    }
}
