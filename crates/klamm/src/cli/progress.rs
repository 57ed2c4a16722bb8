//! Paces the polls of a waiting command, and prints its progress on standard error: one updating line on a terminal, and occasional lines
//! otherwise.

use std::{
    io::{IsTerminal as _, Write as _},
    time::Duration,
};

use klamm_env::Backoff;
use klamm_node::Env;
use klamm_text_files::printable;

/// The delay between polls. It starts short, so that the command returns soon after short work.
const POLL_BACKOFF: Backoff = Backoff::BROKER;
/// The interval between progress lines if standard error is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The escape sequence that returns to the start of the line and erases it.
const ERASE_LINE: &str = "\r\x1b[K";

/// The state of a polling wait. Dropping it erases its progress line from the terminal.
pub(super) struct ProgressPoller {
    env: Env,
    deadline: Option<Duration>,
    polls: u32,
    logged_at: Duration,
    is_shown: bool,
}

impl ProgressPoller {
    pub(super) fn new(env: &Env, limit: Option<Duration>) -> Self {
        let now = env.clock.monotonic();
        let deadline = limit.map(|limit| now + limit);
        Self { env: env.clone(), deadline, polls: 0, logged_at: now, is_shown: false }
    }

    /// Shows the progress line, and sleeps until the next poll. Returns false immediately if the deadline has passed.
    pub(super) async fn wait_for_next_poll(&mut self, line: &str) -> bool {
        let now = self.env.clock.monotonic();
        let remaining = self.deadline.map_or(Duration::MAX, |deadline| deadline.saturating_sub(now));
        if remaining.is_zero() {
            return false;
        }
        self.show(line);
        self.polls = self.polls.saturating_add(1);
        tokio::time::sleep(POLL_BACKOFF.delay(self.polls).min(remaining)).await;
        true
    }

    pub(super) fn show(&mut self, line: &str) {
        let (mut stderr, now) = (std::io::stderr(), self.env.clock.monotonic());
        if stderr.is_terminal() {
            // Turn line wrapping off, because a wrapped line could not be erased.
            let _ = write!(stderr, "{ERASE_LINE}\x1b[?7l{}\x1b[?7h", printable(line));
            self.is_shown = true;
        } else if now >= self.logged_at + LOG_INTERVAL {
            let _ = writeln!(stderr, "{}", printable(line));
            self.logged_at = now;
        }
    }

    /// Erases the progress line, so that a message can follow.
    pub(super) fn erase(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            let _ = write!(std::io::stderr(), "{ERASE_LINE}");
        }
    }
}

impl Drop for ProgressPoller {
    fn drop(&mut self) {
        self.erase();
    }
}
