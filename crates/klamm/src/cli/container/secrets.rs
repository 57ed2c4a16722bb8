//! Resolves the variables with which Apache Kafka's and Confluent's images name files in `/etc/kafka/secrets`: key stores, trust stores and
//! their password files.

use std::path::Path;

use klamm_env::Disk;
use klamm_node::config::ConfigError;

use super::find_env_variable;

const SECRETS_DIR: &str = "/etc/kafka/secrets";

/// Each variable that names a secret file, with the variable that the images derive from it.
const SECRET_FILE_VARIABLES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "KAFKA_SSL_KEYSTORE_LOCATION"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "KAFKA_SSL_KEYSTORE_PASSWORD"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "KAFKA_SSL_KEY_PASSWORD"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "KAFKA_SSL_TRUSTSTORE_LOCATION"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "KAFKA_SSL_TRUSTSTORE_PASSWORD"),
];

/// Returns the environment with each of `SECRET_FILE_VARIABLES` replaced by its derived variable.
///
/// The images use these variables only with a listener whose name ends in `SSL`, and the trust store only with client authentication. In
/// other cases, Klamm applies a variable if its file exists and the derived variable is not set.
pub(super) async fn resolve(
    disk: &dyn Disk,
    environment: &[(String, String)],
) -> Result<Vec<(String, String)>, ConfigError> {
    let get =
        |name: &str| find_env_variable(environment, name).map(str::trim).filter(|value| !value.is_empty());
    let has_tls = get("KAFKA_ADVERTISED_LISTENERS").is_some_and(|listeners| listeners.contains("SSL://"));
    let has_client_auth = get("KAFKA_SSL_CLIENT_AUTH").is_some_and(|mode| mode.starts_with("requ"));
    let mut resolved = environment.to_vec();
    for (name, target) in SECRET_FILE_VARIABLES {
        let Some(file) = get(name) else { continue };
        resolved.retain(|(other, _)| other != name);
        let is_used_by_images = has_tls && (has_client_auth || !name.contains("TRUSTSTORE"));
        if !is_used_by_images && get(target).is_some() {
            continue;
        }
        let path = Path::new(SECRETS_DIR).join(file);
        let value = match disk.read_input(&path).await {
            Ok(_) if name.ends_with("FILENAME") => path.display().to_string(),
            Ok(password) => {
                let password = klamm_text_files::without_mark(password)
                    .map_err(|cause| ConfigError::unreadable(Path::new(name), format!("its file {cause}")))?;
                escape_non_ascii(&String::from_utf8_lossy(&password))
            }
            // The error omits the variable's value, which may be the password itself by mistake.
            Err(error) if is_used_by_images => {
                return Err(ConfigError::unreadable(
                    Path::new(name),
                    format!("it names a file in {SECRETS_DIR}: {}", error.kind()),
                ));
            }
            Err(_) => continue,
        };
        resolved.retain(|(other, _)| other != target);
        resolved.push((target.to_owned(), value));
    }
    Ok(resolved)
}

/// Escapes non-ASCII characters as `\uXXXX`, the form that Kafka's variables use.
fn escape_non_ascii(password: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    password.encode_utf16().map(escape).collect()
}
