//! A broker in place of a Kafka container. With `KLAMM_KAFKA_ENV=true`, which the image sets, it obeys that container's settings.

use std::{io::ErrorKind, path::Path};

use klamm::{
    Config,
    config::{
        ConfigError, Inputs,
        kafka::{Container, Fate},
    },
};
use klamm_env::Disk;

const SWITCH: &str = "KLAMM_KAFKA_ENV";
/// Where Apache Kafka's image looks for a file.
const MOUNTED: &str = "/mnt/shared/config/server.properties";
/// What `deploy/Dockerfile` sets `KLAMM_LISTEN` and `KLAMM_DATA` to.
const IMAGE_LISTEN: &str = "0.0.0.0:9092";
const IMAGE_DATA: &str = "/var/lib/klamm/data";

/// The container's settings; None unless they are to be obeyed.
async fn read(disk: &dyn Disk, environment: &[(String, String)]) -> Result<Option<Container>, ConfigError> {
    if variable(environment, SWITCH).is_none_or(|value| value.eq_ignore_ascii_case("false")) {
        return Ok(None);
    }
    let path = Path::new(MOUNTED);
    let text = match disk.read(path).await {
        Ok(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => return Err(ConfigError::unreadable(path, error)),
    };
    Ok(Some(Container::new(text.as_deref().map(|text| (path, text)), environment)))
}

/// Loads the configuration, over the container's settings if they are obeyed.
pub(super) async fn load(disk: &dyn Disk, mut inputs: Inputs) -> Result<Config, ConfigError> {
    let Some(container) = read(disk, &inputs.environment).await? else { return Config::load(&inputs) };
    // The image's defaults are variables, too. They give way, and the user's values do not; but a folder with data is never left for an empty one.
    if container.get("listen").is_some() {
        inputs.environment.retain(|(name, value)| name != "KLAMM_LISTEN" || value != IMAGE_LISTEN);
    }
    if let (Some(theirs), Some(ours)) = (container.get("data"), variable(&inputs.environment, "KLAMM_DATA")) {
        let gives_way = match (is_used(disk, &theirs).await, is_used(disk, ours).await) {
            (theirs_is_used, ours_is_used) if theirs_is_used != ours_is_used => theirs_is_used,
            _ => ours == IMAGE_DATA,
        };
        if gives_way {
            inputs.environment.retain(|(name, _)| name != "KLAMM_DATA");
        }
    }
    container.load(&inputs)
}

/// Logs the container's settings that have no effect. Their values may be secret.
pub(super) async fn log_unused(disk: &dyn Disk, config: &Config) {
    let environment: Vec<_> = std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
        .collect();
    let Ok(Some(container)) = read(disk, &environment).await else { return };
    for (one, source) in container.settings() {
        let why = match &one.fate {
            Fate::Ignored(why) => (*why).to_owned(),
            Fate::Unfit { expected } => format!("expected {expected}"),
            Fate::Applies { key, .. } => match config.sources.of(key) {
                stronger if stronger.is_set() && stronger != source => format!("{stronger} overrides it"),
                _ => continue,
            },
        };
        tracing::warn!(key = %one.key, %why, "a setting for Kafka has no effect");
    }
}

fn variable<'a>(environment: &'a [(String, String)], wanted: &str) -> Option<&'a str> {
    environment.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
}

async fn is_used(disk: &dyn Disk, folder: &str) -> bool {
    disk.read(&Path::new(folder).join("format")).await.is_ok()
}

#[cfg(test)]
#[test]
fn the_defaults_are_the_images() {
    let words: Vec<_> = include_str!("../../../../deploy/Dockerfile").split_whitespace().collect();
    for variable in [format!("KLAMM_LISTEN={IMAGE_LISTEN}"), format!("KLAMM_DATA={IMAGE_DATA}")] {
        assert!(words.contains(&variable.as_str()), "{variable}");
    }
}
