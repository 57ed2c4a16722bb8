//! A client's certificates and keys: files in PEM, PKCS12 or JKS, with their passwords in variables, as PEM.

use std::path::Path;

use klamm::Env;
use klamm_tls::{KeyPair, Passwords, Role, StoreError, decrypt_key, open_key_store, open_trust_store};

use super::{Stop, text};

/// The variables that have the passwords of one connection's files.
pub(super) struct PasswordVariables {
    key_store: &'static str,
    key: &'static str,
    trust_store: &'static str,
}

/// For the broker that a command talks to.
pub(super) const OF_COMMAND: PasswordVariables = PasswordVariables {
    key_store: "KLAMM_TLS_KEYSTORE_PASSWORD",
    key: "KLAMM_TLS_KEY_PASSWORD",
    trust_store: "KLAMM_TLS_TRUSTSTORE_PASSWORD",
};

/// For the source of a mirror.
pub(super) const OF_MIRROR: PasswordVariables = PasswordVariables {
    key_store: "KLAMM_MIRROR_KEYSTORE_PASSWORD",
    key: "KLAMM_MIRROR_KEY_PASSWORD",
    trust_store: "KLAMM_MIRROR_TRUSTSTORE_PASSWORD",
};

impl PasswordVariables {
    /// The certificates that a file trusts.
    pub(super) async fn roots(&self, env: &Env, file: Option<&Path>) -> Result<Option<Vec<u8>>, Stop> {
        let Some(file) = file else { return Ok(None) };
        let roots = open_trust_store(&read(env, file).await?, &password(self.trust_store));
        roots.map(Some).map_err(|error| self.unusable(file, &error, self.trust_store))
    }

    /// A certificate and its key. Without a file for the key, the certificate's is a key store.
    pub(super) async fn key_pair(
        &self,
        env: &Env,
        certificate: Option<&Path>,
        key: Option<&Path>,
    ) -> Result<Option<KeyPair>, Stop> {
        let Some(certificate) = certificate else { return Ok(None) };
        let bytes = read(env, certificate).await?;
        let passwords = Passwords { store: &password(self.key_store), key: &password(self.key) };
        let opened = match key {
            Some(file) => decrypt_key(&read(env, file).await?, passwords.key).map(|key| KeyPair {
                certificates: bytes,
                key,
                chosen: None,
            }),
            None => open_key_store(&bytes, passwords, Role::Client),
        };
        opened.map(Some).map_err(|error| self.unusable(key.unwrap_or(certificate), &error, self.key_store))
    }

    fn unusable(&self, file: &Path, error: &StoreError, store_password: &str) -> Stop {
        let variable = error.password_to_correct(store_password, self.key);
        let hint = variable.map(|variable| format!("; check {variable}")).unwrap_or_default();
        Stop::failed(format!("can't use these certificates: {}: {error}{hint}", file.display()))
    }
}

/// PEM that was saved with a byte order mark becomes plain UTF-8.
async fn read(env: &Env, file: &Path) -> Result<Vec<u8>, Stop> {
    let bytes = env.disk.read_input(file).await;
    let bytes = bytes.map_err(|error| Stop::failed(format!("can't read {}: {error}", file.display())))?;
    match bytes[..] {
        [] => Err(Stop::failed(format!("{} is empty", file.display()))),
        [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            let text =
                text::decode(&bytes).map_err(|why| Stop::failed(format!("{} {why}", file.display())))?;
            Ok(text.into_bytes())
        }
        _ => Ok(bytes),
    }
}

fn password(variable: &str) -> String {
    std::env::var(variable).unwrap_or_default()
}
