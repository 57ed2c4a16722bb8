//! PKCS12 and JKS stores, for a broker in the environment of Kafka's images and for the commands. `crates/foundation/tls/fixtures/make`
//! generates the stores.

use std::{fs, process::Command};

use klamm_testing::{Process, TempDir};

use super::{Broker, LIMIT, klamm, run};

fn fixture(name: &str) -> String {
    klamm_testing::in_repository("crates/foundation/tls/fixtures").join(name).display().to_string()
}

/// Returns a command with the TLS variables of a Kafka container. The file names are absolute, so they are not resolved in
/// `/etc/kafka/secrets`.
fn in_container(folder: &TempDir) -> Command {
    fs::write(folder.file("store"), "store-secret\n").unwrap();
    fs::write(folder.file("key"), "key-secret\n").unwrap();
    let mut command = klamm();
    command.envs([
        ("KLAMM_KAFKA_ENV", "true"),
        ("KLAMM_HTTP", ""),
        ("KAFKA_LISTENERS", "SSL://127.0.0.1:0"),
        ("KAFKA_ADVERTISED_LISTENERS", "SSL://:1"),
        ("KAFKA_SSL_CLIENT_AUTH", "required"),
        ("KAFKA_SUPER_USERS", "User:CN=client;User:CN=broker"),
        ("KAFKA_SSL_KEYSTORE_FILENAME", &fixture("keytool.jks")),
        ("KAFKA_SSL_TRUSTSTORE_FILENAME", &fixture("trust.p12")),
    ]);
    command.envs([
        ("KLAMM_DATA", folder.file("data")),
        ("KAFKA_SSL_KEYSTORE_CREDENTIALS", folder.file("store")),
        ("KAFKA_SSL_KEY_CREDENTIALS", folder.file("key")),
        ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", folder.file("store")),
    ]);
    command
}

#[test]
fn broker_and_commands_use_stores_and_show_no_password() {
    let folder = TempDir::new();
    let mut start = in_container(&folder);
    start.env("KLAMM_LOG", "debug").stderr(fs::File::create(folder.file("log")).unwrap());
    let mut broker = Process::spawn(start.arg("serve")).unwrap();
    let address = broker.ready(LIMIT).unwrap();
    let show = |files: &[String], key_password| {
        let mut show = klamm();
        show.args(["config", "show", "--broker", "1", "-b", &address, "--tls-ca", &fixture("trust.jks")])
            .args(files);
        run(
            show.envs([
                ("KLAMM_TLS_KEYSTORE_PASSWORD", "store-secret"),
                ("KLAMM_TLS_KEY_PASSWORD", key_password),
            ]),
            b"",
        )
    };
    let store = [format!("--tls-cert={}", fixture("several.p12"))];
    let pem = [format!("--tls-cert={}", fixture("chain.pem")), format!("--tls-key={}", fixture("aes.key"))];
    for files in [&store[..], &pem] {
        let (out, err, succeeded) = show(files, "key-secret");
        assert!(succeeded && out.contains("ssl.key.password") && !out.contains("-secret"), "{out}{err}");
        let (_, err, succeeded) = show(files, "hunter2");
        assert!(!succeeded && err.contains("password is wrong; check KLAMM_TLS_KEY_PASSWORD"), "{err}");
    }
    assert!(!fs::read_to_string(folder.file("log")).unwrap().contains("-secret"));
    let (out, err, succeeded) = run(in_container(&folder).args(["config", "print"]), b"");
    assert!(succeeded && out.contains("keytool.jks") && !out.contains("-secret"), "{out}{err}");
}

#[test]
fn the_doctor_opens_stores() {
    let folder = TempDir::new();
    let mut doctor = in_container(&folder);
    fs::write(folder.file("unicode"), "pä€😀-secret").unwrap();
    doctor.env("KAFKA_SSL_KEYSTORE_FILENAME", fixture("keytool-unicode.jks"));
    doctor
        .env("KAFKA_SSL_KEYSTORE_CREDENTIALS", folder.file("unicode"))
        .env_remove("KAFKA_SSL_KEY_CREDENTIALS");
    let (out, err, succeeded) =
        run(doctor.env("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", folder.file("key")).arg("doctor"), b"");
    let line = |file| out.lines().find(|line| line.contains(file)).unwrap_or_default();
    assert!(line("keytool-unicode.jks").contains("it expires in"), "{out}{err}");
    assert!(!succeeded && line("trust.p12").contains("check ssl.truststore.password"), "{out}{err}");
}

#[test]
fn a_password_in_place_of_its_file_is_not_shown() {
    let folder = TempDir::new();
    let mut check = in_container(&folder);
    let (_, err, succeeded) =
        run(check.env("KAFKA_SSL_KEY_CREDENTIALS", "hunter2").args(["config", "check"]), b"");
    assert!(!succeeded && err.contains("KAFKA_SSL_KEY_CREDENTIALS") && !err.contains("hunter2"), "{err}");
}

#[test]
fn the_source_of_a_mirror_has_its_own_passwords() {
    let broker = Broker::start();
    for (flag, file, message) in [
        ("--from-tls-cert", "keytool.p12", "needs a password; check KLAMM_MIRROR_KEYSTORE_PASSWORD"),
        ("--from-tls-ca", "trust.p12", "needs a password; check KLAMM_MIRROR_TRUSTSTORE_PASSWORD"),
    ] {
        let mut start = klamm();
        start.args([
            "mirror",
            "start",
            "-b",
            &broker.address,
            "--from",
            &broker.address,
            flag,
            &fixture(file),
        ]);
        let (_, err, succeeded) = run(start.env("KLAMM_TLS_KEYSTORE_PASSWORD", "store-secret"), b"");
        assert!(!succeeded && err.contains(message), "{err}");
    }
}
