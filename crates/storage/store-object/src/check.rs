//! Checks that a store offers the guarantees that journals need: conditional creates, and strongly consistent reads and listings.
//!
//! The full check writes one name several times, which takes seconds on stores that allow one write per name per second (GCS, R2). Brokers
//! also use the check as a health probe with a short deadline, so after one pass it only writes and reads a new name.
//!
//! Some implementations of S3 evaluate a put's condition and store its object in separate steps. A plain race often misses that, so the
//! check forces its puts to [`Overlap`], and also refuses the versions that are known for it.

use std::{pin::pin, sync::atomic::Ordering, time::Duration};

use bytes::Bytes;
use futures_util::future::{Either, join_all, select};
use klamm_env::{Clock as _, Entropy, OsClock, OsEntropy};
use klamm_store::{ConnectError, Request, Small, flatten};
use object_store::{Error, ObjectMeta, PutMode, PutOptions, path::Path};
use tokio::time::{sleep, timeout};

use crate::{
    address::StoreKind,
    backend::ObjectBackend,
    client::backoff,
    failure::{Failure, advice, reclassify_conflict},
    overlap::Overlap,
    probes::Probe,
};

/// The number of concurrent conditional puts of one name, of which at most one may succeed.
const RACING_PUTS: u8 = 4;
/// How long the racing puts' bodies are withheld after the server has responded to a later request.
const OVERLAP_MARGIN: Duration = Duration::from_millis(10);
/// The longest time for which the bodies are withheld. A server with few workers responds to no later request before it has them.
const OVERLAP_TIMEOUT: Duration = Duration::from_secs(1);
/// The first version of SeaweedFS whose conditional puts are atomic (seaweedfs/seaweedfs#8802).
const SEAWEEDFS_VERSION_MIN: (u32, u32) = (4, 18);
/// The most attempts for a put that keeps failing without taking effect.
const PUT_ATTEMPTS_MAX: u32 = 8;
/// How long a failing source of credentials is retried. A pod's metadata service may start after the pod.
const CREDENTIALS_RETRY_TIMEOUT: Duration = Duration::from_secs(4);

/// The age, by the store's clock, at which another process's probe counts as abandoned.
const ABANDONED_AFTER_S: i64 = 600;

const IGNORES_CONDITIONS: &str = "it overwrites objects that must not exist (If-None-Match), so brokers would overwrite each other's data: \
                                  use a store with conditional puts";

/// Parses a `Server` header such as `SeaweedFS 30GB 4.09`.
fn seaweedfs_version(server: &str) -> Option<(u32, u32)> {
    let (major, minor) =
        server.strip_prefix("SeaweedFS ")?.split(' ').find_map(|word| word.split_once('.'))?;
    major.parse().ok().zip(minor.parse().ok())
}

impl ObjectBackend {
    pub(crate) async fn check_store(&self) -> Result<(), ConnectError> {
        let entropy: &dyn Entropy = &OsEntropy;
        let random = u128::from_be_bytes(entropy.bytes16());
        let folder = self.folder("check").join(format!("{random:032x}"));
        let (first, raced) = (folder.clone().join("first"), folder.clone().join("raced"));
        let is_verified = self.is_verified.load(Ordering::Relaxed);
        let paths = [first.clone()].into_iter().chain((!is_verified).then(|| raced.clone())).collect();
        let mut probe = Probe { leftovers: &self.leftovers, client: &self.client, paths };
        // Send the first put alone, so that invalid credentials cost one failed request.
        self.create(&first, 0).await?;
        if is_verified {
            return self.read_and_delete(&first, probe).await;
        }
        let verified = self.verify_conditional_puts(&folder, &first, &raced).await;
        let deleted = self.client.delete(&probe.paths).await.map(|()| probe.paths.clear());
        let abandoned = verified?;
        deleted.map_err(|failure| self.advice(&failure))?;
        if !abandoned.is_empty() && self.client.delete_once(&abandoned).await.is_err() {
            probe.paths = abandoned;
        }
        self.is_verified.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Reads and deletes an object that was just put, without waiting for a rate limit.
    async fn read_and_delete(&self, path: &Path, mut probe: Probe<'_>) -> Result<(), ConnectError> {
        let read = self.read(path).await;
        match self.client.delete_once(&probe.paths).await {
            Ok(()) => probe.paths.clear(),
            Err(failure) if failure.refused() => return Err(self.advice(&failure)),
            Err(_) => {}
        }
        read.map(drop)
    }

    /// Checks that exactly one of several conditional puts of a name succeeds, and that its object can be read and listed and is not
    /// overwritten. `first` must already exist. Returns the objects of checks that were abandoned.
    async fn verify_conditional_puts(
        &self,
        folder: &Path,
        first: &Path,
        raced: &Path,
    ) -> Result<Vec<Path>, ConnectError> {
        // These do not overlap, because a racing put could take the connection that MinIO closes after it has refused the other one.
        let winner = self.race_conditional_puts(raced, first).await;
        let overwrote = self.create(first, 1).await;
        if matches!(overwrote, Ok(true)) {
            return Err(self.refused(IGNORES_CONDITIONS));
        }
        let winner = winner?;
        overwrote?;
        for (path, number) in [(first, Some(0)), (raced, winner)] {
            let found = self.read(path).await?;
            if number.is_some_and(|number| found != [number][..]) {
                return Err(self.refused(IGNORES_CONDITIONS));
            }
        }
        let listed = self
            .client
            .list(&self.folder("check"), None, Some)
            .await
            .map_err(|failure| self.advice(&failure))?;
        let (own, others): (Vec<_>, Vec<_>) =
            listed.into_iter().partition(|object| object.location.prefix_matches(folder));
        let [latest, _] = &own[..] else {
            return Err(self.refused(
                "it does not list an object just written: use a store with strongly consistent listings",
            ));
        };
        let is_abandoned = |object: &ObjectMeta| {
            let is_probe = matches!(object.location.filename(), Some("first" | "raced"));
            is_probe && (latest.last_modified - object.last_modified).num_seconds() > ABANDONED_AFTER_S
        };
        Ok(others.into_iter().filter(is_abandoned).map(|object| object.location).collect())
    }

    /// Sends concurrent creates of `path`, and returns the number of the one that succeeded. A create that is rejected for contention
    /// counts as lost. `existing` is any other object.
    async fn race_conditional_puts(&self, path: &Path, existing: &Path) -> Result<Option<u8>, ConnectError> {
        let overlap = Overlap::default();
        let puts = join_all((1..=RACING_PUTS).map(|number| self.create_overlapping(path, number, &overlap)));
        let results = match select(puts, pin!(self.release_bodies(&overlap, existing))).await {
            Either::Left((results, _)) => results,
            Either::Right(((), puts)) => puts.await,
        };
        let winners: Vec<u8> = results.iter().flatten().flatten().copied().collect();
        if winners.len() > 1 {
            return Err(self.refused(
                "several concurrent puts of one new name succeed (If-None-Match), so brokers would overwrite each other's data: \
                 upgrade the server, or use a store with atomic conditional puts",
            ));
        }
        if overlap.server().and_then(seaweedfs_version).is_some_and(|version| version < SEAWEEDFS_VERSION_MIN)
        {
            let (major, minor) = SEAWEEDFS_VERSION_MIN;
            return Err(self.refused(&format!(
                "SeaweedFS before {major}.{minor} has no atomic conditional puts, so brokers would overwrite each other's data: \
                 upgrade the server"
            )));
        }
        if let Some(failure) =
            results.into_iter().filter_map(Result::err).find(|failure| !failure.is_contended())
        {
            return Err(self.advice(&failure));
        }
        match winners.first() {
            Some(winner) => Ok(Some(*winner)),
            // A conflict can reject all the concurrent creates.
            None => Ok(self.create(path, 0).await?.then_some(0)),
        }
    }

    /// Sends one create of a race, and returns its number if it succeeded. It is not hedged, because a rejected hedge could hide a winner.
    async fn create_overlapping(
        &self,
        path: &Path,
        number: u8,
        overlap: &Overlap,
    ) -> Result<Option<u8>, Failure> {
        let (store, mut options) = (self.client.store(), PutOptions::from(PutMode::Create));
        if self.address.kind == StoreKind::S3 {
            options.extensions.insert(overlap.clone());
        }
        let put = store.put_opts(path, vec![number].into(), options);
        match self.client.call_with_deadline("put", 1, put).await?.map_err(reclassify_conflict) {
            Ok(_) => Ok(Some(number)),
            Err(Error::AlreadyExists { .. }) => Ok(None),
            Err(error) => Err(Failure::new("put", error)),
        }
    }

    /// Releases the racing puts' bodies when the server has had time to evaluate their conditions. A read that is sent after their headers
    /// measures that time, so the wait grows with the server's distance and load.
    async fn release_bodies(&self, overlap: &Overlap, existing: &Path) {
        let evaluated = async {
            overlap.wait_until_started(RACING_PUTS).await;
            // The read after the race reports any failure.
            let _ = self.read(existing).await;
            sleep(OVERLAP_MARGIN).await;
        };
        let _ = timeout(OVERLAP_TIMEOUT, evaluated).await;
        overlap.release();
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
