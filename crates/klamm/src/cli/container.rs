//! A broker in place of a Kafka container. With `KLAMM_KAFKA_ENV=true`, which the image sets, it obeys that container's settings.
//! A properties file that `--config` names takes the place of the mounted one, also outside a container.

mod secrets;

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use klamm::{
    Config,
    config::{
        ConfigError, Format, Inputs, Source, decode,
        kafka::{Container, Fate},
    },
};
use klamm_env::Disk;

const SWITCH: &str = "KLAMM_KAFKA_ENV";
/// Where Apache Kafka's image and Bitnami's look for a file.
const MOUNTED: [&str; 3] = [
    "/mnt/shared/config/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
];
/// Where Bitnami's image and Confluent's keep their data by default.
const THEIR_DATA: [&str; 2] = ["/bitnami/kafka/data", "/var/lib/kafka/data"];
/// What `deploy/Dockerfile` sets `KLAMM_LISTEN` and `KLAMM_DATA` to.
const IMAGE_LISTEN: &str = "0.0.0.0:9092";
const IMAGE_DATA: &str = "/var/lib/klamm/data";

/// Kafka's settings; None if there are none to obey. Their file is taken out of the inputs.
async fn read(disk: &dyn Disk, inputs: &mut Inputs) -> Result<Option<Container>, ConfigError> {
    let named = inputs.file.take_if(|(path, text)| Format::of(path, text) == Format::Properties);
    if !is_container(&inputs.environment) {
        // Kafka's start script takes its JAAS file from this variable, in a container or not.
        let names_jaas =
            |(name, value): &&(String, String)| name == "KAFKA_OPTS" && value.contains("auth.login.config");
        let options: Vec<_> = inputs.environment.iter().filter(names_jaas).cloned().collect();
        return Ok(named.map(|(path, text)| Container::new(Some((&path, &text)), &options)));
    }
    let file = match (mounted(disk).await?, named) {
        (Some((mounted, _)), Some((named, _))) if named != mounted => {
            let problem = format!("{} has Kafka's settings too; keep one file", mounted.display());
            return Err(ConfigError::unreadable(&named, problem));
        }
        (mounted, named) => mounted.or(named),
    };
    let environment = secrets::resolve(disk, &with_mounted_jaas(disk, &inputs.environment).await).await?;
    Ok(Some(Container::new(file.as_ref().map(|(path, text)| (path.as_path(), text.as_str())), &environment)))
}

/// The path and text of the first mounted file.
async fn mounted(disk: &dyn Disk) -> Result<Option<(PathBuf, String)>, ConfigError> {
    for path in MOUNTED.map(Path::new) {
        match disk.read_input(path).await {
            Ok(bytes) => return Ok(Some((path.to_owned(), decode(path, &bytes)?))),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(ConfigError::from_io(path, &error)),
        }
    }
    Ok(None)
}

/// Bitnami's image passes a mounted `kafka_jaas.conf` to Java by itself.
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
    variable(environment, SWITCH).is_some_and(|value| !value.eq_ignore_ascii_case("false"))
}

/// Loads the configuration, over Kafka's settings if they are obeyed.
pub(super) async fn load(disk: &dyn Disk, mut inputs: Inputs) -> Result<Config, ConfigError> {
    let Some(container) = read(disk, &mut inputs).await? else { return Config::load(&inputs) };
    if !is_container(&inputs.environment) {
        return container.load(&inputs);
    }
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
    if container.get("data").is_none()
        && let Some((_, ours)) =
            inputs.environment.iter_mut().find(|(name, value)| name == "KLAMM_DATA" && value == IMAGE_DATA)
        && !is_used(disk, IMAGE_DATA).await
        && let Ok(mounts) = disk.read(Path::new("/proc/self/mounts")).await
        && let Some(theirs) = data_on_volume(&String::from_utf8_lossy(&mounts))
    {
        theirs.clone_into(ours);
    }
    container.load(&inputs)
}

/// The default data directory of another image, if it is on a volume and this image's is not. `mounts` is the kernel's table.
fn data_on_volume(mounts: &str) -> Option<&'static str> {
    let is_on_volume = |folder: &str| {
        let mut points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        points.any(|point| point != "/" && Path::new(folder).starts_with(point))
    };
    THEIR_DATA.into_iter().find(|folder| is_on_volume(folder) && !is_on_volume(IMAGE_DATA))
}

/// Kafka's settings that have no effect, each with the reason. Their values may be secret.
pub(super) async fn unused(disk: &dyn Disk, mut inputs: Inputs, config: &Config) -> Vec<(String, String)> {
    let Ok(Some(container)) = read(disk, &mut inputs).await else { return Vec::new() };
    // The image's default may have given way.
    let data = config.sources.of("data");
    inputs.environment.retain(|(name, _)| name != "KLAMM_DATA" || *data == Source::Environment(name.clone()));
    let Ok(container) = container.under(&inputs) else { return Vec::new() };
    let mut unused = Vec::new();
    for (one, source) in container.settings() {
        let why = match &one.fate {
            Fate::Ignored(why) => (*why).to_owned(),
            Fate::Unfit { expected } => format!("expected {expected}"),
            Fate::Applies { key, .. } => match config.sources.of(key) {
                stronger if stronger.is_set() && stronger != source => format!("{stronger} overrides it"),
                _ => continue,
            },
        };
        unused.push((one.key.clone(), why));
    }
    unused
}

fn variable<'a>(environment: &'a [(String, String)], wanted: &str) -> Option<&'a str> {
    environment.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
}

async fn is_used(disk: &dyn Disk, folder: &str) -> bool {
    disk.read(&Path::new(folder).join("format")).await.is_ok()
}

#[cfg(test)]
#[test]
fn data_goes_where_the_volume_is() {
    let mounted = |points: &[&str]| {
        data_on_volume(
            &points.iter().flat_map(|point| ["/dev/a ", point, " ext4 rw 0 0\n"]).collect::<String>(),
        )
    };
    assert_eq!(mounted(&["/", "/proc", "/var/lib/kafka/data-old"]), None);
    assert_eq!(mounted(&["/", "/bitnami"]), Some("/bitnami/kafka/data"));
    assert_eq!(mounted(&["/", "/var/lib/kafka/data"]), Some("/var/lib/kafka/data"));
    assert_eq!(mounted(&["/", "/bitnami/kafka", "/var/lib/klamm"]), None);
}

#[cfg(test)]
#[test]
fn the_defaults_are_the_images() {
    let words: Vec<_> = include_str!("../../../../deploy/Dockerfile").split_whitespace().collect();
    for variable in [format!("KLAMM_LISTEN={IMAGE_LISTEN}"), format!("KLAMM_DATA={IMAGE_DATA}")] {
        assert!(words.contains(&variable.as_str()), "{variable}");
    }
}
