//! The command line tools log in with OAUTHBEARER.

use std::{
    fs,
    thread::sleep,
    time::{Duration, Instant},
};

use klamm_testing::{Issuer, Process, TempDir};

use super::{LIMIT, klamm, run};

#[test]
fn commands_log_in_with_the_token_in_a_file() {
    let (issuer, folder) = (Issuer::default(), TempDir::new());
    fs::write(folder.file("keys.json"), issuer.keys()).unwrap();
    fs::write(folder.file("token"), issuer.token(r#"{"sub":"alice","exp":9000000000}"#) + "\n").unwrap();
    fs::write(folder.file("expired"), issuer.token(r#"{"sub":"alice","exp":1000}"#)).unwrap();
    let keys = format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", folder.file("keys.json").display());
    let mut serve = klamm();
    serve.args([
        "serve",
        "--http",
        "",
        "--listen",
        "SASL_PLAINTEXT://127.0.0.1:0",
        "-c",
        "super.users=User:alice",
        "-c",
        &keys,
    ]);
    serve.arg("--data").arg(folder.file("data"));
    let mut broker = Process::spawn(&mut serve).unwrap();
    let address = broker.ready(LIMIT).unwrap();
    let tool = |line: &str| {
        let mut tool = klamm();
        tool.current_dir(folder.path()).env("XDG_CONFIG_HOME", folder.path()).args(line.split(' '));
        run(&mut tool, b"hello\n")
    };
    let good = |line: &str| {
        let (out, err, good) = tool(line);
        assert!(good, "{line}: {err}");
        out
    };
    good(&format!("context set here -b {address} --token-file token"));
    // The broker reads the keys after its start.
    let deadline = Instant::now() + LIMIT;
    while let (_, err, false) = tool("topic list") {
        assert!(Instant::now() < deadline, "{err}");
        sleep(Duration::from_millis(20));
    }
    good("produce t -q");
    assert_eq!(good("consume t -e"), "hello\n");
    good("backup create backups");
    for (file, said) in [("expired", "invalid_token"), ("missing", "can't get a token: missing")] {
        let (_, err, good) = tool(&format!("topic list --token-file {file}"));
        assert!(!good && err.contains(said), "{err}");
    }
}
