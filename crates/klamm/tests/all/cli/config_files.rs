//! Configuration files in TOML, YAML and properties, and the flags of `klamm dev`.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
};

use klamm_testing::{Process, TempDir, free_address};

use super::{Broker, LIMIT, klamm, run};

#[test]
fn brokers_start_from_each_format() {
    let folder = TempDir::new();
    for (name, text) in [
        ("k.yaml", "num:\n  partitions: 7\n"),
        ("server.properties", "num.partitions 7\nnum.io.threads=8\nlog.dirs=/overridden\n"),
    ] {
        let file = folder.file(name).display().to_string();
        fs::write(&file, text).unwrap();
        let shown = Broker::with(&["--config", &file]).run_ok("config|show|--broker|1", "");
        assert!(
            shown.lines().any(|line| line.starts_with("num.partitions") && line.contains(" 7 ")),
            "{shown}"
        );
    }
    let (out, err, succeeded) =
        run(klamm().args(["config", "check"]).env("KLAMM_CONFIG", folder.file("server.properties")), b"");
    assert!(
        succeeded && out.contains("is good") && err.contains("num.io.threads has no effect"),
        "{out}{err}"
    );
}

#[test]
fn check_fails_where_a_broker_would() {
    let folder = TempDir::new();
    let logins = "node.id=1\ncontroller.quorum.voters=1@a:9093,2@b:9093,3@c:9093\nsasl.enabled.mechanisms=PLAIN\n\
                  listeners=PLAINTEXT://:9092,CONTROLLER://:9093,SASL_PLAINTEXT://:9094\n";
    let seed = "process.roles=controller\nlisteners=CONTROLLER://:9093\n";
    for (name, text, is_valid, message) in [
        ("server.properties", logins, false, "could join this cluster"),
        ("server.properties", seed, true, "note: anyone who reaches"),
        ("k.yml", "cluster.seeds: a:9093\npeer.listen: 0.0.0.0:9093\n", false, "could join this cluster"),
        ("k.yml", "num.partitions: 7\n", true, "1 of"),
        ("k.yml", "num.partitions: seven\n", false, "k.yml, line 1"),
        ("k.conf", "listen = \"0.0.0.0:9092\"\n", false, "--insecure"),
        ("k.conf", "\nlisten = \"localhost:9092\n", false, "line 2: not valid TOML"),
        ("k.conf", "listeners=PLAINTEXT://:9092\n", true, "note: anyone who reaches"),
        ("server.properties", "listeners=SSL://:9093\n", false, "the listener SSL uses TLS"),
    ] {
        fs::write(folder.file(name), text).unwrap();
        let (out, err, succeeded) = run(klamm().args(["config", "check"]).arg(folder.file(name)), b"");
        assert!(succeeded == is_valid && format!("{out}{err}").contains(message), "{text}: {out}{err}");
    }
}

#[test]
fn a_file_over_the_size_limit_names_the_remedy() {
    let folder = TempDir::new();
    let file = folder.file("k.toml");
    // The second size also exceeds the general limit of input files.
    for bytes in [5 << 20, 17 << 20] {
        fs::File::create(&file).unwrap().set_len(bytes).unwrap();
        for line in ["config check", "config check --config"] {
            let (_, err, succeeded) = run(klamm().args(line.split(' ')).arg(&file), b"");
            let expected = "limit of 4 MiB; check that it is the right file, or shorten it";
            assert!(!succeeded && err.contains(expected), "{line}, {bytes} bytes: {err}");
        }
    }
}

#[test]
fn a_contexts_parse_error_does_not_quote_the_file() {
    let folder = TempDir::new();
    fs::create_dir(folder.file("klamm")).unwrap();
    fs::write(folder.file("klamm/contexts.toml"), "[contexts.a]\nas = \"alice:hunter2\n").unwrap();
    let (_, err, succeeded) =
        run(klamm().args(["context", "list"]).env("XDG_CONFIG_HOME", folder.path()), b"");
    assert!(!succeeded && err.contains("line 2") && !err.contains("hunter2"), "{err}");
}

#[test]
fn dev_takes_an_http_address() {
    let http = free_address();
    let mut broker =
        Process::spawn(klamm().args(["dev", "--listen", "127.0.0.1:0", "--http", &http])).unwrap();
    broker.ready(LIMIT).unwrap();
    let (mut stream, mut response) = (TcpStream::connect(&http).unwrap(), String::new());
    write!(stream, "GET /metrics HTTP/1.1\r\nHost: {http}\r\nConnection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}
