//! What is refused, and how it is told: one line that names the server and says what to do, without secrets.

use std::process::Command;

use klamm_store::ConnectError;
use klamm_store_redis::open;
use klamm_testing::{
    not_run,
    servers::{PASSWORD, Server},
};

use crate::{server, shared::open_ready};

/// What `check` says of a URL.
async fn told(url: &str) -> Result<(), ConnectError> {
    let checked = open(url).unwrap().check().await;
    if let Err(error) = &checked {
        let text = error.to_string();
        assert!(text.contains("127.0.0.1") && !text.contains('\n'), "{text}");
        assert!(!text.contains(PASSWORD), "{text}");
        println!("{text}");
    }
    checked
}

async fn refused(url: &str, told_too: &str) {
    let checked = told(url).await;
    assert!(matches!(&checked, Err(ConnectError::Refused(text)) if text.contains(told_too)), "{checked:?}");
}

pub(crate) fn run(server: &Server, words: &[&str]) -> String {
    let run =
        Command::new("redis-cli").args(["-e", "--no-auth-warning", "-u", &server.url()]).args(words).output();
    let output = run.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn mistakes_are_told() {
    let Some(mut server) = server(&[]) else { return };
    let url = server.url();
    refused(&url.replace(PASSWORD, "Wrong-4711"), "user and password").await;
    refused(&url.replace(&format!("default:{PASSWORD}@"), ""), "user and password").await;
    refused(&url.replace("/0", "/99"), "99").await;
    server.kill();
    let gone = told(&url).await;
    assert!(
        matches!(&gone, Err(ConnectError::Unreachable(text)) if text.contains("start the server")),
        "{gone:?}"
    );
}

#[tokio::test]
async fn a_server_that_may_lose_records_is_refused() {
    let Some(server) = server(&["--appendfsync=everysec"]) else { return };
    let relaxed = format!("{}?relaxed=true", server.url());
    refused(&server.url(), "CONFIG SET appendfsync always").await;
    told(&relaxed).await.unwrap();
    // What the message says helps.
    run(&server, &["CONFIG", "SET", "appendfsync", "always"]);
    told(&server.url()).await.unwrap();
    run(&server, &["ACL", "SETUSER", "guest", "on", &format!(">{PASSWORD}"), "~*", "+@all", "-config"]);
    refused(&server.url().replace("default:", "guest:"), "does not report its settings").await;
    told(&relaxed.replace("default:", "guest:")).await.unwrap();
    run(&server, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    refused(&relaxed.replace("default:", "guest:"), "allkeys-lru evicts").await;
    run(&server, &["REPLICAOF", "127.0.0.1", "1"]);
    refused(&relaxed, "replica").await;
}

#[tokio::test]
async fn each_connection_looks_at_the_settings() {
    let Some(server) = server(&[]) else { return };
    let store = open_ready(&server.url()).await;
    store.blobs().list("a").await.unwrap();
    run(&server, &["CONFIG", "SET", "appendfsync", "no"]);
    run(&server, &["CLIENT", "KILL", "TYPE", "normal"]);
    let refused = store.blobs().list("a").await.unwrap_err();
    assert!(refused.0.contains("appendfsync"), "{refused}");
}

#[tokio::test]
async fn too_many_clients_is_no_refusal() {
    let Some(server) = server(&[]) else { return };
    let store = open_ready(&server.url()).await;
    store.blobs().list("a").await.unwrap();
    run(&server, &["CONFIG", "SET", "maxclients", "1"]);
    let checked = told(&server.url()).await;
    assert!(matches!(checked, Err(ConnectError::Unreachable(_))), "{checked:?}");
}

const URL: &str = "KLAMM_TEST_URL";

/// The system's authorities are read once for a process, so this test starts itself again.
#[tokio::test]
async fn tls_by_the_authorities_of_the_system() {
    let Some(mut server) = server(&[]) else { return };
    let certificate = match server.secure() {
        Ok(certificate) => certificate,
        Err(why) => return not_run(&why),
    };
    refused(&server.url(), "SSL_CERT_FILE").await;
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", "refusals::child", "--ignored"]).env(URL, server.url());
    let output = child.env("SSL_CERT_FILE", certificate).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
#[ignore = "the other test starts it"]
async fn child() {
    let Ok(url) = std::env::var(URL) else { return };
    told(&url).await.unwrap();
}
