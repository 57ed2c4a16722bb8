//! Decides from the configuration which store holds which data. This module does no I/O.
//!
//! *meta* holds the cluster's topics and the consumer groups. *log* holds records: there is one store for each storage class, or several
//! directories, and topics that do not choose a class use the first one. *index* holds snapshots and the indexes of segments.
//! *journal* holds the newest entries of the shards in object stores.

use std::{
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
};

use klamm_model::StorageClass;

use super::replication::RaftClusterConfig;
use crate::Config;

/// The location of a store, parsed from its URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StoreLocation {
    /// This process's memory.
    Memory,
    /// A directory on this machine.
    Folder(PathBuf),
    /// An object store, a database or the brokers' replicated disks, with its storage class and URL.
    Remote(StorageClass, String),
}

/// The stores that a broker uses for metadata, records and indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StorePlan {
    pub(crate) meta: StoreLocation,
    /// The stores for records. There is at least one, and only directories may share a storage class.
    pub(crate) logs: Vec<StoreLocation>,
    pub(crate) index: StoreLocation,
    /// The database in which the journals of object stores continue.
    pub(crate) journal: Option<StoreLocation>,
    /// The Raft cluster, if any data is stored on the brokers' own disks.
    pub(crate) cluster: Option<RaftClusterConfig>,
}

/// The reason why the configured stores are invalid. The text says how to fix them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PlanError(pub(super) String);

/// The URL prefix of an object store in which SlateDB stores indexes.
const SLATEDB_PREFIX: &str = "slatedb+";

/// The URL prefix of an object store that is the remote tier behind the brokers' own disks.
const TIERED_PREFIX: &str = "tiered+";

/// The URL prefix of a broker's data directory in a cluster on the brokers' own disks, such as that of [`Config::cluster_brokers`].
pub(super) const REPLICATED_PREFIX: &str = "replicated:";

const SCHEMES: [(&str, StorageClass); 12] = [
    ("s3", StorageClass::Object),
    ("gs", StorageClass::Object),
    ("az", StorageClass::Object),
    ("redis", StorageClass::Redis),
    ("rediss", StorageClass::Redis),
    ("valkey", StorageClass::Redis),
    ("postgres", StorageClass::Postgres),
    ("postgresql", StorageClass::Postgres),
    ("tikv", StorageClass::Tikv),
    ("slatedb+s3", StorageClass::Object),
    ("slatedb+gs", StorageClass::Object),
    ("slatedb+az", StorageClass::Object),
];

const MULTI_HOST_SCHEMES: [&str; 3] = ["tikv://", "postgres://", "postgresql://"];

/// Whether a URL names the remote tier of the storage class `tiered`.
pub(super) fn is_tiered(url: &str) -> bool {
    url.starts_with(TIERED_PREFIX)
}

/// Returns the URL of the object store in a `tiered+` URL.
pub(super) fn tiered_object_url(url: &str) -> Result<String, PlanError> {
    let object_url = url.strip_prefix(TIERED_PREFIX).unwrap_or_default();
    match StoreLocation::parse(object_url) {
        Ok(StoreLocation::Folder(folder)) => Ok(folder_url(&folder)),
        Ok(StoreLocation::Remote(StorageClass::Object, _)) if !is_slatedb(object_url) => {
            Ok(object_url.to_owned())
        }
        _ => Err(PlanError(format!(
            "{TIERED_PREFIX} must be followed by an object store, such as {TIERED_PREFIX}s3://BUCKET/PREFIX"
        ))),
    }
}

/// Converts a directory to a `file://` URL with an absolute path, which the object store backend needs.
pub(super) fn folder_url(path: &Path) -> String {
    format!("file://{}", std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display())
}

/// Whether a URL names SlateDB.
pub(super) fn is_slatedb(url: &str) -> bool {
    url.starts_with(SLATEDB_PREFIX)
}

impl StoreLocation {
    /// Parses a store URL.
    pub(crate) fn parse(url: &str) -> Result<Self, PlanError> {
        let url = url.trim();
        if let "memory" | "memory:" | "memory://" = url {
            return Ok(Self::Memory);
        }
        if let Some(folder) = url.strip_prefix("file:") {
            let folder = folder.strip_prefix("//").unwrap_or(folder);
            if !folder.is_empty() {
                return Ok(Self::Folder(folder.into()));
            }
        }
        if is_tiered(url) {
            return tiered_object_url(url).map(|_| Self::Remote(StorageClass::Tiered, url.to_owned()));
        }
        if url.starts_with(REPLICATED_PREFIX) {
            return Ok(Self::Remote(StorageClass::Replicated, url.to_owned()));
        }
        if url.strip_prefix("slatedb+file:").is_some_and(|folder| !folder.is_empty()) {
            return Ok(Self::Remote(StorageClass::Object, url.to_owned()));
        }
        let scheme = url.split_once("://").map(|(scheme, _)| scheme);
        match SCHEMES.iter().find(|(known, _)| Some(*known) == scheme) {
            Some((_, class)) => Ok(Self::Remote(*class, url.to_owned())),
            None => Err(PlanError(format!(
                "{} is not a store URL; expected memory:, file:DIR, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, \
                 az://CONTAINER/PREFIX, redis://HOST:PORT, postgres://USER@HOST/DATABASE or tikv://PD:2379/PREFIX",
                without_secrets(url).escape_debug()
            ))),
        }
    }

    /// Returns the location for the replicated disks of a cluster's brokers. `folder` is this broker's data directory.
    pub(super) fn replicated(folder: &Path) -> Self {
        Self::Remote(StorageClass::Replicated, format!("{REPLICATED_PREFIX}{}", folder.display()))
    }

    /// Whether brokers on other machines can reach this store.
    fn is_shared(&self) -> bool {
        matches!(self, Self::Remote(_, url) if !url.starts_with("slatedb+file:"))
    }

    /// Returns the URL if this is an object store.
    pub(super) fn bucket_url(&self) -> Option<&String> {
        match self {
            Self::Remote(StorageClass::Object, url) => Some(url),
            Self::Remote(..) | Self::Folder(_) | Self::Memory => None,
        }
    }

    /// Returns the storage class of topics in this store.
    pub(crate) fn class(&self) -> StorageClass {
        match self {
            Self::Memory => StorageClass::Memory,
            Self::Folder(_) => StorageClass::Disk,
            Self::Remote(class, _) => *class,
        }
    }
}

impl fmt::Display for StoreLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory => f.write_str("memory:"),
            Self::Folder(folder) => write!(f, "{}", folder.display()),
            Self::Remote(_, url) => f.write_str(&without_secrets(url)),
        }
    }
}

/// Splits a comma-separated list of URLs. The URLs of some stores contain commas themselves, between hosts.
fn split_urls(text: &str) -> Vec<String> {
    let mut urls = Vec::<String>::new();
    for url in text.split(',').map(str::trim).filter(|url| !url.is_empty()) {
        let is_address =
            !url.contains("://") && !url.starts_with("file:") && !matches!(url, "memory" | "memory:");
        match urls.last_mut() {
            Some(last) if is_address && MULTI_HOST_SCHEMES.iter().any(|scheme| last.starts_with(scheme)) => {
                last.push(',');
                last.push_str(url);
            }
            _ => urls.push(url.to_owned()),
        }
    }
    urls
}

/// Returns a URL without its password and without its options, which may be secret.
pub(crate) fn without_secrets(url: &str) -> String {
    let plain = url.split(['?', '#']).next().unwrap_or_default();
    match plain.split_once("://").and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?))) {
        Some((scheme, (user, host))) => {
            let user = user.split(':').next().unwrap_or_default();
            format!("{scheme}://{user}@{host}")
        }
        None => plain.to_owned(),
    }
}

impl StorePlan {
    /// Derives and validates the plan for a configuration.
    pub(crate) fn of(config: &Config) -> Result<Self, PlanError> {
        let read = |text: &str| -> Result<Vec<StoreLocation>, PlanError> {
            split_urls(text).iter().map(|url| StoreLocation::parse(url)).collect()
        };
        let one = |key: &str, text: &str| match read(text)?.as_slice() {
            [] => Ok(None),
            [location] => Ok(Some(location.clone())),
            _ => Err(PlanError(format!("{key} takes one store"))),
        };
        let (meta, index) =
            (one("store.meta", &config.store_meta)?, one("store.index", &config.store_index)?);
        let (mut all, logs) = (read(&config.store)?, read(&config.store_log)?);
        let cluster = RaftClusterConfig::of(config)?;
        cluster.iter().try_for_each(|cluster| cluster.check_secret(config))?;
        if all.is_empty() {
            // Without `store`, a configured `store.meta` or `store.log` is the default for everything. In a cluster, the brokers' disks are
            // the default.
            let named = meta.clone().or_else(|| logs.first().cloned()).filter(|_| cluster.is_none());
            all.push(match cluster {
                Some(_) => StoreLocation::Remote(StorageClass::Replicated, REPLICATED_PREFIX.to_owned()),
                None => named.unwrap_or_else(|| StoreLocation::Folder(config.data.clone())),
            });
        }
        let mut plan = Self {
            meta: meta.unwrap_or_else(|| all[0].clone()),
            index: index.unwrap_or_else(|| all[0].clone()),
            logs: if logs.is_empty() { all } else { logs },
            journal: one("store.journal", &config.store_journal)?,
            cluster,
        };
        for location in [&mut plan.meta, &mut plan.index] {
            // The object store of the class `tiered` holds only records.
            if location.class() == StorageClass::Tiered {
                *location = StoreLocation::replicated(&config.data);
            }
        }
        let mut is_replicated = plan.logs.iter().any(|log| log.class() == StorageClass::Tiered);
        if is_replicated && plan.cluster.is_none() {
            return Err(PlanError(format!(
                "{TIERED_PREFIX} keeps the newest records on the disks of a cluster's brokers; add --seeds with their addresses, \
                 or --bootstrap-expect 1 for a cluster of one broker"
            )));
        }
        let is_folder = |log: &StoreLocation| log.to_string().starts_with(&format!("{TIERED_PREFIX}file:"));
        if plan.logs.iter().any(is_folder) && config.cluster_bootstrap_expect != 1 {
            return Err(PlanError(format!(
                "{TIERED_PREFIX}file: is a directory on one machine, so the cluster has one broker (--bootstrap-expect 1); for \
                 several, write {TIERED_PREFIX}s3://BUCKET/PREFIX"
            )));
        }
        for location in plan.logs.iter_mut().chain([&mut plan.meta, &mut plan.index]) {
            if location.class() == StorageClass::Replicated {
                *location = StoreLocation::replicated(&config.data);
                is_replicated = true;
            }
        }
        match (&plan.cluster, is_replicated) {
            (None, true) => {
                return Err(PlanError(
                    "replicated: needs the brokers of the cluster; name them with --cluster".to_owned(),
                ));
            }
            (Some(_), false) => {
                let reason = "cluster.brokers is for brokers that keep something on their own disks, and the stores are all \
                           elsewhere; leave it out, or write replicated: for one of them";
                return Err(PlanError(reason.to_owned()));
            }
            _ => {}
        }
        plan.check_journal(config)?;
        plan.check().map(|()| plan)
    }

    fn check_journal(&self, config: &Config) -> Result<(), PlanError> {
        let Some(journal) = &self.journal else { return Ok(()) };
        let backlog_min = 2 * config.klamm_journal_file_bytes;
        let reason = if !matches!(journal.class(), StorageClass::Postgres | StorageClass::Redis) {
            format!("store.journal is {journal}; expected postgres://USER@HOST/DATABASE or redis://HOST:PORT")
        } else if self.journal_buckets().is_empty() {
            format!(
                "store.journal needs an object store behind it, and the stores are {self}; add --store s3://BUCKET/PREFIX"
            )
        } else if config.klamm_journal_backlog_bytes.is_some_and(|bytes| bytes.unsigned_abs() < backlog_min) {
            format!(
                "klamm.journal.backlog.bytes must be at least twice klamm.journal.file.bytes, which is {backlog_min}"
            )
        } else {
            return Ok(());
        };
        Err(PlanError(reason))
    }

    /// Returns the URLs of the object stores that hold journals.
    pub(super) fn journal_buckets(&self) -> BTreeSet<&String> {
        self.logs.iter().chain([&self.meta]).filter_map(StoreLocation::bucket_url).collect()
    }

    /// Returns the URL of `store.journal`.
    pub(super) fn journal_url(&self) -> Option<&String> {
        match self.journal.as_ref()? {
            StoreLocation::Remote(_, url) => Some(url),
            StoreLocation::Folder(_) | StoreLocation::Memory => None,
        }
    }

    fn check(&self) -> Result<(), PlanError> {
        let refuse = |reason: String| Err(PlanError(reason));
        for location in self.logs.iter().chain([&self.meta]) {
            if let Some(objects) = location.to_string().strip_prefix(SLATEDB_PREFIX) {
                return refuse(format!(
                    "{location} keeps only indexes and snapshots; write {objects} there, and {location} for store.index"
                ));
            }
        }
        let mut folders = BTreeSet::new();
        if let Some(twice) = self.log_folders().into_iter().find(|folder| !folders.insert(folder.clone())) {
            return refuse(format!("store.log names {} twice; keep one of them", twice.display()));
        }
        let mut classes = BTreeSet::new();
        let is_twice =
            |log: &&StoreLocation| log.class() != StorageClass::Disk && !classes.insert(log.class());
        if let Some(twice) = self.logs.iter().find(is_twice) {
            let class = twice.class().name();
            return refuse(format!("store.log names two stores for storage class {class}; keep one of them"));
        }
        let durable = self.logs.iter().find(|log| log.class().is_durable());
        match (&self.meta, &self.index, durable) {
            (StoreLocation::Memory, _, Some(log)) => refuse(format!(
                "store.meta is in memory, so the topics in {log} could not be found after a restart; name a durable \
                 store for store.meta, or memory: for store.log"
            )),
            (meta, StoreLocation::Memory, _) if *meta != StoreLocation::Memory => refuse(format!(
                "store.index is in memory, and {meta} can't be read without it after a restart; name a durable store \
                 for store.index"
            )),
            _ => Ok(()),
        }
    }

    /// Returns the storage classes that topics can have. The first is the default.
    pub(crate) fn classes(&self) -> Vec<StorageClass> {
        let mut seen = BTreeSet::new();
        let mut classes: Vec<_> =
            self.logs.iter().map(StoreLocation::class).filter(|class| seen.insert(*class)).collect();
        // The class `memory` is always available.
        if !classes.contains(&StorageClass::Memory) {
            classes.push(StorageClass::Memory);
        }
        classes
    }

    /// Whether all durable data is in remote stores, which other brokers can reach.
    pub(crate) fn is_shared(&self) -> bool {
        let logs = self.logs.iter().filter(|log| **log != StoreLocation::Memory);
        logs.chain([&self.meta, &self.index]).all(StoreLocation::is_shared)
    }

    /// Whether another broker can read a shard without disturbing its owner. That is impossible with SlateDB, where opening a database
    /// makes a process its only writer.
    pub(crate) fn allows_read_replicas(&self) -> bool {
        !matches!(&self.index, StoreLocation::Remote(_, url) if is_slatedb(url))
    }

    /// Returns the URLs of the stores that are not on the brokers' own disks or in memory.
    pub(crate) fn remote_urls(&self) -> BTreeSet<String> {
        let locations = self.logs.iter().chain([&self.meta, &self.index]).chain(&self.journal);
        let url = |location: &StoreLocation| match location {
            StoreLocation::Remote(StorageClass::Replicated, _)
            | StoreLocation::Folder(_)
            | StoreLocation::Memory => None,
            StoreLocation::Remote(StorageClass::Tiered, url) => tiered_object_url(url).ok(),
            StoreLocation::Remote(_, url) => Some(url.clone()),
        };
        locations.filter_map(url).collect()
    }

    /// Returns each store for records with its storage class, as a human-readable name.
    pub(crate) fn log_dirs(&self) -> Vec<(StorageClass, String)> {
        let memory = (!self.logs.contains(&StoreLocation::Memory)).then_some(&StoreLocation::Memory);
        self.logs.iter().chain(memory).map(|log| (log.class(), log.to_string())).collect()
    }

    /// Returns the directories of the storage class `disk`.
    pub(crate) fn log_folders(&self) -> Vec<PathBuf> {
        let folder = |log: &StoreLocation| match log {
            StoreLocation::Folder(folder) => Some(folder.clone()),
            StoreLocation::Remote(..) | StoreLocation::Memory => None,
        };
        self.logs.iter().filter_map(folder).collect()
    }

    /// Returns a local directory that holds data, if there is one.
    pub(crate) fn folder(&self) -> Option<PathBuf> {
        let named = self.logs.iter().chain([&self.meta, &self.index]).find_map(|location| match location {
            StoreLocation::Folder(folder) => Some(folder.clone()),
            StoreLocation::Remote(..) | StoreLocation::Memory => None,
        });
        self.cluster.as_ref().map(|cluster| cluster.folder.clone()).or(named)
    }

    /// Returns the store of a storage class. Of several directories, it returns the first.
    pub(crate) fn log(&self, class: StorageClass) -> Option<&StoreLocation> {
        let memory = (class == StorageClass::Memory).then_some(&StoreLocation::Memory);
        self.logs.iter().find(|log| log.class() == class).or(memory)
    }
}

impl fmt::Display for StorePlan {
    /// Formats a short description of the stores, for the line that announces that the broker is ready.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.logs == [self.meta.clone()] && self.index == self.meta {
            write!(f, "{}", self.meta)?;
        } else {
            let logs: Vec<_> = self.logs.iter().map(ToString::to_string).collect();
            write!(f, "meta {}, log {}, index {}", self.meta, logs.join(" and "), self.index)?;
        }
        self.journal.iter().try_for_each(|journal| write!(f, ", journal {journal}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(store: &str, meta: &str, log: &str, index: &str) -> String {
        let config = Config {
            data: "data".into(),
            store: store.into(),
            store_meta: meta.into(),
            store_log: log.into(),
            store_index: index.into(),
            ..Config::default()
        };
        match StorePlan::of(&config) {
            Ok(plan) => plan.to_string(),
            Err(error) => {
                format!("refused: {}", error.to_string().split([',', ';']).next().unwrap_or_default())
            }
        }
    }

    #[test]
    fn store_combinations_are_planned_or_refused() {
        for (given, expected) in [
            (("", "", "", ""), "data"),
            (("file:/x", "", "", ""), "/x"),
            (("s3://b/p", "", "", ""), "s3://b/p"),
            (("memory:", "", "", ""), "memory:"),
            (("", "", "s3://b", ""), "s3://b"),
            (("", "redis://r", "s3://b", ""), "meta redis://r, log s3://b, index redis://r"),
            (("", "redis://r", "s3://b", "file:i"), "meta redis://r, log s3://b, index i"),
            (("postgres://u:secret@h/d?sslkey=x", "", "", ""), "postgres://u@h/d"),
            (("s3://b", "", "s3://b,file:d", ""), "meta s3://b, log s3://b and d, index s3://b"),
            (("", "", "s3://b, gs://c", ""), "refused: store.log names two stores for storage class object"),
            (("file:a,file:b", "", "", ""), "meta a, log a and b, index a"),
            (("file:a,file:a/", "", "", ""), "refused: store.log names a/ twice"),
            (("s3://b", "memory:", "", ""), "refused: store.meta is in memory"),
            (("s3://b", "", "", "memory:"), "refused: store.index is in memory"),
            (("", "file:a,file:b", "", ""), "refused: store.meta takes one store"),
            (("ftp://x", "", "", ""), "refused: ftp://x is not a store URL"),
            (("tikv://a:1,b:2/p", "", "", ""), "tikv://a:1,b:2/p"),
            (
                ("", "postgres://u@a,b/d", "s3://b,postgres://u@a,b/d", "file:i"),
                "meta postgres://u@a,b/d, log s3://b and postgres://u@a,b/d, index i",
            ),
            (
                ("tikv://a", "", "tikv://a:1,b/p,s3://b", "file:i"),
                "meta tikv://a, log tikv://a:1,b/p and s3://b, index i",
            ),
            (("s3://b", "", "", "slatedb+s3://b/i"), "meta s3://b, log s3://b, index slatedb+s3://b/i"),
            (("s3://b", "", "", "slatedb+file:i"), "meta s3://b, log s3://b, index slatedb+file:i"),
            (
                ("tiered+s3://b", "", "", ""),
                "refused: tiered+ keeps the newest records on the disks of a cluster's brokers",
            ),
            (("tiered+redis://b", "", "", ""), "refused: tiered+ must be followed by an object store"),
            (("slatedb+s3://b", "", "", ""), "refused: slatedb+s3://b keeps only indexes and snapshots"),
            (
                ("s3://b", "slatedb+gs://b", "", ""),
                "refused: slatedb+gs://b keeps only indexes and snapshots",
            ),
        ] {
            let (store, meta, log, index) = given;
            assert_eq!(plan(store, meta, log, index), expected, "{given:?}");
        }
    }

    #[test]
    fn a_journal_store_is_a_database_in_front_of_an_object_store() {
        for (store, journal, backlog, expected) in [
            ("s3://b", "postgres://u:secret@a,b/d", None, "s3://b, journal postgres://u@a,b/d"),
            ("gs://b", "redis://r", Some(128 << 20), "gs://b, journal redis://r"),
            ("s3://b", "redis://r", Some(100 << 20), "klamm.journal.backlog.bytes must be at least"),
            ("s3://b", "s3://c", None, "store.journal is s3://c; expected"),
            ("s3://b", "redis://r,redis://s", None, "store.journal takes one store"),
            ("file:d", "redis://r", None, "store.journal needs an object store"),
        ] {
            let (store, store_journal) = (store.into(), journal.into());
            let config =
                Config { store, store_journal, klamm_journal_backlog_bytes: backlog, ..Config::default() };
            let text = StorePlan::of(&config).map_or_else(|error| error.0, |plan| plan.to_string());
            assert!(text.starts_with(expected), "{text}");
        }
    }

    #[test]
    fn tiered_object_store_holds_only_records() {
        let config = |store: &str, log: &str| Config {
            data: "d".into(),
            store: store.into(),
            store_log: log.into(),
            cluster_bootstrap_expect: 1,
            ..Config::default()
        };
        for (store, log, expected) in [
            ("tiered+s3://b/p", "", "meta replicated:d, log tiered+s3://b/p, index replicated:d"),
            (
                "",
                "replicated:,tiered+s3://b",
                "meta replicated:d, log replicated:d and tiered+s3://b, index replicated:d",
            ),
            ("s3://a", "tiered+s3://b", "meta s3://a, log tiered+s3://b, index s3://a"),
        ] {
            let plan = StorePlan::of(&config(store, log)).expect(expected);
            assert_eq!((plan.to_string().as_str(), plan.folder()), (expected, Some("d".into())));
        }
    }

    #[test]
    fn an_index_in_slatedb_rules_out_read_replicas() {
        for (index, expected) in [("", true), ("redis://r", true), ("slatedb+s3://b/i", false)] {
            let config = Config { store: "s3://b".into(), store_index: index.into(), ..Config::default() };
            assert_eq!(StorePlan::of(&config).expect(index).allows_read_replicas(), expected, "{index}");
        }
    }

    #[test]
    fn secrets_are_not_shown() {
        for (url, shown) in [
            ("redis://:secret@h:1/0", "redis://@h:1/0"),
            ("redis://user:se@cret@h:1/0?password=x", "redis://user@h:1/0"),
            ("s3://bucket/a?secret=x", "s3://bucket/a"),
        ] {
            assert_eq!(without_secrets(url), shown);
        }
    }
}
