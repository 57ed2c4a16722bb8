//! Derives the web console's settings from the configuration.

use std::net::SocketAddr;

use klamm_http::{ConsoleMode, PathPrefix, TrustedProxies};

use super::{Config, ConfigError};

impl Config {
    pub(crate) fn console_mode(&self) -> Result<ConsoleMode, ConfigError> {
        match self.http_console.as_str() {
            "on" => Ok(ConsoleMode::On),
            "read-only" => Ok(ConsoleMode::ReadOnly),
            "off" => Ok(ConsoleMode::Off),
            // A program that embeds the broker sets the fields directly, so the value may not have been validated.
            other => Err(self.bad_value_error("http.console", other, "one of on, read-only, off")),
        }
    }

    pub(crate) fn path_prefix(&self) -> Result<PathPrefix, ConfigError> {
        let expected = "a path such as /kafka/prod, of letters, digits and -._~, that does not begin as one of the broker's routes";
        PathPrefix::parse(&self.http_path_prefix)
            .ok_or_else(|| self.bad_value_error("http.path.prefix", &self.http_path_prefix, expected))
    }

    pub(crate) fn trusted_proxies(&self) -> Result<TrustedProxies, ConfigError> {
        let (list, expected) =
            (&self.http_trusted_proxies, "IP addresses or CIDR ranges, such as 10.0.0.0/8,::1");
        TrustedProxies::parse(list)
            .ok_or_else(|| self.bad_value_error("http.trusted.proxies", list, expected))
    }

    /// Returns the console's URL for a browser on this machine, given the HTTP listener's `address`. Returns `None` if the console is off.
    pub(crate) fn console_url(&self, address: SocketAddr) -> Option<String> {
        let scheme = self.http_scheme(&self.http);
        let host = match address.ip().is_unspecified() {
            true => format!("localhost:{}", address.port()),
            false => address.to_string(),
        };
        let (mode, prefix) = (self.console_mode().ok()?, self.path_prefix().ok()?);
        (mode != ConsoleMode::Off).then(|| format!("{scheme}://{host}{}/", prefix.as_str()))
    }

    pub(crate) fn bad_value_error(&self, key: &'static str, value: &str, expected: &str) -> ConfigError {
        let source = self.sources.of(key).clone();
        ConfigError::BadValue {
            key,
            value: super::secrets::shown_url(value),
            expected: expected.to_owned(),
            source,
        }
    }
}
