//! Lets Klamm replace a Kafka container. With `KLAMM_KAFKA_ENV=true`, which Klamm's image sets, the broker applies that container's
//! settings. A properties file that `--config` names is treated like a mounted one, even outside a container.

mod secrets;

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use klamm_env::Disk;
use klamm_node::{
    Config,
    config::{
        ConfigError, Format, Inputs, Source, decode,
        kafka::{Container, Fate},
    },
};

const KAFKA_ENV_VARIABLE: &str = "KLAMM_KAFKA_ENV";
/// The paths at which Apache Kafka's and Bitnami's images look for a mounted `server.properties`.
const MOUNTED_CONFIG_PATHS: [&str; 3] = [
    "/mnt/shared/config/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
];
/// The default data directories of Bitnami's and Confluent's images.
const KAFKA_DATA_DIRS: [&str; 2] = ["/bitnami/kafka/data", "/var/lib/kafka/data"];
/// The values that `deploy/Dockerfile` gives `KLAMM_LISTEN` and `KLAMM_DATA`.
const IMAGE_DEFAULT_LISTEN: &str = "0.0.0.0:9092";
const IMAGE_DEFAULT_DATA_DIR: &str = "/var/lib/klamm/data";

/// Reads Kafka's settings, or returns `None` if none apply. A properties file is removed from `inputs`.
async fn read(disk: &dyn Disk, inputs: &mut Inputs) -> Result<Option<Container>, ConfigError> {
    let config_file = inputs.file.take_if(|(path, text)| Format::of(path, text) == Format::Properties);
    if !is_container(&inputs.environment) {
        // Kafka's start script takes its JAAS file from `KAFKA_OPTS`, even outside a container.
        let names_jaas =
            |(name, value): &&(String, String)| name == "KAFKA_OPTS" && value.contains("auth.login.config");
        let options: Vec<_> = inputs.environment.iter().filter(names_jaas).cloned().collect();
        return Ok(config_file.map(|(path, text)| Container::new(Some((&path, &text)), &options)));
    }
    let file = match (read_mounted_properties(disk).await?, config_file) {
        (Some((mounted, _)), Some((config_file, _))) if config_file != mounted => {
            let problem = format!("{} has Kafka's settings too; keep one file", mounted.display());
            return Err(ConfigError::unreadable(&config_file, problem));
        }
        (mounted, config_file) => mounted.or(config_file),
    };
    let environment = secrets::resolve(disk, &with_mounted_jaas(disk, &inputs.environment).await).await?;
    Ok(Some(Container::new(file.as_ref().map(|(path, text)| (path.as_path(), text.as_str())), &environment)))
}

/// Returns the path and text of the first mounted `server.properties`.
async fn read_mounted_properties(disk: &dyn Disk) -> Result<Option<(PathBuf, String)>, ConfigError> {
    for path in MOUNTED_CONFIG_PATHS.map(Path::new) {
        match disk.read_input(path).await {
            Ok(bytes) => return Ok(Some((path.to_owned(), decode(path, &bytes)?))),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(ConfigError::from_io(path, &error)),
        }
    }
    Ok(None)
}

/// Returns the environment with `KAFKA_OPTS` set to a mounted `kafka_jaas.conf`, if there is one. Bitnami's image passes that file to Java
/// automatically.
async fn with_mounted_jaas(disk: &dyn Disk, environment: &[(String, String)]) -> Vec<(String, String)> {
    let mut environment = environment.to_vec();
    for path in ["/bitnami/kafka/config/kafka_jaas.conf", "/opt/bitnami/kafka/config/kafka_jaas.conf"] {
        if !disk.read(Path::new(path)).await.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            environment.retain(|(name, _)| name != "KAFKA_OPTS");
            environment.push(("KAFKA_OPTS".to_owned(), format!("-Djava.security.auth.login.config={path}")));
            break;
        }
    }
    environment
}

fn is_container(environment: &[(String, String)]) -> bool {
    find_env_variable(environment, KAFKA_ENV_VARIABLE)
        .is_some_and(|value| !value.eq_ignore_ascii_case("false"))
}

/// Loads the configuration. If Kafka's settings apply, Klamm's own settings override them.
pub(super) async fn load(disk: &dyn Disk, mut inputs: Inputs) -> Result<Config, ConfigError> {
    let Some(container) = read(disk, &mut inputs).await? else { return Config::load(&inputs) };
    if !is_container(&inputs.environment) {
        return container.load(&inputs);
    }
    // The image's defaults are variables too. Kafka's settings override these defaults, but not values that the user set. In either case, a
    // data directory that has data wins over an empty one.
    if container.get("listen").is_some() {
        inputs.environment.retain(|(name, value)| name != "KLAMM_LISTEN" || value != IMAGE_DEFAULT_LISTEN);
    }
    if let (Some(kafka_dir), Some(klamm_dir)) =
        (container.get("data"), find_env_variable(&inputs.environment, "KLAMM_DATA"))
    {
        let prefers_kafka_dir = match (has_data(disk, &kafka_dir).await, has_data(disk, klamm_dir).await) {
            (kafka_has_data, klamm_has_data) if kafka_has_data != klamm_has_data => kafka_has_data,
            _ => klamm_dir == IMAGE_DEFAULT_DATA_DIR,
        };
        if prefers_kafka_dir {
            inputs.environment.retain(|(name, _)| name != "KLAMM_DATA");
        }
    }
    if container.get("data").is_none()
        && let Some((_, klamm_dir)) = inputs
            .environment
            .iter_mut()
            .find(|(name, value)| name == "KLAMM_DATA" && value == IMAGE_DEFAULT_DATA_DIR)
        && !has_data(disk, IMAGE_DEFAULT_DATA_DIR).await
        && let Some(mount_table) = klamm_env::mount_table()
        && let Ok(mounts) = disk.read(mount_table).await
        && let Some(kafka_dir) = kafka_data_dir_on_volume(&String::from_utf8_lossy(&mounts))
    {
        kafka_dir.clone_into(klamm_dir);
    }
    container.load(&inputs)
}

/// Returns the default data directory of a Kafka image, if it is on a volume and the directory of Klamm's image is not. `mounts` is the
/// text of the mount table.
fn kafka_data_dir_on_volume(mounts: &str) -> Option<&'static str> {
    let is_on_volume = |folder: &str| {
        let mut points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        points.any(|point| point != "/" && Path::new(folder).starts_with(point))
    };
    KAFKA_DATA_DIRS.into_iter().find(|folder| is_on_volume(folder) && !is_on_volume(IMAGE_DEFAULT_DATA_DIR))
}

/// Returns Kafka's settings that have no effect, as keys with the reason. The values are omitted because they may be secret.
pub(super) async fn ignored_kafka_settings(
    disk: &dyn Disk,
    mut inputs: Inputs,
    config: &Config,
) -> Vec<(String, String)> {
    let Ok(Some(container)) = read(disk, &mut inputs).await else { return Vec::new() };
    // Drop `KLAMM_DATA` if `load` has overridden it.
    let data = config.sources.of("data");
    inputs.environment.retain(|(name, _)| name != "KLAMM_DATA" || *data == Source::Environment(name.clone()));
    let Ok(container) = container.under(&inputs) else { return Vec::new() };
    let mut unused = Vec::new();
    for (setting, source) in container.settings() {
        let reason = match &setting.fate {
            Fate::Ignored(reason) => (*reason).to_owned(),
            Fate::Unfit { expected } => format!("expected {expected}"),
            Fate::Applies { key, .. } => match config.sources.of(key) {
                winning_source if winning_source.is_set() && winning_source != source => {
                    format!("{winning_source} overrides it")
                }
                _ => continue,
            },
        };
        unused.push((setting.key.clone(), reason));
    }
    unused
}

fn find_env_variable<'a>(environment: &'a [(String, String)], wanted: &str) -> Option<&'a str> {
    environment.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
}

async fn has_data(disk: &dyn Disk, folder: &str) -> bool {
    disk.read(&Path::new(folder).join("format")).await.is_ok()
}

#[cfg(test)]
#[test]
fn picks_the_data_directory_on_a_volume() {
    let mounted = |points: &[&str]| {
        kafka_data_dir_on_volume(
            &points.iter().flat_map(|point| ["/dev/a ", point, " ext4 rw 0 0\n"]).collect::<String>(),
        )
    };
    assert_eq!(mounted(&["/", "/tmp", "/var/lib/kafka/data-old"]), None);
    assert_eq!(mounted(&["/", "/bitnami"]), Some("/bitnami/kafka/data"));
    assert_eq!(mounted(&["/", "/var/lib/kafka/data"]), Some("/var/lib/kafka/data"));
    assert_eq!(mounted(&["/", "/bitnami/kafka", "/var/lib/klamm"]), None);
}

#[cfg(test)]
#[test]
fn image_defaults_match_the_dockerfile() {
    let words: Vec<_> = include_str!("../../../../deploy/Dockerfile").split_whitespace().collect();
    for variable in
        [format!("KLAMM_LISTEN={IMAGE_DEFAULT_LISTEN}"), format!("KLAMM_DATA={IMAGE_DEFAULT_DATA_DIR}")]
    {
        assert!(words.contains(&variable.as_str()), "{variable}");
    }
}
