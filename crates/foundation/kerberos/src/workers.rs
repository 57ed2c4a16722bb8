//! Runs the library's blocking calls on threads of their own, with a deadline.
//!
//! Invariant: a call holds its permit until it returns, even after its deadline, so a silent KDC can't accumulate threads. Tokio's blocking
//! pool is not used, because a runtime waits for that pool when it shuts down.

use std::{io, sync::Arc, thread, time::Duration};

use tokio::sync::{Semaphore, oneshot};

use crate::KerberosError;

/// A limit on concurrent calls.
#[derive(Debug, Clone)]
pub(crate) struct Workers(Arc<Semaphore>);

impl Workers {
    pub(crate) fn new(threads_max: usize) -> Self {
        Self(Arc::new(Semaphore::new(threads_max)))
    }

    /// Runs `call`. `wait_max` includes the wait for a permit, and a call whose caller has gone by then does not run.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        wait_max: Duration,
        call: impl FnOnce() -> Result<T, KerberosError> + Send + 'static,
    ) -> Result<T, KerberosError> {
        let (mut sender, receiver) = oneshot::channel();
        let permits = Arc::clone(&self.0);
        // A task waits in the caller's place, because a caller that is not polled would keep its permit.
        let dispatch = tokio::spawn(async move {
            let permit = tokio::select! { biased;
                () = sender.closed() => return Ok(()),
                permit = permits.acquire_owned() => permit,
            };
            let work = move || {
                drop(sender.send(call()));
                drop(permit);
            };
            thread::Builder::new().name("kerberos".to_owned()).spawn(work).map(drop)
        });
        let outcome = tokio::time::timeout(wait_max, async {
            dispatch.await??;
            receiver.await.map_err(io::Error::other)
        });
        outcome.await.map_err(|_| KerberosError::TimedOut(wait_max))?.map_err(KerberosError::Worker)?
    }
}
