//! The command line tools log in with OAUTHBEARER.

use std::fs;

use klamm_testing::{Issuer, TempDir};

use super::{klamm, run};
use crate::common::serve;

#[test]
fn commands_log_in_with_the_token_in_a_file() {
    let (issuer, folder) = (Issuer::default(), TempDir::new());
    fs::write(folder.file("keys.json"), issuer.keys()).unwrap();
    fs::write(folder.file("token"), issuer.token(r#"{"sub":"alice","exp":9000000000}"#) + "\n").unwrap();
    fs::write(folder.file("expired"), issuer.token(r#"{"sub":"alice","exp":1000}"#)).unwrap();
    let keys = format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", folder.file("keys.json").display());
    let broker = serve()
        .args(["--http", "", "--listen", "SASL_PLAINTEXT://127.0.0.1:0"])
        .set(["super.users=User:alice", &keys, Issuer::SETTING])
        .data(folder.file("data"))
        .start();
    let address = broker.address.clone();
    let tool = |line: &str| {
        let mut tool = klamm();
        tool.current_dir(folder.path()).env("XDG_CONFIG_HOME", folder.path()).args(line.split(' '));
        run(&mut tool, b"hello\n")
    };
    let ok = |line: &str| {
        let (out, err, ok) = tool(line);
        assert!(ok, "{line}: {err}");
        out
    };
    ok(&format!("context set here -b {address} --token-file token"));
    ok("produce t -q");
    assert_eq!(ok("consume t -e"), "hello\n");
    let token = fs::read_to_string(folder.file("token")).unwrap();
    fs::write(folder.file("marked"), super::utf16(&token)).unwrap();
    ok("topic list --token-file marked");
    let groups = Vec::from_iter((0..1000).map(|number| format!("{number:0512}")));
    fs::write(
        folder.file("large"),
        issuer.token(&format!(r#"{{"sub":"alice","exp":9000000000,"groups":{groups:?}}}"#)),
    )
    .unwrap();
    ok("topic list --token-file large");
    ok("backup create backups");
    for (file, message) in [("expired", "invalid_token"), ("missing", "can't get a token: missing")] {
        let (_, err, ok) = tool(&format!("topic list --token-file {file}"));
        assert!(!ok && err.contains(message), "{err}");
    }
}
