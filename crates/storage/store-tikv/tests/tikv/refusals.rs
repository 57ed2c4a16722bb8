//! Tests how an unusable cluster is reported: in one line that names the cluster and the remedy.

use klamm_store::ConnectError;
use klamm_testing::not_run;

use super::{open, server};

/// The fake's self-signed certificate also serves as the CA and as the client certificate.
#[tokio::test]
#[ignore = "needs openssl: ./test sql"]
async fn connects_with_a_client_certificate() {
    let Some(mut server) = server(&[]) else { return };
    let certificate = match server.secure() {
        Ok(certificate) => certificate,
        Err(reason) => return not_run(&reason),
    };
    assert!(matches!(open(&server.url()).unwrap().check().await, Err(ConnectError::Unreachable(_))));
    let key = certificate.with_file_name("key.pem");
    let files = |ca: &str, key: &str| format!("{}?ca={ca}&cert={ca}&key={key}", server.url());
    let store = open(&files(certificate.to_str().unwrap(), key.to_str().unwrap())).unwrap();
    store.check().await.unwrap();
    let missing = open(&files("/none/ca.pem", "/none/key.pem")).unwrap().check().await;
    assert!(matches!(&missing, Err(ConnectError::Refused(text)) if text.contains("/none/")), "{missing:?}");
}

/// The fake returns a busy error for one request in 271.
#[tokio::test]
async fn check_retries_busy_errors() {
    let Some(server) = server(&[]) else { return };
    let store = open(&server.url()).unwrap();
    for _ in 0..500 {
        store.check().await.unwrap();
    }
}

#[tokio::test]
async fn reports_an_unreachable_cluster_and_reconnects() {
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
