//! Tests of the errors for a misconfigured store: each is one line that says what to change, and contains no secret.

use std::{collections::BTreeMap, path::Path};

use klamm_store::{ConnectError, Listing};
use klamm_store_object::open;
use klamm_testing::{
    TempDir,
    servers::{Server, environment},
};

use super::{SHARD, started};

const SECRET: &str = "S3CRET4S3CRET4S3CRET4S3CRET4";

/// A misconfiguration: the part of the URL or the name of the variable to change, its invalid value, and the text expected in the error.
type Mistake = (&'static str, &'static str, &'static str);

async fn connect_error(url: &str, environment: &BTreeMap<String, String>) -> ConnectError {
    let error = match open(url, environment) {
        Err(error) => error,
        Ok(store) => {
            let error = store.check().await.expect_err(url);
            let journal = store.driver(SHARD).list(Listing::Heads).await.unwrap_err();
            let values = store.blobs().put("a", Vec::new()).await.unwrap_err();
            for line in [journal.to_string(), values.to_string()] {
                assert!(!line.contains(SECRET) && !line.contains('\n'), "{line}");
            }
            error
        }
    };
    let line = error.to_string();
    assert!(
        !line.contains(SECRET) && !line.contains('\n') && !format!("{error:?}").contains(SECRET),
        "{line}"
    );
    error
}

async fn check_mistakes(server: Server, in_url: &[Mistake], in_environment: &[Mistake]) {
    let (url, environment) = (server.url(), environment());
    open(&url, &environment).unwrap().check().await.unwrap();
    for (valid, invalid, expected) in in_url {
        assert!(url.contains(valid), "{url}");
        let error = connect_error(&url.replace(valid, invalid), &environment).await;
        assert!(
            matches!(&error, ConnectError::Refused(line) if line.contains(expected)),
            "{invalid}: {error:?}"
        );
    }
    for (name, invalid, expected) in in_environment {
        let mut environment = environment.clone();
        environment.insert((*name).to_owned(), (*invalid).to_owned());
        let error = connect_error(&url, &environment).await;
        assert!(
            matches!(&error, ConnectError::Refused(line) if line.contains(expected)),
            "{name}: {error:?}"
        );
    }
    drop(server);
    let error = connect_error(&url, &environment).await;
    assert!(matches!(&error, ConnectError::Unreachable(line) if line.contains("refused")), "{error:?}");
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn s3() {
    let Some(server) = started(Server::s3) else { return };
    let in_url = [
        ("//klamm", "//nobody", "s3://nobody: there is no such bucket"),
        ("region=eu-central-1", "region=eu-west-1", "the region is wrong: correct AWS_REGION"),
    ];
    let in_environment = [
        ("AWS_ACCESS_KEY_ID", "somebody", "correct AWS_ACCESS_KEY_ID"),
        ("AWS_SECRET_ACCESS_KEY", SECRET, "correct AWS_SECRET_ACCESS_KEY"),
        ("AWS_SECRET_ACCESS_KEY", "", "AWS_ACCESS_KEY_ID is set and AWS_SECRET_ACCESS_KEY is not"),
    ];
    check_mistakes(server, &in_url, &in_environment).await;
}

#[tokio::test]
async fn missing_credentials() {
    // Without keys, the client requests the instance role's credentials.
    let environment = [("AWS_EC2_METADATA_SERVICE_ENDPOINT".to_owned(), "http://127.0.0.1:1".to_owned())];
    let error = connect_error("s3://klamm", &environment.into()).await;
    assert!(
        matches!(&error, ConnectError::Refused(line) if line.contains("set AWS_ACCESS_KEY_ID")),
        "{error:?}"
    );
}

#[tokio::test]
async fn silent_server_times_out_quickly() {
    // This server accepts connections and never responds.
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("s3://klamm?endpoint=http://{}", server.local_addr().unwrap());
    let store = open(&url, &environment()).unwrap();
    tokio::time::pause();
    let start = tokio::time::Instant::now();
    let error = store.check().await.unwrap_err();
    assert!(
        matches!(&error, ConnectError::Unreachable(line) if line.contains("does not respond")),
        "{error:?}"
    );
    assert!(start.elapsed().as_secs() <= 10, "{:?}", start.elapsed());
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn certificates() {
    let Some(mut server) = started(Server::s3) else { return };
    let certificate = server.secure().unwrap();
    let (url, mut environment) = (server.url(), environment());
    let untrusted = connect_error(&url, &environment).await;
    assert!(
        matches!(&untrusted, ConnectError::Refused(line) if line.contains("SSL_CERT_FILE")),
        "{untrusted:?}"
    );
    environment.insert("AWS_CA_BUNDLE".to_owned(), certificate.display().to_string());
    open(&url, &environment).unwrap().check().await.unwrap();
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn azure() {
    let Some(server) = started(Server::azure) else { return };
    let in_url = [("//klamm", "//nobody", "az://nobody: there is no such bucket")];
    let in_environment = [
        (
            "AZURE_STORAGE_ACCOUNT_KEY",
            SECRET,
            "correct AZURE_STORAGE_ACCOUNT_NAME or AZURE_STORAGE_ACCOUNT_KEY",
        ),
        ("AZURE_STORAGE_ACCOUNT_KEY", "no base64!", "AZURE_STORAGE_ACCOUNT_KEY is base64"),
        ("AZURE_STORAGE_ACCOUNT_NAME", "", "set AZURE_STORAGE_ACCOUNT_NAME"),
    ];
    check_mistakes(server, &in_url, &in_environment).await;
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn gcs() {
    let Some(server) = started(Server::gcs) else { return };
    check_mistakes(server, &[("//klamm", "//nobody", "gs://nobody: there is no such bucket")], &[]).await;
}

#[tokio::test]
#[ignore = "needs moto: ./test main"]
async fn a_store_without_conditional_puts_is_refused() {
    let Some(server) = started(Server::careless_s3) else { return };
    let store = open(&server.url(), &environment()).unwrap();
    let error = store.check().await.unwrap_err();
    assert!(matches!(&error, ConnectError::Refused(line) if line.contains("conditional puts")), "{error:?}");
}

fn count_files(folder: &Path) -> usize {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.map(|path| if path.is_dir() { count_files(&path) } else { 1 }).sum()
}

#[tokio::test]
async fn check_leaves_no_objects_behind() {
    let folder = TempDir::new();
    let store = open(&format!("file://{}", folder.path().display()), &BTreeMap::new()).unwrap();
    store.check().await.unwrap();
    assert_eq!(count_files(folder.path()), 0);
    store.blobs().put("a", Vec::new()).await.unwrap();
    assert_eq!(count_files(folder.path()), 1);
    let gone = open(&format!("file://{}/none", folder.path().display()), &BTreeMap::new()).err();
    assert!(gone.is_some_and(|error| error.to_string().contains("there is no such folder")));
}
