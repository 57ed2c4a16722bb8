//! Decides from the configuration which store keeps what. Pure.
//!
//! *meta* keeps the cluster's topics and the consumer groups. *log* keeps records: there is one store for each
//! storage class, or several folders, and topics that do not choose a class use the first one. *index* keeps snapshots and the indexes of
//! segments.

use std::{
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
};

use klamm_model::{FormatLevel, StorageClass};

use super::replication::Replication;
use crate::Config;

/// A store that a URL names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Place {
    /// This process's memory.
    Memory,
    /// A folder on this machine.
    Folder(PathBuf),
    /// An object store or a database.
    Remote(StorageClass, String),
}

/// The stores of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) meta: Place,
    /// Not empty; each of another class, except for folders.
    pub(crate) logs: Vec<Place>,
    pub(crate) index: Place,
    /// The brokers that keep something on their own disks.
    pub(crate) cluster: Option<Replication>,
}

/// Why the stores of a configuration make no sense. The text says what to write instead.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PlanError(pub(super) String);

/// What stands before the URL of an object store in which SlateDB keeps indexes.
const SLATEDB: &str = "slatedb+";

/// What stands before the URL of the object store behind the brokers' own disks.
const TIERED: &str = "tiered+";

/// What stands before the folder of a broker of [`Config::cluster_brokers`].
pub(super) const REPLICATED: &str = "replicated:";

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

const SEVERAL_HOSTS: [&str; 3] = ["tikv://", "postgres://", "postgresql://"];

/// Whether a URL names an object store behind the brokers' disks.
pub(super) fn is_tiered(url: &str) -> bool {
    url.starts_with(TIERED)
}

/// The URL of the object store behind the disks, for a place of the storage class `tiered`.
pub(super) fn behind(url: &str) -> Result<String, PlanError> {
    let far = url.strip_prefix(TIERED).unwrap_or_default();
    match Place::parse(far) {
        Ok(Place::Folder(folder)) => Ok(folder_url(&folder)),
        Ok(Place::Remote(StorageClass::Object, _)) if !is_slatedb(far) => Ok(far.to_owned()),
        _ => Err(PlanError(format!(
            "{TIERED} must be followed by an object store, such as {TIERED}s3://BUCKET/PREFIX"
        ))),
    }
}

/// An object store's URL needs the whole path.
pub(super) fn folder_url(path: &Path) -> String {
    format!("file://{}", std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display())
}

/// Whether a URL names SlateDB.
pub(super) fn is_slatedb(url: &str) -> bool {
    url.starts_with(SLATEDB)
}

impl Place {
    /// Reads a URL.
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
            return behind(url).map(|_| Self::Remote(StorageClass::Tiered, url.to_owned()));
        }
        if url.starts_with(REPLICATED) {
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

    /// The disks of a cluster's brokers; `folder` is this broker's.
    pub(super) fn replicated(folder: &Path) -> Self {
        Self::Remote(StorageClass::Replicated, format!("{REPLICATED}{}", folder.display()))
    }

    /// Whether brokers on other machines reach it.
    fn is_shared(&self) -> bool {
        matches!(self, Self::Remote(_, url) if !url.starts_with("slatedb+file:"))
    }

    /// The storage class of topics in this store.
    pub(crate) fn class(&self) -> StorageClass {
        match self {
            Self::Memory => StorageClass::Memory,
            Self::Folder(_) => StorageClass::Disk,
            Self::Remote(class, _) => *class,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory => f.write_str("memory:"),
            Self::Folder(folder) => write!(f, "{}", folder.display()),
            Self::Remote(_, url) => f.write_str(&without_secrets(url)),
        }
    }
}

/// The URLs of a list. Those of some stores have commas of their own, between hosts.
fn urls(text: &str) -> Vec<String> {
    let mut urls = Vec::<String>::new();
    for url in text.split(',').map(str::trim).filter(|url| !url.is_empty()) {
        let is_address =
            !url.contains("://") && !url.starts_with("file:") && !matches!(url, "memory" | "memory:");
        match urls.last_mut() {
            Some(last) if is_address && SEVERAL_HOSTS.iter().any(|scheme| last.starts_with(scheme)) => {
                last.push(',');
                last.push_str(url);
            }
            _ => urls.push(url.to_owned()),
        }
    }
    urls
}

/// A URL without its password and without its options, which may be secret.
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

impl Plan {
    /// The stores that a configuration names.
    pub(crate) fn of(config: &Config) -> Result<Self, PlanError> {
        let read = |text: &str| -> Result<Vec<Place>, PlanError> {
            urls(text).iter().map(|url| Place::parse(url)).collect()
        };
        let one = |key: &str, text: &str| match read(text)?.as_slice() {
            [] => Ok(None),
            [place] => Ok(Some(place.clone())),
            _ => Err(PlanError(format!("{key} takes one store"))),
        };
        let (meta, index) =
            (one("store.meta", &config.store_meta)?, one("store.index", &config.store_index)?);
        let (mut all, logs) = (read(&config.store)?, read(&config.store_log)?);
        let cluster = Replication::of(config)?;
        cluster.iter().try_for_each(|cluster| cluster.check_secret(config))?;
        if all.is_empty() {
            // Whoever names one store and no other means it for everything. The brokers of a cluster keep the rest.
            let named = meta.clone().or_else(|| logs.first().cloned()).filter(|_| cluster.is_none());
            all.push(match cluster {
                Some(_) => Place::Remote(StorageClass::Replicated, REPLICATED.to_owned()),
                None => named.unwrap_or_else(|| Place::Folder(config.data.clone())),
            });
        }
        let mut plan = Self {
            meta: meta.unwrap_or_else(|| all[0].clone()),
            index: index.unwrap_or_else(|| all[0].clone()),
            logs: if logs.is_empty() { all } else { logs },
            cluster,
        };
        for place in [&mut plan.meta, &mut plan.index] {
            // The object store gets records only.
            if place.class() == StorageClass::Tiered {
                *place = Place::replicated(&config.data);
            }
        }
        let mut is_replicated = plan.logs.iter().any(|log| log.class() == StorageClass::Tiered);
        if is_replicated && plan.cluster.is_none() {
            return Err(PlanError(format!(
                "{TIERED} keeps the newest records on the disks of a cluster's brokers; add --seeds with their addresses, \
                 or --bootstrap-expect 1 for a cluster of one broker"
            )));
        }
        let is_folder = |log: &Place| log.to_string().starts_with(&format!("{TIERED}file:"));
        if plan.logs.iter().any(is_folder) && config.cluster_bootstrap_expect != 1 {
            return Err(PlanError(format!(
                "{TIERED}file: is a directory on one machine, so the cluster has one broker (--bootstrap-expect 1); for \
                 several, write {TIERED}s3://BUCKET/PREFIX"
            )));
        }
        for place in plan.logs.iter_mut().chain([&mut plan.meta, &mut plan.index]) {
            if place.class() == StorageClass::Replicated {
                *place = Place::replicated(&config.data);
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
                let why = "cluster.brokers is for brokers that keep something on their own disks, and the stores are all \
                           elsewhere; leave it out, or write replicated: for one of them";
                return Err(PlanError(why.to_owned()));
            }
            _ => {}
        }
        plan.check().map(|()| plan)
    }

    /// Refuses what a release of this format level could not open.
    pub(super) fn check_level(&self, level: FormatLevel) -> Result<(), PlanError> {
        if self.log_folders().len() < 2 {
            return Ok(());
        }
        let allowed = level.require(FormatLevel::SCALE_OUT, "a second data directory for records");
        allowed.map_err(|error| PlanError(error.to_string()))
    }

    fn check(&self) -> Result<(), PlanError> {
        let refuse = |why: String| Err(PlanError(why));
        for place in self.logs.iter().chain([&self.meta]) {
            if let Some(objects) = place.to_string().strip_prefix(SLATEDB) {
                return refuse(format!(
                    "{place} keeps only indexes and snapshots; write {objects} there, and {place} for store.index"
                ));
            }
        }
        let mut folders = BTreeSet::new();
        if let Some(twice) = self.log_folders().into_iter().find(|folder| !folders.insert(folder.clone())) {
            return refuse(format!("store.log names {} twice; keep one of them", twice.display()));
        }
        let mut classes = BTreeSet::new();
        let is_twice = |log: &&Place| log.class() != StorageClass::Disk && !classes.insert(log.class());
        if let Some(twice) = self.logs.iter().find(is_twice) {
            let class = twice.class().name();
            return refuse(format!("store.log names two stores for storage class {class}; keep one of them"));
        }
        let durable = self.logs.iter().find(|log| log.class().is_durable());
        match (&self.meta, &self.index, durable) {
            (Place::Memory, _, Some(log)) => refuse(format!(
                "store.meta is in memory, so the topics in {log} could not be found after a restart; name a durable \
                 store for store.meta, or memory: for store.log"
            )),
            (meta, Place::Memory, _) if *meta != Place::Memory => refuse(format!(
                "store.index is in memory, and {meta} can't be read without it after a restart; name a durable store \
                 for store.index"
            )),
            _ => Ok(()),
        }
    }

    /// The storage classes that topics can have; the first is that of topics that do not choose.
    pub(crate) fn classes(&self) -> Vec<StorageClass> {
        let mut seen = BTreeSet::new();
        let mut classes: Vec<_> =
            self.logs.iter().map(Place::class).filter(|class| seen.insert(*class)).collect();
        // Memory is always there.
        if !classes.contains(&StorageClass::Memory) {
            classes.push(StorageClass::Memory);
        }
        classes
    }

    /// Whether all that outlives the process is in remote stores, which other brokers can reach.
    pub(crate) fn is_shared(&self) -> bool {
        let logs = self.logs.iter().filter(|log| **log != Place::Memory);
        logs.chain([&self.meta, &self.index]).all(Place::is_shared)
    }

    /// Whether another broker can read a shard and leave its owner alone. Whoever opens a SlateDB database becomes its only writer.
    pub(crate) fn allows_read_replicas(&self) -> bool {
        !matches!(&self.index, Place::Remote(_, url) if is_slatedb(url))
    }

    /// The stores that are not on this machine.
    pub(crate) fn remote_urls(&self) -> BTreeSet<String> {
        let places = self.logs.iter().chain([&self.meta, &self.index]);
        let url = |place: &Place| match place {
            Place::Remote(StorageClass::Replicated, _) | Place::Folder(_) | Place::Memory => None,
            Place::Remote(StorageClass::Tiered, url) => behind(url).ok(),
            Place::Remote(_, url) => Some(url.clone()),
        };
        places.filter_map(url).collect()
    }

    /// The stores of each storage class, for people.
    pub(crate) fn log_dirs(&self) -> Vec<(StorageClass, String)> {
        let memory = (!self.logs.contains(&Place::Memory)).then_some(&Place::Memory);
        self.logs.iter().chain(memory).map(|log| (log.class(), log.to_string())).collect()
    }

    /// The folders of the storage class `disk`.
    pub(crate) fn log_folders(&self) -> Vec<PathBuf> {
        let folder = |log: &Place| match log {
            Place::Folder(folder) => Some(folder.clone()),
            Place::Remote(..) | Place::Memory => None,
        };
        self.logs.iter().filter_map(folder).collect()
    }

    /// A folder on this machine, if one keeps something.
    pub(crate) fn folder(&self) -> Option<PathBuf> {
        let named = self.logs.iter().chain([&self.meta, &self.index]).find_map(|place| match place {
            Place::Folder(folder) => Some(folder.clone()),
            Place::Remote(..) | Place::Memory => None,
        });
        self.cluster.as_ref().map(|cluster| cluster.folder.clone()).or(named)
    }

    /// The store of a storage class; of several folders, the first.
    pub(crate) fn log(&self, class: StorageClass) -> Option<&Place> {
        let memory = (class == StorageClass::Memory).then_some(&Place::Memory);
        self.logs.iter().find(|log| log.class() == class).or(memory)
    }
}

impl fmt::Display for Plan {
    /// The stores in a few words, for the line that says that the broker is ready.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.logs == [self.meta.clone()] && self.index == self.meta {
            return write!(f, "{}", self.meta);
        }
        let logs: Vec<_> = self.logs.iter().map(ToString::to_string).collect();
        write!(f, "meta {}, log {}, index {}", self.meta, logs.join(" and "), self.index)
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
        match Plan::of(&config) {
            Ok(plan) => plan.to_string(),
            Err(error) => {
                format!("refused: {}", error.to_string().split([',', ';']).next().unwrap_or_default())
            }
        }
    }

    #[test]
    fn combinations() {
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
    fn an_object_store_behind_the_disks_gets_records_only() {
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
            let plan = Plan::of(&config(store, log)).expect(expected);
            assert_eq!((plan.to_string().as_str(), plan.folder()), (expected, Some("d".into())));
        }
    }

    #[test]
    fn an_index_in_slatedb_rules_out_read_replicas() {
        for (index, expected) in [("", true), ("redis://r", true), ("slatedb+s3://b/i", false)] {
            let config = Config { store: "s3://b".into(), store_index: index.into(), ..Config::default() };
            assert_eq!(Plan::of(&config).expect(index).allows_read_replicas(), expected, "{index}");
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
