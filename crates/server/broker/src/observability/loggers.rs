//! The log level of each of the broker's loggers. Clients can change levels at run time (KIP-412); the changes are lost on restart.

use std::collections::BTreeMap;

use klamm_env::watch;
use klamm_protocol::ErrorCode;
use parking_lot::Mutex;

use crate::config::entries::{ConfigRow, ConfigType, Refusal, SOURCE_LOGGER};

/// The name of the root logger, whose level applies to all loggers without a level of their own.
const ROOT_LOGGER: &str = "root";

/// The loggers that clients can configure. Each is the `tracing` target of a crate.
const LOGGER_NAMES: [&str; 17] = [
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

/// Maps Kafka's log level names to those of `tracing`.
const KAFKA_TO_TRACING_LEVELS: [(&str, &str); 6] = [
    ("TRACE", "trace"),
    ("DEBUG", "debug"),
    ("INFO", "info"),
    ("WARN", "warn"),
    ("ERROR", "error"),
    ("FATAL", "error"),
];

/// The broker's log levels: the configured filter, and the overrides that clients have set at run time.
pub struct Loggers {
    /// The filter from the configuration key `klamm.log`.
    configured: Mutex<String>,
    overrides: Mutex<BTreeMap<&'static str, &'static str>>,
    filter: watch::Sender<String>,
}

/// A logger's name and its new level. None removes the logger's override.
pub(crate) type Change = (&'static str, Option<&'static str>);

fn logger_level_in_filter(filter: &str, logger: &str) -> Option<String> {
    let directives = filter.split(',').map(str::trim);
    let mut levels = directives.filter_map(|directive| match directive.split_once('=') {
        Some((name, level)) => (name == logger).then_some(level),
        None => (logger == ROOT_LOGGER).then_some(directive),
    });
    levels.next_back().map(str::to_ascii_uppercase)
}

/// Validates a client's request to set a logger's level, or to remove its override if `level` is None.
///
/// # Errors
/// If the logger or the level is unknown, or the request removes the level of the root logger.
pub(crate) fn change(name: &str, level: Option<&str>) -> Result<Change, Refusal> {
    let logger = LOGGER_NAMES.into_iter().chain([ROOT_LOGGER]).find(|logger| *logger == name);
    let logger = logger.ok_or_else(|| {
        (ErrorCode::INVALID_CONFIG, format!("Logger {} does not exist!", name.escape_debug()))
    })?;
    let Some(level) = level else {
        let message = "Removing the log level of the root logger is not allowed";
        return if logger == ROOT_LOGGER {
            Err((ErrorCode::INVALID_REQUEST, message.to_owned()))
        } else {
            Ok((logger, None))
        };
    };
    let known = KAFKA_TO_TRACING_LEVELS.into_iter().find(|(kafka, _)| *kafka == level);
    let message = || {
        format!(
            "Cannot set the log level of {logger} to {} as it is not a supported log level. Valid log levels are DEBUG, ERROR, FATAL, \
             INFO, TRACE, WARN",
            level.escape_debug()
        )
    };
    known.map(|(_, own)| (logger, Some(own))).ok_or_else(|| (ErrorCode::INVALID_CONFIG, message()))
}

impl Default for Loggers {
    fn default() -> Self {
        let configured = Mutex::new("info".to_owned());
        Self { configured, overrides: Mutex::default(), filter: watch::Sender::new("info".to_owned()) }
    }
}

impl Loggers {
    /// Returns a receiver of the effective log filter, in the syntax of `klamm.log`. The receiver is notified of each change.
    pub fn filter(&self) -> watch::Receiver<String> {
        self.filter.subscribe()
    }

    /// Sets the configured filter, which is the value of `klamm.log`. The clients' overrides still apply on top of it.
    pub fn configure(&self, filter: &str) {
        filter.clone_into(&mut self.configured.lock());
        self.publish_filter();
    }

    pub(crate) fn change(&self, changes: Vec<Change>) {
        {
            let mut changed = self.overrides.lock();
            for (logger, level) in changes {
                match level {
                    Some(level) => drop(changed.insert(logger, level)),
                    None => drop(changed.remove(logger)),
                }
            }
        }
        self.publish_filter();
    }

    fn publish_filter(&self) {
        let mut filter = self.configured.lock().clone();
        for (logger, level) in &*self.overrides.lock() {
            let directive =
                if *logger == ROOT_LOGGER { (*level).to_owned() } else { format!("{logger}={level}") };
            filter = format!("{filter},{directive}");
        }
        self.filter.send_if_modified(|current| {
            let is_new = *current != filter;
            *current = filter;
            is_new
        });
    }

    /// Returns each logger and its effective level, as rows for DescribeConfigs.
    pub(crate) fn rows(&self) -> Vec<ConfigRow> {
        let filter = self.filter.borrow().clone();
        let root = logger_level_in_filter(&filter, ROOT_LOGGER).unwrap_or_else(|| "INFO".to_owned());
        let row = |name: &'static str| ConfigRow {
            name,
            value: Some(logger_level_in_filter(&filter, name).unwrap_or_else(|| root.clone())),
            source: SOURCE_LOGGER,
            read_only: false,
            sensitive: false,
            synonyms: Vec::new(),
            kind: ConfigType::Unknown,
            doc: "",
        };
        LOGGER_NAMES.into_iter().chain([ROOT_LOGGER]).map(row).collect()
    }
}

#[cfg(test)]
#[test]
fn runtime_levels_override_the_configured_filter() {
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
