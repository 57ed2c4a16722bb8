//! Tests of the errors for an unusable server: each is one line that names the server and says what to do, without secrets.

use std::process::Command;

use klamm_store::ConnectError;
use klamm_store_redis::open;
use klamm_testing::{
    not_run,
    servers::{PASSWORD, Server},
};

use crate::{server, shared::open_ready};

/// Opens the store at `url` and returns the result of its check. Asserts that an error is one line with the host and without the password.
async fn check_url(url: &str) -> Result<(), ConnectError> {
    let checked = open(url).unwrap().check().await;
    if let Err(error) = &checked {
        let text = error.to_string();
        assert!(text.contains("127.0.0.1") && !text.contains('\n'), "{text}");
        assert!(!text.contains(PASSWORD), "{text}");
        println!("{text}");
    }
    checked
}

async fn assert_refused(url: &str, expected: &str) {
    let checked = check_url(url).await;
    assert!(matches!(&checked, Err(ConnectError::Refused(text)) if text.contains(expected)), "{checked:?}");
}

pub(crate) fn run(server: &Server, words: &[&str]) -> String {
    let run =
        Command::new("redis-cli").args(["-e", "--no-auth-warning", "-u", &server.url()]).args(words).output();
    let output = run.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn configuration_mistakes_are_explained() {
    let Some(mut server) = server(&[]) else { return };
    let url = server.url();
    assert_refused(&url.replace(PASSWORD, "Wrong-4711"), "user and password").await;
    assert_refused(&url.replace(&format!("default:{PASSWORD}@"), ""), "user and password").await;
    assert_refused(&url.replace("/0", "/99"), "99").await;
    server.kill();
    let gone = check_url(&url).await;
    assert!(
        matches!(&gone, Err(ConnectError::Unreachable(text)) if text.contains("start the server")),
        "{gone:?}"
    );
}

#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn a_server_that_may_lose_records_is_refused() {
    let Some(server) = server(&["--appendfsync=everysec"]) else { return };
    let relaxed = format!("{}?relaxed=true", server.url());
    assert_refused(&server.url(), "CONFIG SET appendfsync always").await;
    check_url(&relaxed).await.unwrap();
    // Following the message's advice fixes the problem.
    run(&server, &["CONFIG", "SET", "appendfsync", "always"]);
    check_url(&server.url()).await.unwrap();
    run(&server, &["ACL", "SETUSER", "guest", "on", &format!(">{PASSWORD}"), "~*", "+@all", "-config"]);
    assert_refused(&server.url().replace("default:", "guest:"), "does not report its settings").await;
    check_url(&relaxed.replace("default:", "guest:")).await.unwrap();
    run(&server, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    assert_refused(&relaxed.replace("default:", "guest:"), "allkeys-lru evicts").await;
    run(&server, &["REPLICAOF", "127.0.0.1", "1"]);
    assert_refused(&relaxed, "replica").await;
}

#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn each_connection_checks_the_settings() {
    let Some(server) = server(&[]) else { return };
    let store = open_ready(&server.url()).await;
    store.blobs().list("a").await.unwrap();
    run(&server, &["CONFIG", "SET", "appendfsync", "no"]);
    run(&server, &["CLIENT", "KILL", "TYPE", "normal"]);
    let error = store.blobs().list("a").await.unwrap_err();
    assert!(error.to_string().contains("appendfsync"), "{error}");
}

#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn client_limit_is_a_transient_error() {
    let Some(server) = server(&[]) else { return };
    let store = open_ready(&server.url()).await;
    store.blobs().list("a").await.unwrap();
    run(&server, &["CONFIG", "SET", "maxclients", "1"]);
    let checked = check_url(&server.url()).await;
    assert!(matches!(checked, Err(ConnectError::Unreachable(_))), "{checked:?}");
}

const URL: &str = "KLAMM_TEST_URL";

/// The system's root certificates are read once per process, so this test runs itself again as a child process.
#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn tls_uses_the_system_root_certificates() {
    let Some(mut server) = server(&[]) else { return };
    let certificate = match server.secure() {
        Ok(certificate) => certificate,
        Err(reason) => return not_run(&reason),
    };
    assert_refused(&server.url(), "SSL_CERT_FILE").await;
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", "refusals::child", "--ignored"]).env(URL, server.url());
    let output = child.env("SSL_CERT_FILE", certificate).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
#[ignore = "the other test starts it"]
async fn child() {
    let Ok(url) = std::env::var(URL) else { return };
    check_url(&url).await.unwrap();
}
