//! SIGTERM and SIGINT: the first asks a command to end in good order, the next one ends it at once. SIGHUP asks a broker to look at its
//! files again.

use std::time::Duration;

use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    time::timeout,
};

use super::Stop;

/// The signal that does not end a broker.
pub(super) const HANG_UP: &str = "SIGHUP";
/// How long a start may go on after SIGTERM.
const START_GRACE: Duration = Duration::from_secs(5);

/// The signals that end a program. While this exists, and after it, they do nothing by themselves.
pub(super) struct Signals {
    term: Signal,
    int: Signal,
    hang_up: Signal,
}

impl Signals {
    pub(super) fn new() -> Result<Self, Stop> {
        let listen =
            |kind| signal(kind).map_err(|error| Stop::failed(format!("can't wait for signals: {error}")));
        Ok(Self {
            term: listen(SignalKind::terminate())?,
            int: listen(SignalKind::interrupt())?,
            hang_up: listen(SignalKind::hangup())?,
        })
    }

    /// Waits for the next one, and gives its name. Dropping the future loses none.
    pub(super) async fn next(&mut self) -> &'static str {
        tokio::select! { biased;
            _ = self.term.recv() => "SIGTERM",
            _ = self.int.recv() => "SIGINT",
            _ = self.hang_up.recv() => HANG_UP,
        }
    }

    /// Runs a broker's start, near whose end clients are served already. The result still has the signals that came meanwhile.
    pub(super) async fn after<T>(start: impl Future<Output = T>) -> Result<(T, Self), Stop> {
        let (kept, mut watched) = (Self::new()?, Self::new()?);
        let given_up = async {
            tokio::select! { biased;
                _ = watched.int.recv() => {}
                _ = watched.term.recv() => {
                    let _ = timeout(START_GRACE, watched.int.recv()).await;
                }
            }
        };
        tokio::select! { biased;
            started = start => Ok((started, kept)),
            () = given_up => Err(Stop::failed("a signal ended the broker before it had started")),
        }
    }
}
