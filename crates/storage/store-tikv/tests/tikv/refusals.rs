//! How it is told that a cluster can't be used: one line that names it and says what to do.

use klamm_store::ConnectError;
use klamm_testing::not_run;

use super::{open, server};

/// The stand-in's certificate is its authority, and its client's own.
#[tokio::test]
async fn tls_with_a_certificate_of_our_own() {
    let Some(mut server) = server(&[]) else { return };
    let certificate = match server.secure() {
        Ok(certificate) => certificate,
        Err(why) => return not_run(&why),
    };
    assert!(matches!(open(&server.url()).unwrap().check().await, Err(ConnectError::Unreachable(_))));
    let key = certificate.with_file_name("key.pem");
    let files = |ca: &str, key: &str| format!("{}?ca={ca}&cert={ca}&key={key}", server.url());
    let store = open(&files(certificate.to_str().unwrap(), key.to_str().unwrap())).unwrap();
    store.check().await.unwrap();
    let missing = open(&files("/none/ca.pem", "/none/key.pem")).unwrap().check().await;
    assert!(matches!(&missing, Err(ConnectError::Refused(text)) if text.contains("/none/")), "{missing:?}");
}

/// The stand-in is busy for one request in 271.
#[tokio::test]
async fn a_busy_moment_fails_no_check() {
    let Some(server) = server(&[]) else { return };
    let store = open(&server.url()).unwrap();
    for _ in 0..500 {
        store.check().await.unwrap();
    }
}

#[tokio::test]
async fn a_cluster_that_is_away_is_waited_for() {
    let Some(mut server) = server(&[]) else { return };
    let store = open(&server.url()).unwrap();
    server.kill();
    let Err(ConnectError::Unreachable(text)) = store.check().await else { panic!("it is away") };
    assert!(text.contains("tikv://127.0.0.1") && text.contains("start PD") && !text.contains('\n'), "{text}");
    server.start_again().unwrap();
    store.check().await.unwrap();
    // One PD of several is enough.
    let several = server.url().replace("tikv://", "tikv://127.0.0.1:1,");
    open(&several).unwrap().check().await.unwrap();
}
