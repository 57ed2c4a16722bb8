//! Checks that a store offers the guarantees that journals need: conditional creates, and strongly consistent reads and listings.
//!
//! The full check writes one name several times, which takes seconds on stores that allow one write per name per second (GCS, R2). Brokers
//! also use the check as a health probe with a short deadline, so after one pass it only writes and reads a new name.

use std::{slice, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures_util::future::{join, join_all};
use klamm_env::{Clock as _, Entropy, OsClock, OsEntropy};
use klamm_store::{ConnectError, Request, Small, flatten};
use object_store::path::Path;
use tokio::time::sleep;

use crate::{
    address::StoreKind,
    backend::ObjectBackend,
    client::backoff,
    failure::{Failure, advice},
};

/// The number of concurrent conditional puts of one name, of which at most one may succeed.
const RACING_PUTS: u8 = 4;
/// The most attempts for a put that keeps failing without taking effect.
const PUT_ATTEMPTS_MAX: u32 = 8;
/// How long a failing source of credentials is retried. A pod's metadata service may start after the pod.
const CREDENTIALS_RETRY_TIMEOUT: Duration = Duration::from_secs(4);

impl ObjectBackend {
    pub(crate) async fn check_store(&self) -> Result<(), ConnectError> {
        let entropy: &dyn Entropy = &OsEntropy;
        let random = u128::from_be_bytes(entropy.bytes16());
        let folder = self.folder("check").join(format!("{random:032x}"));
        let (first, raced) = (folder.clone().join("first"), folder.clone().join("raced"));
        // Send the first put alone, so that invalid credentials cost one failed request, and an unresponsive store gets no cleanup
        // requests.
        self.create(&first, 0).await?;
        if self.is_verified.load(Ordering::Relaxed) {
            return self.probe_read_and_delete(first).await;
        }
        let verified = self.verify_conditional_puts(&folder, &first, &raced).await;
        let deleted = self.client.delete(&[first, raced]).await;
        verified.and(deleted.map_err(|failure| self.advice(&failure)))?;
        self.is_verified.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Reads and deletes an object that was just put, without waiting for a rate limit.
    async fn probe_read_and_delete(&self, path: Path) -> Result<(), ConnectError> {
        let read = self.read(&path).await;
        if let Err(failure) = self.client.delete_once(slice::from_ref(&path)).await {
            if failure.refused() {
                return Err(self.advice(&failure));
            }
            let client = self.client.clone();
            tokio::spawn(async move {
                if let Err(failure) = client.delete(slice::from_ref(&path)).await {
                    tracing::warn!(
                        "the probe object {path} stays in the store, and may be deleted: {failure}"
                    );
                }
            });
        }
        read.map(drop)
    }

    /// Checks that exactly one of several conditional puts of a name succeeds, and that its object can be read and listed and is not
    /// overwritten. `first` must already exist.
    async fn verify_conditional_puts(
        &self,
        folder: &Path,
        first: &Path,
        raced: &Path,
    ) -> Result<(), ConnectError> {
        let (overwrote, winners) = join(self.create(first, 1), self.race_conditional_puts(raced)).await;
        let winners = winners?;
        let mut overwrites = overwrote? || winners.len() > 1;
        for (path, number) in [(first, Some(0)), (raced, winners.first().copied())] {
            let found = self.read(path).await?;
            overwrites |= number.is_some_and(|number| found != [number][..]);
        }
        if overwrites {
            return Err(self.refused(
                "it overwrites objects that must not exist (If-None-Match), so brokers would overwrite each other's data: \
                 use a store with conditional puts",
            ));
        }
        let listed = self.client.list(folder, None, |object| Some(object.location)).await;
        if listed.map_err(|failure| self.advice(&failure))?.len() != 2 {
            return Err(self.refused(
                "it does not list an object just written: use a store with strongly consistent listings",
            ));
        }
        Ok(())
    }

    /// Sends concurrent creates of one name, and returns the numbers of those that succeeded. A create that is rejected for contention
    /// counts as lost.
    async fn race_conditional_puts(&self, path: &Path) -> Result<Vec<u8>, ConnectError> {
        let puts = (1..=RACING_PUTS).map(|number| self.client.create(path, vec![Bytes::from(vec![number])]));
        let mut winners = Vec::new();
        for (number, put) in (1..=RACING_PUTS).zip(join_all(puts).await) {
            match put {
                Ok(won) => winners.extend(won.then_some(number)),
                Err(failure) if failure.is_contended() => {}
                Err(failure) => return Err(self.advice(&failure)),
            }
        }
        // A conflict can reject all the concurrent creates.
        if winners.is_empty() && self.create(path, 0).await? {
            winners.push(0);
        }
        Ok(winners)
    }

    /// Creates an object if it is absent, and returns true if it was. Retries only the failures that certainly wrote nothing.
    async fn create(&self, path: &Path, number: u8) -> Result<bool, ConnectError> {
        let clock = OsClock::new();
        let (deadline, mut failed) = (clock.monotonic() + CREDENTIALS_RETRY_TIMEOUT, 0);
        loop {
            let failure = match self.client.create(path, vec![Bytes::from(vec![number])]).await {
                Ok(was_free) => return Ok(was_free),
                Err(failure) => failure,
            };
            failed += 1;
            let awaits_credentials = !self.has_sent_put() && (failed == 1 || clock.monotonic() < deadline);
            if failed == PUT_ATTEMPTS_MAX
                || failure.refused()
                || !(failure.is_contended() || awaits_credentials)
            {
                return Err(self.advice(&failure));
            }
            sleep(backoff(&failure, failed)).await;
        }
    }

    async fn read(&self, path: &Path) -> Result<Bytes, ConnectError> {
        match self.client.get(path, None, u64::MAX).await.map_err(|failure| self.advice(&failure))? {
            Small::Value(Some(found)) => Ok(flatten(found)),
            _ => Err(self.refused(
                "it does not return an object just written: use a store with strongly consistent reads",
            )),
        }
    }

    /// Returns true if a put has been sent to the bucket. Any failure before that comes from the source of credentials.
    fn has_sent_put(&self) -> bool {
        self.usage.as_ref().is_none_or(|usage| usage.count(Request::Put).requests > 0)
    }

    fn refused(&self, reason: &str) -> ConnectError {
        ConnectError::Refused(format!("{}: {reason}", self.address))
    }

    fn advice(&self, failure: &Failure) -> ConnectError {
        let sent = self.has_sent_put();
        if !sent && !self.has_credentials && !failure.is_transient_response() {
            let variables = match self.address.kind {
                StoreKind::S3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE",
                StoreKind::Gcs => "GOOGLE_APPLICATION_CREDENTIALS",
                StoreKind::Azure => "AZURE_STORAGE_ACCOUNT_KEY",
                StoreKind::Folder => unreachable!("a folder needs none"),
            };
            let cause = failure.cause();
            return self
                .refused(&format!("there are no credentials: set {variables} (the machine's own: {cause})"));
        }
        let context = if sent { "" } else { "the source of credentials: " };
        match advice(failure) {
            ConnectError::Refused(reason) => self.refused(&format!("{context}{reason}")),
            ConnectError::Unreachable(reason) => {
                ConnectError::Unreachable(format!("{}: {context}{reason}", self.address))
            }
        }
    }
}
