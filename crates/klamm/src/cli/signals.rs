//! Signal handling. The first SIGTERM or SIGINT stops a command gracefully, and the second stops it immediately. SIGHUP makes a broker
//! reload its files.

use std::time::Duration;

use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    time::timeout,
};

use super::CliError;

/// The name of the signal that reloads a broker's configuration instead of stopping it.
pub(super) const SIGHUP_NAME: &str = "SIGHUP";
/// The time for which a broker's startup may continue after SIGTERM.
const STARTUP_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Listeners for SIGTERM, SIGINT and SIGHUP. Once this is created, these signals no longer terminate the process, even after it is dropped.
pub(super) struct Signals {
    term: Signal,
    int: Signal,
    hang_up: Signal,
}

impl Signals {
    pub(super) fn new() -> Result<Self, CliError> {
        let listen =
            |kind| signal(kind).map_err(|error| CliError::failed(format!("can't wait for signals: {error}")));
        Ok(Self {
            term: listen(SignalKind::terminate())?,
            int: listen(SignalKind::interrupt())?,
            hang_up: listen(SignalKind::hangup())?,
        })
    }

    /// Waits for the next signal, and returns its name. Cancel-safe.
    pub(super) async fn next(&mut self) -> &'static str {
        tokio::select! { biased;
            _ = self.term.recv() => "SIGTERM",
            _ = self.int.recv() => "SIGINT",
            _ = self.hang_up.recv() => SIGHUP_NAME,
        }
    }

    /// Runs a broker's startup, which SIGINT aborts immediately and SIGTERM after `STARTUP_GRACE_PERIOD`. Clients are already served near the end of
    /// the startup, so the returned listeners retain the signals that arrived during it.
    pub(super) async fn run_interruptible_startup<T>(
        start: impl Future<Output = T>,
    ) -> Result<(T, Self), CliError> {
        let (retained, mut watched) = (Self::new()?, Self::new()?);
        let aborted = async {
            tokio::select! { biased;
                _ = watched.int.recv() => {}
                _ = watched.term.recv() => {
                    let _ = timeout(STARTUP_GRACE_PERIOD, watched.int.recv()).await;
                }
            }
        };
        tokio::select! { biased;
            started = start => Ok((started, retained)),
            () = aborted => Err(CliError::failed("a signal ended the broker before it had started")),
        }
    }
}
