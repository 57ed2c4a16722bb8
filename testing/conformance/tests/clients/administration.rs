//! Administration by HTTP keeps to its OpenAPI description: schemathesis makes requests of that, good ones and bad ones.

use std::fs;
use std::process::Command;
use std::thread;
use std::time::Duration;

use klamm_conformance::{Server, TempDir, not_run, run, run_klamm, unique};
use klamm_testing::servers::{free_port, installed};

const LIMIT: Duration = Duration::from_secs(400);

#[test]
#[ignore = "needs clients: ./test main"]
fn responses_match_the_openapi_document() {
    let setup = klamm_testing::in_repository("testing/conformance/setup");
    let _ = Command::new(setup).arg("schemathesis").status();
    let schemathesis = match installed("schemathesis", "bin/schemathesis") {
        Ok(program) => program,
        Err(why) => return not_run(&why),
    };
    let http = free_port();
    let settings = [
        "-c",
        &format!("http=127.0.0.1:{http}"),
        // Access control lists only count where someone logs in.
        "-c",
        "authorization=acls",
        "-c",
        "super.users=User:ANONYMOUS",
        // Generated topics with thousands of partitions would make each later request take seconds.
        "-c",
        "klamm.memory.state.bytes=1MiB",
    ];
    let broker = Server::start(&settings);
    let made = run_klamm(&["topic", "create", "orders", "-b", broker.addr()], &[]);
    assert!(made.status.success(), "{}", made.stderr);
    let folder = TempDir::new();
    let mut command = Command::new(schemathesis);
    command.current_dir(folder.path());
    command.args(["run", &format!("http://127.0.0.1:{http}/api/v1/openapi.json")]);
    command.args(["--max-examples", "20", "--seed", "1", "--generation-deterministic", "--no-color"]);
    // Names have rules that the schema does not express.
    command.args(["--exclude-checks", "positive_data_acceptance"]);
    // The broker connects to the addresses and the URL in this body, and generated ones could be anybody's.
    command.args(["--exclude-name", "PUT /api/v1/mirrors/{name}"]);
    let done = run(command, vec![], LIMIT);
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stdout));
}

#[test]
#[ignore = "needs clients: ./test main"]
fn http_requests_obey_acls() {
    let http = free_port();
    let sasl = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT";
    let first = "sasl.first.user=admin:secret";
    let broker = Server::start(&["-c", &format!("http=127.0.0.1:{http}"), "-c", sasl, "-c", first]);
    for line in
        ["user set alice --password wonderland", "acl allow alice describe cluster", "topic create orders"]
    {
        let words = line.split(' ').chain(["-b", broker.addr(), "--as", "admin:secret"]).collect::<Vec<_>>();
        let done = run_klamm(&words, &[]);
        assert!(done.status.success(), "{line}: {}", done.stderr);
    }
    // The status, and the codes in the response.
    let check = |call: &[&str], path: &str, expected: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "-w", " %{http_code}"]).args(call);
        curl.arg(format!("http://127.0.0.1:{http}{path}"));
        let response = String::from_utf8(run(curl, vec![], LIMIT).expect_success("curl")).unwrap();
        assert!(response.ends_with(expected), "{call:?} {path}: {response}");
    };
    let alice = ["-u", "alice:wonderland"];
    check(&[], "/livez", "ok\n 200");
    for path in ["/metrics", "/api/v1/cluster"] {
        check(&[], path, " 401");
        check(&["-u", "alice:wrong"], path, " 401");
        check(&alice, path, " 200");
    }
    check(&alice, "/api/v1/topics", r#"{"topics":[],"next":null} 200"#);
    check(&alice, "/api/v1/topics/orders", r#""code":"TOPIC_AUTHORIZATION_FAILED"} 403"#);
    check(&["-u", "admin:secret"], "/api/v1/topics/orders", " 200");
    let create = [&alice[..], &["--json", r#"{"name":"new"}"#]].concat();
    check(&create, "/api/v1/topics", r#""code":"TOPIC_AUTHORIZATION_FAILED"} 403"#);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn running_brokers_are_configured_over_tls() {
    let (folder, http) = (TempDir::new(), free_port());
    let certificates = folder.file("certificates");
    let made = run_klamm(&["cert", "dev", "--out", &certificates.display().to_string()], &[]);
    assert!(made.status.success(), "{}", made.stderr);
    let config = folder.file("klamm.toml");
    let write = |more: &str| {
        let (pem, key) = (certificates.join("broker.pem"), certificates.join("broker.key"));
        let text = format!(
            "http.ssl = true\nssl.certificate.location = \"{}\"\nssl.key.location = \"{}\"\n{more}",
            pem.display(),
            key.display()
        );
        fs::write(&config, text).unwrap();
    };
    write("");
    let broker =
        Server::start(&["--config", &config.display().to_string(), "-c", &format!("http=127.0.0.1:{http}")]);
    let curl = |call: &[&str], path: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--cacert"]).arg(certificates.join("ca.pem")).args(call);
        curl.arg(format!("https://localhost:{http}{path}"));
        String::from_utf8(run(curl, vec![], LIMIT).expect_success("curl")).unwrap()
    };
    let partitions = |topic: &str| {
        curl(&["--json", &format!(r#"{{"name":"{topic}"}}"#)], "/api/v1/topics").matches(r#""end":0"#).count()
    };
    assert_eq!(partitions("first"), 1);
    // The file changes: the broker reloads it on request.
    write("num.partitions = 3\n");
    let response = curl(&["-X", "POST"], "/api/v1/reload");
    while partitions(&unique("reloaded")) != 3 {
        assert!(!response.contains("error"), "{response}");
        thread::sleep(Duration::from_millis(50));
    }
    // Values that clients set override the file.
    curl(&["-X", "PATCH", "--json", r#"{"num.partitions":"2"}"#], "/api/v1/configs");
    assert!(curl(&[], "/api/v1/configs").contains(r#""num.partitions""#));
    while partitions(&unique("set")) != 2 {
        thread::sleep(Duration::from_millis(50));
    }
    // Units count, and topics follow.
    curl(&["-X", "PATCH", "--json", r#"{"log.retention.ms":"30d"}"#], "/api/v1/configs");
    let response = || run_klamm(&["topic", "describe", "first", "--defaults", "-b", broker.addr()], &[]);
    while !String::from_utf8_lossy(&response().stdout).contains("2592000000") {
        thread::sleep(Duration::from_millis(50));
    }
}
