//! Tests of the image's entry script with the environment of a Kafka container.

use std::{fs, path::Path, process::Command};

use klamm_testing::{Process, TempDir, command};

use super::{KLAMM, LIMIT, klamm, run};

/// Returns a command that runs the entry script with defaults like the image's, but on loopback.
fn entry(folder: &TempDir) -> Command {
    let path = format!("{}:{}", Path::new(KLAMM).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut entry = command(klamm_testing::in_repository("deploy/entry"));
    entry.env("PATH", path).env("KLAMM_DATA", folder.file("default"));
    entry.envs([
        ("KLAMM_LISTEN", "127.0.0.1:0"),
        ("KLAMM_HTTP", ""),
        ("KLAMM_INSECURE", "true"),
        ("KLAMM_LOG", "error"),
    ]);
    entry
}

#[test]
fn sasl_environment_requires_a_login() {
    let folder = TempDir::new();
    let mut start = entry(&folder);
    start.env("KLAMM_LISTEN", "0.0.0.0:9092");
    start.env("KAFKA_LISTENERS", "SASL_PLAINTEXT://127.0.0.1:0").env("KLAMM_SASL_FIRST_USER", "admin:secret");
    let mut broker = Process::spawn(&mut start).unwrap();
    let address = broker.ready(LIMIT).unwrap();
    let list = |more: &[&str]| run(klamm().args(["topic", "list", "-b", &address]).args(more), b"");
    assert!(!list(&[]).2);
    let (_, err, succeeded) = list(&["--as", "admin:secret"]);
    assert!(succeeded, "{err}");
}

#[test]
fn unsupported_security_settings_stop_the_start() {
    let folder = TempDir::new();
    for words in [&[][..], &["serve"], &["dev", "--listen", "127.0.0.1:0"]] {
        let mut start = entry(&folder);
        start.args(words).env("KAFKA_OPTS", "-Djava.security.auth.login.config=/jaas.conf");
        start.stderr(fs::File::create(folder.file("stderr")).unwrap());
        assert!(Process::spawn(&mut start).unwrap().ready(LIMIT).is_err(), "{words:?}");
        assert!(fs::read_to_string(folder.file("stderr")).unwrap().contains("KAFKA_OPTS"));
    }
    fs::write(folder.file("server.properties"), "authorizer.class.name=com.example.Own").unwrap();
    let (_, err, succeeded) =
        run(klamm().args(["config", "check"]).arg(folder.file("server.properties")), b"");
    assert!(!succeeded && err.contains("authorizer.class.name"), "{err}");
}

#[test]
fn security_settings_of_reporters_and_loggers_are_harmless() {
    let folder = TempDir::new();
    for (key, is_harmless) in [
        ("cruise.control.metrics.reporter.security.protocol", true),
        ("cruise.control.metrics.reporter.ssl.truststore.password", true),
        ("confluent.telemetry.exporter.local.producer.sasl.jaas.config", true),
        ("log4j.logger.org.apache.kafka.common.security.ssl.SslFactory", true),
        ("log4j.logger.kafka.authorizer.logger", true),
        ("remote.log.metadata.common.client.security.protocol", true),
        ("listener.name.metrics.ssl.engine.factory.class", false),
        ("confluent.security.event.logger.enable", false),
    ] {
        fs::write(folder.file("server.properties"), format!("{key}=hunter2")).unwrap();
        let (out, err, succeeded) =
            run(klamm().args(["config", "check"]).arg(folder.file("server.properties")), b"");
        assert_eq!(succeeded, is_harmless, "{key}: {err}");
        assert!(out.contains(key) && !out.contains("hunter2") && !err.contains("hunter2"), "{out}{err}");
    }
}

#[test]
fn log_dirs_do_not_hide_existing_data() {
    let folder = TempDir::new();
    Process::spawn(&mut entry(&folder)).unwrap().ready(LIMIT).unwrap();
    Process::spawn(entry(&folder).env("KAFKA_LOG_DIRS", folder.file("other"))).unwrap().ready(LIMIT).unwrap();
    assert!(!folder.file("other").exists());
}

#[test]
fn the_users_klamm_variables_override_kafka_variables() {
    let folder = TempDir::new();
    let mut start = entry(&folder);
    start.env("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.2:0").env("KAFKA_LOG_DIRS", folder.file("other"));
    let address = Process::spawn(&mut start).unwrap().ready(LIMIT).unwrap();
    assert!(address.starts_with("127.0.0.1:"), "{address}");
    assert!(folder.file("default/format").exists() && !folder.file("other").exists());
}
