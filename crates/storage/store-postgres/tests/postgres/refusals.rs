//! What is refused, and how it is told: one line that names the server and says what to do, without secrets.
#![allow(clippy::disallowed_methods, reason = "it copies a certificate")]

use std::process::Command;

use klamm_store::ConnectError;
use klamm_store_postgres::open;
use klamm_testing::{not_run, servers::PASSWORD};

use crate::server;

/// What `check` says of a URL.
pub(crate) async fn told(url: &str) -> Result<(), ConnectError> {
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

pub(crate) async fn refused(url: &str, told_too: &str) {
    let checked = told(url).await;
    assert!(matches!(&checked, Err(ConnectError::Refused(text)) if text.contains(told_too)), "{checked:?}");
}

#[tokio::test]
async fn mistakes_are_told() {
    let Some(mut server) = server(&[]) else { return };
    let url = server.url();
    refused(&url.replace(PASSWORD, "Wrong-4711"), "user and password").await;
    refused(&url.replace("klamm:", "nobody:"), "user and password").await;
    refused(&url.replace("/postgres", "/missing"), "create the database").await;
    refused(&format!("{url}?sslmode=require"), "TLS").await;
    refused(&format!("{url}?options=-csynchronous_commit%3Doff"), "SET synchronous_commit = on").await;
    server.kill();
    let gone = told(&url).await;
    assert!(
        matches!(&gone, Err(ConnectError::Unreachable(text)) if text.contains("start the server")),
        "{gone:?}"
    );
}

#[tokio::test]
async fn tables_may_be_created_by_somebody_else() {
    let Some(server) = server(&[]) else { return };
    let run = |sql: String| {
        let run = Command::new("psql").arg(server.url()).args(["-qc", &sql]).status().unwrap();
        assert!(run.success());
    };
    run(format!("CREATE ROLE guest LOGIN PASSWORD '{PASSWORD}'"));
    let guest = server.url().replace("klamm:", "guest:");
    refused(&guest, "GRANT").await;
    told(&server.url()).await.unwrap();
    refused(&guest, "GRANT").await;
    run("GRANT USAGE ON SCHEMA klamm TO guest; GRANT ALL ON ALL TABLES IN SCHEMA klamm TO guest".to_owned());
    told(&guest).await.unwrap();
    let blobs = open(&guest).unwrap().blobs();
    blobs.put("a/b", vec!["c".into()]).await.unwrap();
}

#[tokio::test]
async fn the_owner_of_a_schema_needs_no_right_on_the_database() {
    let Some(server) = server(&[]) else { return };
    server
        .sql(&format!(
            "CREATE ROLE guest LOGIN PASSWORD '{PASSWORD}'; CREATE SCHEMA klamm AUTHORIZATION guest"
        ))
        .unwrap();
    told(&server.url().replace("klamm:", "guest:")).await.unwrap();
}

#[tokio::test]
async fn a_server_that_does_not_sync_is_refused() {
    let Some(server) = server(&["fsync=off"]) else { return };
    refused(&server.url(), "SET fsync = on").await;
}

#[tokio::test]
async fn brokers_may_start_at_once() {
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
async fn tls_as_the_url_asks() {
    let Some(mut server) = server(&[]) else { return };
    let certificate = match server.secure() {
        Ok(certificate) => certificate,
        Err(why) => return not_run(&why),
    };
    let other = certificate.with_file_name("other.pem");
    std::fs::copy(&certificate, &other).unwrap();
    let url = server.url();
    told(&format!("{url}?sslmode=disable")).await.unwrap();
    told(&format!("{url}?sslmode=require")).await.unwrap();
    told(&format!("{url}?sslmode=verify-full&sslrootcert={}", certificate.display())).await.unwrap();
    // Another authority: the server's next certificate is not the one that is known.
    server.secure().unwrap();
    refused(&format!("{url}?sslrootcert={}", other.display()), "sslrootcert").await;
}
