//! Fits the connection limit to the process's limit on open files. Contract: the default of `max.connections` is lowered to what the limit
//! allows. An explicit value is kept, and the operator gets a warning.

use super::{Config, Source};

/// The approximate number of file descriptors reserved for the shards' journals and segments.
const RESERVED_FILES: u64 = 1000;

/// A connection limit below this would surprise an operator who did not set it, so it causes a warning.
const CONNECTIONS_WARNING_THRESHOLD: usize = 1000;

const MAX_CONNECTIONS_KEY: &str = "max.connections";

/// The result of fitting `max.connections` to the limit on open files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fit {
    /// The limit allows the configured number of connections.
    Enough,
    /// The default was lowered. The message describes the change.
    GaveWay(String),
    /// The limit allows very few connections, or fewer than were set explicitly. The message says how to fix it.
    Short(String),
}

impl Config {
    /// Lowers the default of `max.connections` so that the journals still have file descriptors within `limit`, the process's limit on open
    /// files.
    pub fn fit_open_files(&mut self, limit: u64) -> Fit {
        let available = usize::try_from(limit.saturating_sub(RESERVED_FILES).max(1)).unwrap_or(usize::MAX);
        let configured = self.max_connections;
        if configured <= available {
            return Fit::Enough;
        }
        if self.sources.of(MAX_CONNECTIONS_KEY).is_set() {
            return Fit::Short(format!(
                "this process may have {limit} files open, which {MAX_CONNECTIONS_KEY} ({configured}) and the journal may use up: \
                 raise the limit (ulimit -n, LimitNOFILE=) or lower {MAX_CONNECTIONS_KEY}"
            ));
        }
        self.max_connections = available;
        self.sources.0.insert(MAX_CONNECTIONS_KEY, Source::OpenFiles(limit));
        let message =
            format!("this process may have {limit} files open, which leaves {available} for connections");
        match available < CONNECTIONS_WARNING_THRESHOLD {
            true => Fit::Short(format!("{message}: raise the limit (ulimit -n, LimitNOFILE=) for more")),
            false => Fit::GaveWay(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Flag, Inputs};

    #[test]
    fn connections_leave_files_for_the_journal() {
        let fitted = |mut config: Config, limit| {
            let fit = config.fit_open_files(limit);
            (config.max_connections, config.sources.of(MAX_CONNECTIONS_KEY).to_string(), fit)
        };
        let default = || "default".to_owned();
        assert_eq!(fitted(Config::default(), 1 << 20), (20_000, default(), Fit::Enough));
        let (connections, source, fit) = fitted(Config::default(), 20_000);
        assert_eq!(
            (connections, source.as_str()),
            (19_000, "default, fitted to the limit of 20000 open files")
        );
        assert!(matches!(fit, Fit::GaveWay(message) if message.ends_with("leaves 19000 for connections")));
        let (connections, _, fit) = fitted(Config::default(), 1024);
        assert!(
            connections == 24
                && matches!(fit, Fit::Short(message) if message.contains("leaves 24 for connections: raise"))
        );
        assert_eq!(fitted(Config::default(), 100).0, 1);
        let flag = Flag { flag: "-c", key: MAX_CONNECTIONS_KEY.to_owned(), value: "20000".to_owned() };
        let set = Config::load(&Inputs { flags: vec![flag], ..Inputs::default() }).unwrap();
        let (connections, source, fit) = fitted(set, 20_000);
        assert_eq!((connections, source.as_str()), (20_000, "flag -c"));
        assert!(matches!(fit, Fit::Short(message) if message.contains("20000 files")));
    }
}
