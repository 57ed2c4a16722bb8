//! The variables by which the images of Apache Kafka and Confluent name files in `/etc/kafka/secrets`: stores, and their passwords.

use std::path::Path;

use klamm::config::ConfigError;
use klamm_env::Disk;

use super::variable;

const FOLDER: &str = "/etc/kafka/secrets";

/// Each such variable, and the one that the images make of it.
const VARIABLES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "KAFKA_SSL_KEYSTORE_LOCATION"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "KAFKA_SSL_KEYSTORE_PASSWORD"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "KAFKA_SSL_KEY_PASSWORD"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "KAFKA_SSL_TRUSTSTORE_LOCATION"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "KAFKA_SSL_TRUSTSTORE_PASSWORD"),
];

/// The environment, with Kafka's keys in place of these variables.
///
/// The images use them only for a listener whose name ends in `SSL`, and the trust store only if clients show certificates. In other
/// cases they apply here if the file is there and Kafka's key is not set.
pub(super) async fn resolve(
    disk: &dyn Disk,
    environment: &[(String, String)],
) -> Result<Vec<(String, String)>, ConfigError> {
    let get = |name: &str| variable(environment, name).map(str::trim).filter(|value| !value.is_empty());
    let has_tls = get("KAFKA_ADVERTISED_LISTENERS").is_some_and(|listeners| listeners.contains("SSL://"));
    let asks_clients = get("KAFKA_SSL_CLIENT_AUTH").is_some_and(|asked| asked.starts_with("requ"));
    let mut resolved = environment.to_vec();
    for (name, target) in VARIABLES {
        let Some(file) = get(name) else { continue };
        resolved.retain(|(other, _)| other != name);
        let is_used_by_images = has_tls && (asks_clients || !name.contains("TRUSTSTORE"));
        if !is_used_by_images && get(target).is_some() {
            continue;
        }
        let path = Path::new(FOLDER).join(file);
        let value = match disk.read_input(&path).await {
            Ok(_) if name.ends_with("FILENAME") => path.display().to_string(),
            Ok(password) => escape(&String::from_utf8_lossy(&password)),
            // The name is not shown: it may be the password, put there by mistake.
            Err(error) if is_used_by_images => {
                return Err(ConfigError::unreadable(
                    Path::new(name),
                    format!("it names a file in {FOLDER}: {}", error.kind()),
                ));
            }
            Err(_) => continue,
        };
        resolved.retain(|(other, _)| other != target);
        resolved.push((target.to_owned(), value));
    }
    Ok(resolved)
}

/// A variable has characters beyond ASCII as `\uXXXX`.
fn escape(password: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    password.encode_utf16().map(escape).collect()
}
