//! Opens connections to the host that accepts writes. Invariant: a commit whose wait for the standby was cancelled is never reported as a
//! success.

use std::{
    future::poll_fn,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
};

use deadpool::managed::{Manager, Metrics, RecycleError, RecycleResult};
use deadpool_postgres::ClientWrapper;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use klamm_store_remote::{Failure, read_password};
use tokio::time::timeout;
use tokio_postgres::{
    AsyncMessage,
    error::{DbError, SqlState},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::{
    address::{Address, NEXT_HOST_DELAY},
    failure::failure,
    session::Session,
};

/// Creates the sessions of the connection pool.
pub(crate) struct Connector {
    address: Address,
    /// The index of the host to try first, modulo the number of hosts.
    first: AtomicUsize,
    was_crowded: AtomicBool,
}

impl Connector {
    pub(crate) fn new(address: Address) -> Self {
        Self { address, first: AtomicUsize::new(0), was_crowded: AtomicBool::new(false) }
    }

    /// Returns whether the server has had no connection to spare since the last call.
    pub(crate) fn take_crowded(&self) -> bool {
        self.was_crowded.swap(false, Ordering::Relaxed)
    }

    async fn connect(&self, host: usize) -> Result<Session, Failure> {
        let mut config = self.address.hosts[host].clone();
        if let Some(file) = &self.address.password_file {
            config.password(read_password(&self.address.display_url, file).await?);
        }
        let tls = MakeRustlsConnect::new(self.address.current_tls());
        let connected = Box::pin(config.connect(tls)).await;
        if connected.as_ref().is_err_and(|error| error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS)) {
            self.was_crowded.store(true, Ordering::Relaxed);
        }
        let (client, mut connection) =
            connected.map_err(|error| failure(&self.address.display_url, &error))?;
        let task = tokio::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
                if matches!(&message, AsyncMessage::Notice(notice) if is_unreplicated_commit_warning(notice))
                {
                    // The server reports success next. Closing the connection makes the outcome unknown instead.
                    break;
                }
            }
        });
        let session = Session::start(ClientWrapper::new(client, task), &self.address).await?;
        self.first.store(host + usize::from(self.address.balances_load), Ordering::Relaxed);
        Ok(session)
    }
}

/// Returns whether a notice is the warning that a commit stopped waiting for the standby. That warning has no SQLSTATE of its own, and its
/// text may be translated.
fn is_unreplicated_commit_warning(notice: &DbError) -> bool {
    notice.routine() == Some("SyncRepWaitForLSN")
        || notice.message().contains("wait for synchronous replication")
}

impl Manager for Connector {
    type Type = Session;
    type Error = Failure;

    /// Connects to the first host that accepts writes. A hung host may still accept TCP connections, so after `NEXT_HOST_DELAY` the next host
    /// is tried concurrently.
    async fn create(&self) -> Result<Session, Failure> {
        let (count, first) = (self.address.hosts.len(), self.first.load(Ordering::Relaxed));
        let (mut attempts, mut failures) = (FuturesUnordered::new(), Vec::new());
        let mut hosts = first..first + count;
        while failures.len() < count {
            if let Some(host) = hosts.next() {
                attempts.push(self.connect(host % count));
            }
            match timeout(NEXT_HOST_DELAY, attempts.next()).await {
                Ok(Some(Ok(session))) => return Ok(session),
                Ok(Some(Err(failure))) => failures.push(failure),
                Ok(None) | Err(_) => {}
            }
        }
        // Report a refusal, which is more informative than a host that is down. It is permanent only if all hosts refused, because a host
        // that is down may be the next primary.
        let refused = failures.iter().all(|failure| failure.refused);
        let reported = failures.into_iter().max_by_key(|failure| failure.refused).expect("there is a host");
        Err(Failure { refused, ..reported })
    }

    async fn recycle(&self, session: &mut Session, _: &Metrics) -> RecycleResult<Failure> {
        if session.is_closed() { Err(RecycleError::message("the connection is closed")) } else { Ok(()) }
    }
}
