//! Programs with clients that were generated from the proto file share topics and groups with Kafka's clients.

use std::process::Command;
use std::time::Duration;

use klamm_conformance::{Server, TempDir, run, run_klamm};
use klamm_testing::free_address;

const LIMIT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs clients: ./test main"]
fn the_python_example_runs() {
    let address = free_address();
    let broker = Server::start(&["--grpc", &address]);
    let mut example = Command::new(klamm_testing::in_repository("testing/conformance/client"));
    example.args(["grpc", &address]);
    let reported = String::from_utf8(run(example, vec![], LIMIT).expect_success("the example")).unwrap();
    let last = reported.lines().last();
    assert!(reported.lines().count() == 6 && last == Some("read order 4 by alice"), "{reported}");
    let klamm = |words: &[&str]| run_klamm(&[words, &["-b", broker.addr()]].concat(), &[]);
    let read = klamm(&["consume", "orders", "--from-beginning", "-e"]);
    assert_eq!(read.stdout, b"order 0\norder 1\norder 2\norder 3\norder 4\n");
    // Everything was acknowledged: the group's offset is at the end.
    let group = klamm(&["group", "describe", "billing", "-o", "json"]);
    let text = String::from_utf8_lossy(&group.stdout).into_owned();
    assert!(text.contains(r#""committed": 5,"#), "{text}");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn the_other_examples_run() {
    let address = free_address();
    let _broker = Server::start(&["--grpc", &address]);
    let reported = |language: &str| {
        let mut example = Command::new(klamm_testing::in_repository("testing/conformance/client"));
        example.args([language, &address]);
        String::from_utf8(run(example, vec![], LIMIT).expect_success(language)).unwrap()
    };
    assert_eq!(reported("grpc-go"), "read parcel 0 at 0\nread parcel 2 at 2\n");
    let readings = "the cellar has 18 degrees\nthe cellar has 19 degrees\nthe cellar has 21 degrees\n";
    assert_eq!(reported("grpc-typescript"), format!("written at 0\nwritten at 1\nwritten at 2\n{readings}"));
}

#[test]
#[ignore = "needs clients: ./test main"]
fn client_mistakes_are_reported() {
    let address = free_address();
    let broker = Server::start_measured(&["--grpc", &address]);
    let here = klamm_testing::in_repository("testing/conformance");
    let mut script = Command::new(here.join("client"));
    script.args(["grpc", &address]).arg(here.join("clients/python/grpc_mistakes.py"));
    run(script, vec![], LIMIT).expect_success("the script");
    let peak_mib = broker.peak_bytes() >> 20;
    assert!(peak_mib < 1000, "{peak_mib} MiB, with 2,000 MB that readers have not taken");
}

#[test]
#[ignore = "needs clients: ./test main"]
fn users_subscribe_through_tls() {
    let (address, folder) = (free_address(), TempDir::new());
    let files = folder.path().display();
    run_klamm(&["cert", "dev", "--out", &files.to_string()], &[]).expect_success("cert");
    std::fs::write(folder.file("record"), "by kafka").unwrap();
    let arguments = format!(
        "--grpc {address} -c http.ssl=true -c ssl.certificate.location={files}/broker.pem -c ssl.key.location={files}/broker.key \
         -c sasl.first.user=admin:secret"
    );
    let broker = Server::start_on("SASL_PLAINTEXT://127.0.0.1:0", &arguments.split(' ').collect::<Vec<_>>());
    for line in [
        "user set alice --password wonderland",
        "acl allow alice read,write topic:t",
        "acl allow alice read group:grpc-*",
        &format!("produce t {files}/record"),
    ] {
        let words: Vec<_> = line.split(' ').chain(["-b", broker.addr(), "--as", "admin:secret"]).collect();
        run_klamm(&words, &[]).expect_success(line);
    }
    let here = klamm_testing::in_repository("testing/conformance");
    let mut script = Command::new(here.join("client"));
    script
        .args(["grpc", &address])
        .arg(here.join("clients/python/grpc_secured.py"))
        .env("KLAMM_TLS_CA", folder.file("ca.pem"));
    run(script, vec![], LIMIT).expect_success("the script");
}
