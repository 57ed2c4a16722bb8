//! How much each part of the broker logs. Clients change it while the broker runs (KIP-412); a restart forgets that.

use std::collections::BTreeMap;

use klamm_env::watch;
use klamm_protocol::ErrorCode;
use parking_lot::Mutex;

use crate::config::entries::{ConfigType, Refusal, Row, SOURCE_LOGGER};

/// The name of what holds for all parts that have no level of their own.
const ROOT: &str = "root";

/// The parts of the broker.
const PARTS: [&str; 17] = [
    "klamm",
    "klamm_broker",
    "klamm_client",
    "klamm_group",
    "klamm_http",
    "klamm_member",
    "klamm_net",
    "klamm_peer",
    "klamm_shard",
    "klamm_store_blobs",
    "klamm_store_file",
    "klamm_store_object",
    "klamm_store_postgres",
    "klamm_store_raft",
    "klamm_store_redis",
    "klamm_store_slatedb",
    "klamm_store_tikv",
];

/// Kafka's names of levels, and ours.
const LEVELS: [(&str, &str); 6] = [
    ("TRACE", "trace"),
    ("DEBUG", "debug"),
    ("INFO", "info"),
    ("WARN", "warn"),
    ("ERROR", "error"),
    ("FATAL", "error"),
];

/// The levels that clients changed.
pub struct Loggers {
    /// What is configured (`klamm.log`).
    configured: Mutex<String>,
    changed: Mutex<BTreeMap<&'static str, &'static str>>,
    filter: watch::Sender<String>,
}

/// A change: a part, and its level; None for that of the root.
pub(crate) type Change = (&'static str, Option<&'static str>);

fn level_in(filter: &str, part: &str) -> Option<String> {
    let directives = filter.split(',').map(str::trim);
    let mut of_part = directives.filter_map(|directive| match directive.split_once('=') {
        Some((name, level)) => (name == part).then_some(level),
        None => (part == ROOT).then_some(directive),
    });
    of_part.next_back().map(str::to_ascii_uppercase)
}

/// What a client asks for.
///
/// # Errors
/// If there is no such part, or no such level.
pub(crate) fn change(name: &str, level: Option<&str>) -> Result<Change, Refusal> {
    let part = PARTS.into_iter().chain([ROOT]).find(|part| *part == name);
    let part = part.ok_or_else(|| {
        (ErrorCode::INVALID_CONFIG, format!("Logger {} does not exist!", name.escape_debug()))
    })?;
    let Some(level) = level else {
        let why = "Removing the log level of the root logger is not allowed";
        return if part == ROOT {
            Err((ErrorCode::INVALID_REQUEST, why.to_owned()))
        } else {
            Ok((part, None))
        };
    };
    let known = LEVELS.into_iter().find(|(kafka, _)| *kafka == level);
    let why = || {
        format!(
            "Cannot set the log level of {part} to {} as it is not a supported log level. Valid log levels are DEBUG, ERROR, FATAL, \
             INFO, TRACE, WARN",
            level.escape_debug()
        )
    };
    known.map(|(_, own)| (part, Some(own))).ok_or_else(|| (ErrorCode::INVALID_CONFIG, why()))
}

impl Default for Loggers {
    fn default() -> Self {
        let configured = Mutex::new("info".to_owned());
        Self { configured, changed: Mutex::default(), filter: watch::Sender::new("info".to_owned()) }
    }
}

impl Loggers {
    /// What is logged now, as `klamm.log` says it. Changes are seen by the receiver.
    pub fn filter(&self) -> watch::Receiver<String> {
        self.filter.subscribe()
    }

    /// `klamm.log` has this value.
    pub fn configure(&self, filter: &str) {
        filter.clone_into(&mut self.configured.lock());
        self.tell();
    }

    pub(crate) fn change(&self, changes: Vec<Change>) {
        {
            let mut changed = self.changed.lock();
            for (part, level) in changes {
                match level {
                    Some(level) => drop(changed.insert(part, level)),
                    None => drop(changed.remove(part)),
                }
            }
        }
        self.tell();
    }

    fn tell(&self) {
        let mut filter = self.configured.lock().clone();
        for (part, level) in &*self.changed.lock() {
            let directive = if *part == ROOT { (*level).to_owned() } else { format!("{part}={level}") };
            filter = format!("{filter},{directive}");
        }
        self.filter.send_if_modified(|known| {
            let is_new = *known != filter;
            *known = filter;
            is_new
        });
    }

    /// Each part and its level.
    pub(crate) fn rows(&self) -> Vec<Row> {
        let filter = self.filter.borrow().clone();
        let root = level_in(&filter, ROOT).unwrap_or_else(|| "INFO".to_owned());
        let row = |name: &'static str| Row {
            name,
            value: Some(level_in(&filter, name).unwrap_or_else(|| root.clone())),
            source: SOURCE_LOGGER,
            read_only: false,
            sensitive: false,
            synonyms: Vec::new(),
            kind: ConfigType::Unknown,
            doc: "",
        };
        PARTS.into_iter().chain([ROOT]).map(row).collect()
    }
}

#[cfg(test)]
#[test]
fn levels_are_laid_over_the_configuration() {
    let loggers = Loggers::default();
    loggers.configure("warn,klamm_net=debug");
    let levels = |loggers: &Loggers| {
        let rows = loggers.rows();
        ["klamm_net", "klamm_peer", "root"]
            .map(|name| rows.iter().find(|row| row.name == name).unwrap().value.clone().unwrap())
    };
    assert_eq!(levels(&loggers), ["DEBUG", "WARN", "WARN"]);
    loggers.change(vec![change("klamm_net", Some("ERROR")).unwrap(), change("root", Some("INFO")).unwrap()]);
    assert_eq!(levels(&loggers), ["ERROR", "INFO", "INFO"]);
    assert_eq!(*loggers.filter().borrow(), "warn,klamm_net=debug,klamm_net=error,info");
    loggers.change(vec![change("klamm_net", None).unwrap()]);
    assert_eq!(levels(&loggers), ["DEBUG", "INFO", "INFO"]);
    for (name, level) in [("klamm_net", Some("LOUD")), ("kafka", Some("INFO")), ("root", None)] {
        assert!(change(name, level).is_err(), "{name} {level:?}");
    }
}
