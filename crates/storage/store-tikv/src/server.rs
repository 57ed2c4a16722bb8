//! The calls to a TiKV cluster. Invariant: a client whose call timed out is never reused, since its connections may be dead.

use std::{ops::Range, time::Duration};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_store_remote::{Failure, RoundRobinPool, SharedConnection, retry, with_deadline};
use tikv_client::{Config, Error, KvPair, ProtoRegionError, RawClient};

use crate::{
    address::{ConnectionSettings, TlsFilePaths},
    keys::PART_BYTES,
};

/// The timeout of a request to one store. After it, the client queries PD for a new leader.
const STORE_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The size limit of a response, which may hold a journal entry or a page of a listing.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The number of keys in one page of a scan.
const SCAN_PAGE_KEYS: u32 = 1000;
/// The number of keys in one batch delete, and the number of concurrent single-key deletes.
const DELETE_BATCH_KEYS: usize = 256;
const CONCURRENT_DELETES: usize = 16;

/// A client of a TiKV cluster, with deadlines and error classification.
pub(crate) struct ClusterClient {
    pds: Vec<String>,
    pub(crate) prefix: String,
    display_url: String,
    tls: Option<TlsFilePaths>,
    /// A pool of one client. That client has a connection to each store, and all calls share it.
    clients: RoundRobinPool<RawClient>,
}

impl ClusterClient {
    pub(crate) fn new(ConnectionSettings { pds, prefix, tls }: ConnectionSettings) -> Self {
        let display_url = format!("tikv://{}/{prefix}", pds.join(","));
        Self { pds, prefix, display_url, tls, clients: RoundRobinPool::new(1) }
    }

    async fn connect(&self) -> Result<RawClient, Failure> {
        let mut config = Config::default()
            .with_timeout(STORE_REQUEST_TIMEOUT)
            .with_grpc_max_decoding_message_size(RESPONSE_BYTES_MAX);
        if let Some(TlsFilePaths { ca, cert, key }) = &self.tls {
            config = config.with_security(ca, cert, key);
        }
        let connected = with_deadline(0, RawClient::new_with_config(self.pds.clone(), config)).await;
        connected.ok_or_else(|| self.timeout_error())?.map_err(|error| self.failure(&error))
    }

    /// Runs a call that transfers `bytes` bytes, under a deadline.
    async fn execute<T, F>(&self, bytes: u64, call: impl FnOnce(RawClient) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let shared: SharedConnection<RawClient> =
            self.clients.next(|| self.timeout_error(), || self.connect()).await?;
        let Some(response) = with_deadline(bytes, call(shared.connection.clone())).await else {
            shared.mark_broken();
            return Err(self.timeout_error());
        };
        response.map_err(|error| self.failure(&error))
    }

    /// Checks that the cluster is usable, by writing and reading a probe key.
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        let key = format!("{}/check", self.prefix);
        // Connect outside the retry loops, so that an unreachable cluster costs only one deadline. Calls to a busy cluster are retried.
        self.clients.next(|| self.timeout_error(), || self.connect()).await?;
        self.put_if_absent(key.clone(), b"klamm".to_vec()).await?;
        match retry(|| self.get(key.clone())).await? {
            Some(_) => Ok(()),
            None => {
                let text = format!("{}: it does not return a value just written", self.display_url);
                Err(Failure { text, refused: true })
            }
        }
    }

    /// Puts a value if the key is absent, and returns false if the key exists. The call is retried after a lost response, so the existing
    /// value may be this call's own.
    pub(crate) async fn put_if_absent(&self, key: String, value: Vec<u8>) -> Result<bool, Failure> {
        retry(|| self.put_if_absent_once(key.clone(), value.clone())).await
    }

    async fn put_if_absent_once(&self, key: String, value: Vec<u8>) -> Result<bool, Failure> {
        let bytes = value.len() as u64;
        let put = |client: RawClient| async move {
            client.with_atomic_for_cas().compare_and_swap(key, None, value).await
        };
        self.execute(bytes, put).await.map(|(_, is_new)| is_new)
    }

    /// Puts a value unconditionally. Use it only for keys whose value never changes.
    pub(crate) async fn put(&self, key: String, value: Vec<u8>) -> Result<(), Failure> {
        let bytes = value.len() as u64;
        self.execute(bytes, |client| async move { client.put(key, value).await }).await
    }

    pub(crate) async fn get(&self, key: String) -> Result<Option<Vec<u8>>, Failure> {
        self.execute(PART_BYTES, |client| async move { client.get(key).await }).await
    }

    /// Deletes keys that were written by `put`.
    pub(crate) async fn delete(&self, keys: Vec<String>) -> Result<(), Failure> {
        for batch in keys.chunks(DELETE_BATCH_KEYS) {
            self.execute(0, |client| async move { client.batch_delete(batch.to_vec()).await }).await?;
        }
        Ok(())
    }

    /// Deletes keys that were written by `put_if_absent`. TiKV's atomic mode deletes only one key per call.
    pub(crate) async fn delete_atomic(&self, keys: Vec<String>) -> Result<(), Failure> {
        let delete = |key: String| async move {
            let delete =
                |client: RawClient, key| async move { client.with_atomic_for_cas().delete(key).await };
            retry(|| self.execute(0, |client| delete(client, key.clone()))).await
        };
        stream::iter(keys).map(delete).buffer_unordered(CONCURRENT_DELETES).try_collect().await
    }

    /// Returns all keys in a range with their values, sorted by key.
    pub(crate) async fn scan_pairs(&self, range: Range<String>) -> Result<Vec<(String, Vec<u8>)>, Failure> {
        let scan = |client: RawClient, range| async move { client.batch_scan([range], SCAN_PAGE_KEYS).await };
        self.scan_pages(range, scan).await
    }

    /// Returns all keys in a range, sorted.
    pub(crate) async fn keys(&self, range: Range<String>) -> Result<Vec<String>, Failure> {
        let scan = |client: RawClient, range| async move {
            let keys = client.batch_scan_keys([range], SCAN_PAGE_KEYS).await?;
            Ok(keys.into_iter().map(|key| KvPair(key, Vec::new())).collect())
        };
        Ok(self.scan_pages(range, scan).await?.into_iter().map(|(key, _)| key).collect())
    }

    /// Scans a range page by page. Callers pass a batch scan, because the client's plain `scan` wraps around to the first key when the last
    /// region is exhausted.
    async fn scan_pages<F>(
        &self,
        range: Range<String>,
        scan: impl Fn(RawClient, Range<String>) -> F + Sync,
    ) -> Result<Vec<(String, Vec<u8>)>, Failure>
    where
        F: Future<Output = Result<Vec<KvPair>, Error>> + Send,
    {
        let (mut all, mut start) = (Vec::new(), range.start);
        loop {
            let page = || self.execute(0, |client| scan(client, start.clone()..range.end.clone()));
            let mut pairs: Vec<_> =
                retry(page).await?.into_iter().map(|KvPair(k, v)| (key_to_string(k), v)).collect();
            pairs.sort_unstable();
            let is_last = pairs.len() < SCAN_PAGE_KEYS as usize;
            // The limit applies to each region, so keys may be missing after the first `SCAN_PAGE_KEYS` of the merged result.
            pairs.truncate(SCAN_PAGE_KEYS as usize);
            all.append(&mut pairs);
            match all.last() {
                Some((last, _)) if !is_last => start = format!("{last}\0"),
                _ => return Ok(all),
            }
        }
    }

    fn failure(&self, error: &Error) -> Failure {
        let (refused, message, advice) = classify_error(error);
        let message = message.replace(['\r', '\n'], " ");
        let separator = if advice.is_empty() { "" } else { "; " };
        Failure { text: format!("{}: {message}{separator}{advice}", self.display_url), refused }
    }

    fn timeout_error(&self) -> Failure {
        let text =
            format!("{}: no response in time; check the cluster's load and the network", self.display_url);
        Failure { text, refused: false }
    }
}

fn key_to_string(key: tikv_client::Key) -> String {
    String::from_utf8_lossy(&Vec::from(key)).into_owned()
}

/// Classifies an error of the TiKV client. Returns whether it is permanent, its message, and advice for the user.
///
/// The library has no codes for `KvError` and `InternalError`, so this function, and no other, matches their text.
fn classify_error(error: &Error) -> (bool, String, &'static str) {
    match error {
        Error::KvError { message } if message.contains("Api version in request does not match") => {
            (true, message.clone(), "use a cluster with storage.api-version = 1")
        }
        Error::KvError { message } => (false, message.clone(), ""),
        Error::RegionError(error) => {
            let ProtoRegionError { message, raft_entry_too_large, disk_full, .. } = &**error;
            let advice = match (raft_entry_too_large, disk_full) {
                (Some(_), _) => "set raftstore.raft-entry-max-size to 8MB or more",
                (_, Some(_)) => "free space on the disks of its stores",
                _ => "",
            };
            (raft_entry_too_large.is_some(), message.clone(), advice)
        }
        Error::MultipleKeyErrors(errors) | Error::ExtractedErrors(errors) if !errors.is_empty() => {
            classify_error(&errors[0])
        }
        // The message starts with a location in the client's source, which is removed here.
        Error::InternalError { message } => {
            let detail = message.split_once("]: ").map_or(&**message, |(_, detail)| detail);
            let contains_any = |words: [&str; 2]| words.iter().any(|words| detail.contains(words));
            // These errors are about the TLS files.
            if contains_any(["failed to open", "failed to load"]) {
                return (true, detail.to_owned(), "correct the URL");
            }
            let is_unreachable = contains_any(["failed to respond", "failed to connect"]);
            (false, detail.to_owned(), if is_unreachable { "start PD, or correct the URL" } else { "" })
        }
        _ => (false, error.to_string(), ""),
    }
}
