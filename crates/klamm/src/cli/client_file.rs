//! `--command-config` and a mirror's `--from-config`: reads the connection settings from a `client.properties` file of Kafka's tools. Key
//! stores and trust stores are converted to PEM.

use std::path::Path;

use klamm_api::mirror::{AWS_MSK_IAM, Sasl, Secret, Source, Tls, TokenEndpoint};
use klamm_node::{
    Env,
    config::{
        decode,
        kafka::{ClientFile, KerberosLogin, TokenLogin},
    },
};
use klamm_text_files::printable;
use klamm_tls::{
    KeyPair, Passwords, Role, StoreError, decrypt_key, open_key_store, open_trust_store, rewrap_pem,
};

use super::{CliError, say::print_stderr};

const KEY_PASSWORD_PROPERTY: &str = "ssl.key.password";
const KEYSTORE_PASSWORD_PROPERTY: &str = "ssl.keystore.password";
const TRUSTSTORE_PASSWORD_PROPERTY: &str = "ssl.truststore.password";

/// The contents of a `client.properties` file.
pub(super) struct ClientSettings {
    /// The TLS and SASL settings, without addresses and without a Kerberos login.
    pub(super) source: Source,
    pub(super) servers: Option<String>,
    pub(super) kerberos: Option<KerberosLogin>,
}

/// Reads the file, and the stores that it names.
pub(super) async fn read(env: &Env, path: &Path) -> Result<ClientSettings, CliError> {
    let text = decode(path, &bytes(env, path).await?)?;
    let file = ClientFile::read(path, &text).map_err(CliError::failed)?;
    file.notes.iter().for_each(|note| print_stderr(format_args!("note: {note}")));
    let tls = match file.has_tls {
        true => Some(tls(roots(env, &file).await?, key_pair(env, &file).await?)),
        false => None,
    };
    let sasl = sasl(&file);
    Ok(ClientSettings {
        source: Source { bootstrap: Vec::new(), tls, sasl },
        servers: file.get("bootstrap.servers").map(str::to_owned),
        kerberos: file.kerberos_login,
    })
}

fn sasl(file: &ClientFile) -> Option<Sasl> {
    Some(match file.token_login.clone() {
        Some(TokenLogin::AwsIam) => Sasl { mechanism: AWS_MSK_IAM.to_owned(), ..Sasl::default() },
        Some(TokenLogin::OAuth(login)) => Sasl {
            mechanism: "OAUTHBEARER".to_owned(),
            user: login.client_id,
            password: Secret(login.client_secret),
            token_endpoint: Some(TokenEndpoint {
                url: login.url,
                scope: login.scope,
                urlencode: login.urlencode,
            }),
            extensions: login.extensions,
            aws_region: None,
        },
        None => {
            let (mechanism, user, password) = file.login.clone()?;
            Sasl { mechanism, user, password: Secret(password), ..Sasl::default() }
        }
    })
}

async fn roots(env: &Env, file: &ClientFile) -> Result<Option<Vec<u8>>, CliError> {
    match (file.get("ssl.truststore.location"), file.get("ssl.truststore.certificates")) {
        (None, text) => Ok(text.map(rewrap_pem)),
        (Some(store), None) => {
            let password = file.get(TRUSTSTORE_PASSWORD_PROPERTY).unwrap_or_default();
            let roots = open_trust_store(&store_bytes(env, Path::new(store)).await?, password);
            roots.map(Some).map_err(|error| store_error(store, &error, TRUSTSTORE_PASSWORD_PROPERTY))
        }
        _ => Err(CliError::failed("keep either ssl.truststore.location or ssl.truststore.certificates")),
    }
}

async fn key_pair(env: &Env, file: &ClientFile) -> Result<Option<KeyPair>, CliError> {
    let [store, key] =
        [KEYSTORE_PASSWORD_PROPERTY, KEY_PASSWORD_PROPERTY].map(|key| file.get(key).unwrap_or_default());
    let sources = ["ssl.keystore.location", "ssl.keystore.certificate.chain", "ssl.keystore.key"];
    let (name, opened) = match sources.map(|key| file.get(key)) {
        [None, None, None] => return Ok(None),
        [Some(path), None, None] => (
            path,
            open_key_store(&store_bytes(env, Path::new(path)).await?, Passwords { store, key }, Role::Client),
        ),
        [None, Some(chain), Some(text)] => {
            let pair = |key| KeyPair { certificates: rewrap_pem(chain), key, selected_alias: None };
            ("ssl.keystore.key", decrypt_key(&rewrap_pem(text), key).map(pair))
        }
        _ => {
            return Err(CliError::failed(
                "set either ssl.keystore.location, or both ssl.keystore.certificate.chain and ssl.keystore.key",
            ));
        }
    };
    opened.map(Some).map_err(|error| store_error(name, &error, KEYSTORE_PASSWORD_PROPERTY))
}

async fn bytes(env: &Env, path: &Path) -> Result<Vec<u8>, CliError> {
    let failed = |error| CliError::failed(printable(&format!("can't read {}: {error}", path.display())));
    env.disk.read_input(path).await.map_err(failed)
}

async fn store_bytes(env: &Env, path: &Path) -> Result<Vec<u8>, CliError> {
    klamm_text_files::without_mark(bytes(env, path).await?)
        .map_err(|cause| CliError::failed(printable(&format!("{} {cause}", path.display()))))
}

/// Builds the TLS settings from the trusted certificates and the client's key pair.
pub(super) fn tls(roots: Option<Vec<u8>>, key_pair: Option<KeyPair>) -> Tls {
    // The lossy conversion is safe: in PEM, only comments between sections can be non-ASCII.
    let text = |pem: &[u8]| String::from_utf8_lossy(pem).into_owned();
    Tls {
        ca: roots.map(|roots| only_certificates(&text(&roots))),
        certificate: key_pair.as_ref().map(|key_pair| only_certificates(&text(&key_pair.certificates))),
        key: key_pair.map(|key_pair| Secret(text(&key_pair.key))),
    }
}

/// Returns only the certificate sections of a PEM text. A PEM store may also contain the private key, and certificates are not stored as
/// secrets.
fn only_certificates(pem: &str) -> String {
    const PEM_END_MARKER: &str = "-----END CERTIFICATE-----";
    let sections = pem.split_inclusive(PEM_END_MARKER).filter(|section| section.ends_with(PEM_END_MARKER));
    sections.filter_map(|section| Some(format!("{}\n", &section[section.rfind("-----BEGIN ")?..]))).collect()
}

fn store_error(name: &str, error: &StoreError, store_password: &str) -> CliError {
    let key = error.password_to_correct(store_password, KEY_PASSWORD_PROPERTY);
    let hint = key.map(|key| format!("; check {key}")).unwrap_or_default();
    CliError::failed(format!("can't use {}: {error}{hint}", printable(name)))
}
