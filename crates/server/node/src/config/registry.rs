//! The external schema registry that REST, filters and SQL use in place of the cluster's own.

use std::path::Path;

use klamm_env::Env;
use klamm_registry_client::{RegistryClient, check_url};

use super::{Config, ConfigError};

impl Config {
    pub(super) fn check_registry(&self) -> Result<(), ConfigError> {
        if self.registry_url.is_empty() {
            return if self.registry_ca.is_empty() {
                Ok(())
            } else {
                Err(self.registry_ca_error("it needs registry.url"))
            };
        }
        check_url(&self.registry_url).map_err(|reason| ConfigError::BadValue {
            key: "registry.url",
            value: "(hidden)".to_owned(),
            expected: format!("http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH] ({reason})"),
            source: self.sources.of("registry.url").clone(),
        })
    }

    /// Creates a client for `registry.url`, if that is set. It does not connect yet.
    pub(crate) async fn external_registry(&self, env: &Env) -> Result<Option<RegistryClient>, ConfigError> {
        // A program that embeds the broker sets the fields directly, so they may not have been validated.
        self.check_registry()?;
        if self.registry_url.is_empty() {
            return Ok(None);
        }
        let roots = match self.registry_ca.as_str() {
            "" => None,
            file => Some(
                env.disk
                    .read_input(Path::new(file))
                    .await
                    .and_then(|bytes| Ok(klamm_text_files::without_mark(bytes)?))
                    .map_err(|error| self.registry_ca_error(&error.to_string()))?,
            ),
        };
        let client = RegistryClient::at_url_trusting(&self.registry_url, roots.as_deref(), env);
        client.map(Some).map_err(|error| self.registry_ca_error(&error.to_string()))
    }

    fn registry_ca_error(&self, reason: &str) -> ConfigError {
        ConfigError::BadValue {
            key: "registry.ca",
            value: self.registry_ca.clone(),
            expected: format!("a PEM file with the CA certificates of an https:// registry ({reason})"),
            source: self.sources.of("registry.ca").clone(),
        }
    }
}
