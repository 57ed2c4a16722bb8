//! The calls. Invariant: a client that got no answer in time is not used again, since its connections may be dead.

use std::{ops::Range, time::Duration};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_store_remote::{Failure, Line, Lines, retry, within};
use tikv_client::{Config, Error, KvPair, ProtoRegionError, RawClient};

use crate::{
    address::{Address, Tls},
    keys::PART_BYTES,
};

/// How long one store may take, before the client asks PD whether another one leads.
const CALL_MAX: Duration = Duration::from_secs(5);
/// The largest answer: a journal entry, or a page of a listing.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// How many keys come at a time.
const PAGE: u32 = 1000;
/// How many keys are deleted by one call, and how many calls for one key each are under way.
const DELETED_AT_ONCE: usize = 256;
const DELETES: usize = 16;

/// A cluster of stores.
pub(crate) struct Server {
    pds: Vec<String>,
    pub(crate) prefix: String,
    place: String,
    tls: Option<Tls>,
    /// One client: it has a connection to each store, and all calls share it.
    clients: Lines<RawClient>,
}

impl Server {
    pub(crate) fn new(Address { pds, prefix, tls }: Address) -> Self {
        let place = format!("tikv://{}/{prefix}", pds.join(","));
        Self { pds, prefix, place, tls, clients: Lines::new(1) }
    }

    async fn connect(&self) -> Result<RawClient, Failure> {
        let mut config =
            Config::default().with_timeout(CALL_MAX).with_grpc_max_decoding_message_size(ANSWER_BYTES_MAX);
        if let Some(Tls { ca, cert, key }) = &self.tls {
            config = config.with_security(ca, cert, key);
        }
        let connected = within(0, RawClient::new_with_config(self.pds.clone(), config)).await;
        connected.ok_or_else(|| self.late())?.map_err(|error| self.failure(&error))
    }

    /// Makes a call that moves so many bytes.
    async fn ask<T, F>(&self, bytes: u64, call: impl FnOnce(RawClient) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let line: Line<RawClient> = self.clients.next(|| self.late(), || self.connect()).await?;
        let Some(answer) = within(bytes, call(line.connection.clone())).await else {
            line.give_up();
            return Err(self.late());
        };
        answer.map_err(|error| self.failure(&error))
    }

    /// Whether the cluster can be used now.
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        let key = format!("{}/check", self.prefix);
        // A cluster that is away is waited for once. One that is busy is asked again.
        self.clients.next(|| self.late(), || self.connect()).await?;
        self.put_new(key.clone(), b"klamm".to_vec()).await?;
        match retry(|| self.get(key.clone())).await? {
            Some(_) => Ok(()),
            None => {
                let text = format!("{}: it does not return a value just written", self.place);
                Err(Failure { text, refused: true })
            }
        }
    }

    /// Puts a value if the key is free; false if it is taken. It is asked again where an answer was lost, so the key may be taken by
    /// this value.
    pub(crate) async fn put_new(&self, key: String, value: Vec<u8>) -> Result<bool, Failure> {
        retry(|| self.put_new_once(key.clone(), value.clone())).await
    }

    async fn put_new_once(&self, key: String, value: Vec<u8>) -> Result<bool, Failure> {
        let bytes = value.len() as u64;
        let put = |client: RawClient| async move {
            client.with_atomic_for_cas().compare_and_swap(key, None, value).await
        };
        self.ask(bytes, put).await.map(|(_, is_new)| is_new)
    }

    /// Puts a value under a key that never has another one.
    pub(crate) async fn put(&self, key: String, value: Vec<u8>) -> Result<(), Failure> {
        let bytes = value.len() as u64;
        self.ask(bytes, |client| async move { client.put(key, value).await }).await
    }

    pub(crate) async fn get(&self, key: String) -> Result<Option<Vec<u8>>, Failure> {
        self.ask(PART_BYTES, |client| async move { client.get(key).await }).await
    }

    /// Deletes keys that were put by `put`.
    pub(crate) async fn delete(&self, keys: Vec<String>) -> Result<(), Failure> {
        for some in keys.chunks(DELETED_AT_ONCE) {
            self.ask(0, |client| async move { client.batch_delete(some.to_vec()).await }).await?;
        }
        Ok(())
    }

    /// Deletes keys that were put by `put_new`. The atomic mode takes one at a time.
    pub(crate) async fn delete_new(&self, keys: Vec<String>) -> Result<(), Failure> {
        let delete = |key: String| async move {
            let delete =
                |client: RawClient, key| async move { client.with_atomic_for_cas().delete(key).await };
            retry(|| self.ask(0, |client| delete(client, key.clone()))).await
        };
        stream::iter(keys).map(delete).buffer_unordered(DELETES).try_collect().await
    }

    /// All keys of a range, sorted, with their values.
    pub(crate) async fn pairs(&self, range: Range<String>) -> Result<Vec<(String, Vec<u8>)>, Failure> {
        let scan = |client: RawClient, range| async move { client.batch_scan([range], PAGE).await };
        self.pages(range, scan).await
    }

    /// All keys of a range, sorted.
    pub(crate) async fn keys(&self, range: Range<String>) -> Result<Vec<String>, Failure> {
        let scan = |client: RawClient, range| async move {
            let keys = client.batch_scan_keys([range], PAGE).await?;
            Ok(keys.into_iter().map(|key| KvPair(key, Vec::new())).collect())
        };
        Ok(self.pages(range, scan).await?.into_iter().map(|(key, _)| key).collect())
    }

    /// The client's plain `scan` begins again with the first of all keys when the last region has no more.
    async fn pages<F>(
        &self,
        range: Range<String>,
        scan: impl Fn(RawClient, Range<String>) -> F + Sync,
    ) -> Result<Vec<(String, Vec<u8>)>, Failure>
    where
        F: Future<Output = Result<Vec<KvPair>, Error>> + Send,
    {
        let (mut all, mut start) = (Vec::new(), range.start);
        loop {
            let page = || self.ask(0, |client| scan(client, start.clone()..range.end.clone()));
            let mut pairs: Vec<_> = retry(page).await?.into_iter().map(|KvPair(k, v)| (text(k), v)).collect();
            pairs.sort_unstable();
            let is_last = pairs.len() < PAGE as usize;
            // Each region gives so many. Behind the first ones of all, some may be missing.
            pairs.truncate(PAGE as usize);
            all.append(&mut pairs);
            match all.last() {
                Some((last, _)) if !is_last => start = format!("{last}\0"),
                _ => return Ok(all),
            }
        }
    }

    fn failure(&self, error: &Error) -> Failure {
        let (refused, what, advice) = explain(error);
        let what = what.replace(['\r', '\n'], " ");
        let stop = if advice.is_empty() { "" } else { "; " };
        Failure { text: format!("{}: {what}{stop}{advice}", self.place), refused }
    }

    fn late(&self) -> Failure {
        let text = format!("{}: no response in time; check the cluster's load and the network", self.place);
        Failure { text, refused: false }
    }
}

fn text(key: tikv_client::Key) -> String {
    String::from_utf8_lossy(&Vec::from(key)).into_owned()
}

/// Classifies an error of the TiKV client. Returns whether it is permanent, its message, and advice for the user.
///
/// The library has no codes for `KvError` and `InternalError`, so this function, and no other, matches their text.
fn explain(error: &Error) -> (bool, String, &'static str) {
    match error {
        Error::KvError { message } if message.contains("Api version in request does not match") => {
            (true, message.clone(), "name a cluster with storage.api-version = 1")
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
            explain(&errors[0])
        }
        // It says in which file of the client it comes from.
        Error::InternalError { message } => {
            let what = message.split_once("]: ").map_or(&**message, |(_, what)| what);
            let says = |words: [&str; 2]| words.iter().any(|words| what.contains(words));
            // Of the files for TLS.
            if says(["failed to open", "failed to load"]) {
                return (true, what.to_owned(), "correct the URL");
            }
            let is_away = says(["failed to respond", "failed to connect"]);
            (false, what.to_owned(), if is_away { "start PD, or correct the URL" } else { "" })
        }
        _ => (false, error.to_string(), ""),
    }
}
