//! Tests of the errors for an unusable server: each is one line that names the server and says what to do, without secrets.
#![allow(clippy::disallowed_methods, reason = "it copies a certificate")]

use std::process::Command;

use klamm_store::ConnectError;
use klamm_store_postgres::open;
use klamm_testing::{not_run, servers::PASSWORD};

use crate::server;

/// Opens the store at `url` and returns the result of its check. Asserts that an error is one line with the host and without the password.
pub(crate) async fn check_url(url: &str) -> Result<(), ConnectError> {
    let checked = match open(url) {
        Ok(store) => store.check().await,
        Err(error) => Err(error),
    };
    if let Err(error) = &checked {
        let text = error.to_string();
        assert!(text.contains("127.0.0.1") && !text.contains('\n'), "{text}");
        assert!(!text.contains(PASSWORD), "{text}");
        println!("{text}");
    }
    checked
}

pub(crate) async fn assert_refused(url: &str, expected: &str) {
    let checked = check_url(url).await;
    assert!(matches!(&checked, Err(ConnectError::Refused(text)) if text.contains(expected)), "{checked:?}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn configuration_mistakes_are_explained() {
    let Some(mut server) = server(&[]) else { return };
    let url = server.url();
    assert_refused(&url.replace(PASSWORD, "Wrong-4711"), "user and password").await;
    assert_refused(&url.replace("klamm:", "nobody:"), "user and password").await;
    assert_refused(&url.replace("/postgres", "/missing"), "create the database").await;
    assert_refused(&format!("{url}?sslmode=require"), "TLS").await;
    assert_refused(&format!("{url}?options=-csynchronous_commit%3Doff"), "SET synchronous_commit = on").await;
    server.kill();
    let gone = check_url(&url).await;
    assert!(
        matches!(&gone, Err(ConnectError::Unreachable(text)) if text.contains("start the server")),
        "{gone:?}"
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn tables_may_be_created_by_another_user() {
    let Some(server) = server(&[]) else { return };
    let run = |sql: String| {
        let run = Command::new("psql").arg(server.url()).args(["-qc", &sql]).status().unwrap();
        assert!(run.success());
    };
    run(format!("CREATE ROLE guest LOGIN PASSWORD '{PASSWORD}'"));
    let guest = server.url().replace("klamm:", "guest:");
    assert_refused(&guest, "GRANT").await;
    check_url(&server.url()).await.unwrap();
    assert_refused(&guest, "GRANT").await;
    run("GRANT USAGE ON SCHEMA klamm TO guest; GRANT ALL ON ALL TABLES IN SCHEMA klamm TO guest".to_owned());
    check_url(&guest).await.unwrap();
    let blobs = open(&guest).unwrap().blobs();
    blobs.put("a/b", vec!["c".into()]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn schema_owner_needs_no_database_privilege() {
    let Some(server) = server(&[]) else { return };
    server
        .sql(&format!(
            "CREATE ROLE guest LOGIN PASSWORD '{PASSWORD}'; CREATE SCHEMA klamm AUTHORIZATION guest"
        ))
        .unwrap();
    check_url(&server.url().replace("klamm:", "guest:")).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn a_server_that_does_not_sync_is_refused() {
    let Some(server) = server(&["fsync=off"]) else { return };
    assert_refused(&server.url(), "SET fsync = on").await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn brokers_may_start_concurrently() {
    let Some(server) = server(&[]) else { return };
    let url = server.url();
    let checks = (0..8).map(|_| {
        let store = open(&url).unwrap();
        tokio::spawn(async move { store.check().await })
    });
    for check in checks.collect::<Vec<_>>() {
        check.await.unwrap().unwrap();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL: ./test main"]
async fn tls_follows_the_url_parameters() {
    let Some(mut server) = server(&[]) else { return };
    let certificate = match server.secure() {
        Ok(certificate) => certificate,
        Err(reason) => return not_run(&reason),
    };
    let other = certificate.with_file_name("other.pem");
    std::fs::copy(&certificate, &other).unwrap();
    let url = server.url();
    check_url(&format!("{url}?sslmode=disable")).await.unwrap();
    check_url(&format!("{url}?sslmode=require")).await.unwrap();
    check_url(&format!("{url}?sslmode=verify-full&sslrootcert={}", certificate.display())).await.unwrap();
    // Give the server a new certificate from another CA than the one that the client trusts.
    server.secure().unwrap();
    assert_refused(&format!("{url}?sslrootcert={}", other.display()), "sslrootcert").await;
}
