//! Reads a client's certificates and keys from PEM, PKCS12 or JKS files, and converts them to PEM. Passwords come from environment
//! variables.

use std::path::Path;

use klamm_node::Env;
use klamm_tls::{KeyPair, Passwords, Role, StoreError, decrypt_key, open_key_store, open_trust_store};

use super::CliError;

/// The names of the environment variables that hold the passwords of one connection's TLS files.
pub(super) struct PasswordVariables {
    key_store: &'static str,
    key: &'static str,
    trust_store: &'static str,
}

/// The variables for a command's connection to the broker.
pub(super) const COMMAND_PASSWORDS: PasswordVariables = PasswordVariables {
    key_store: "KLAMM_TLS_KEYSTORE_PASSWORD",
    key: "KLAMM_TLS_KEY_PASSWORD",
    trust_store: "KLAMM_TLS_TRUSTSTORE_PASSWORD",
};

/// The variables for a mirror's connection to its source.
pub(super) const MIRROR_PASSWORDS: PasswordVariables = PasswordVariables {
    key_store: "KLAMM_MIRROR_KEYSTORE_PASSWORD",
    key: "KLAMM_MIRROR_KEY_PASSWORD",
    trust_store: "KLAMM_MIRROR_TRUSTSTORE_PASSWORD",
};

impl PasswordVariables {
    /// Reads a trust store, and returns its certificates as PEM.
    pub(super) async fn roots(&self, env: &Env, file: Option<&Path>) -> Result<Option<Vec<u8>>, CliError> {
        let Some(file) = file else { return Ok(None) };
        let roots =
            open_trust_store(&read_nonempty_file(env, file).await?, &password_from_env(self.trust_store));
        roots.map(Some).map_err(|error| self.store_error(file, &error, self.trust_store))
    }

    /// Reads a certificate and its private key. Without a key file, the certificate file must be a key store.
    pub(super) async fn key_pair(
        &self,
        env: &Env,
        certificate: Option<&Path>,
        key: Option<&Path>,
    ) -> Result<Option<KeyPair>, CliError> {
        let Some(certificate) = certificate else { return Ok(None) };
        let bytes = read_nonempty_file(env, certificate).await?;
        let passwords =
            Passwords { store: &password_from_env(self.key_store), key: &password_from_env(self.key) };
        let opened = match key {
            Some(file) => decrypt_key(&read_nonempty_file(env, file).await?, passwords.key)
                .map(|key| KeyPair { certificates: bytes, key, selected_alias: None }),
            None => open_key_store(&bytes, passwords, Role::Client),
        };
        opened.map(Some).map_err(|error| self.store_error(key.unwrap_or(certificate), &error, self.key_store))
    }

    fn store_error(&self, file: &Path, error: &StoreError, store_password: &str) -> CliError {
        let variable = error.password_to_correct(store_password, self.key);
        let hint = variable.map(|variable| format!("; check {variable}")).unwrap_or_default();
        CliError::failed(format!("can't use these certificates: {}: {error}{hint}", file.display()))
    }
}

/// Reads a file that must not be empty. PEM with a byte order mark is converted to plain UTF-8.
async fn read_nonempty_file(env: &Env, file: &Path) -> Result<Vec<u8>, CliError> {
    let bytes = env.disk.read_input(file).await;
    let bytes = bytes.map_err(|error| CliError::failed(format!("can't read {}: {error}", file.display())))?;
    if bytes.is_empty() {
        return Err(CliError::failed(format!("{} is empty", file.display())));
    }
    klamm_text_files::without_mark(bytes)
        .map_err(|cause| CliError::failed(format!("{} {cause}", file.display())))
}

fn password_from_env(variable: &str) -> String {
    std::env::var(variable).unwrap_or_default()
}
