//! Tests with server and client certificates that `openssl` creates with its default settings.
#![allow(clippy::disallowed_methods, reason = "it writes the server's files")]

use std::{fs, path::Path, process::Command};

use klamm_testing::{not_run, servers::PASSWORD};

use crate::{
    refusals::{assert_refused, check_url},
    server,
};

const NEW_KEY: &str = "-nodes -newkey ec -pkeyopt ec_paramgen_curve:prime256v1";

fn openssl(folder: &Path, arguments: &str) {
    let output = Command::new("openssl").current_dir(folder).args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL and openssl: ./test main"]
async fn verify_ca_and_client_certificates() {
    let Some(mut server) = server(&[]) else { return };
    let root = match server.secure() {
        Ok(certificate) => certificate,
        Err(reason) => return not_run(&reason),
    };
    let folder = root.parent().unwrap();
    openssl(folder, &format!("req -x509 {NEW_KEY} -subj /CN=clients -keyout ca.key -out ca.pem"));
    openssl(folder, &format!("req {NEW_KEY} -subj /CN=klamm -keyout client.key -out client.csr"));
    openssl(folder, "x509 -req -in client.csr -CA ca.pem -CAkey ca.key -set_serial 1 -out client.pem");
    let (directory, root) = (folder.display(), root.display());
    server.sql(&format!("ALTER SYSTEM SET ssl_ca_file = '{directory}/ca.pem'")).unwrap();
    server.kill();
    fs::write(folder.join("data/pg_hba.conf"), "hostssl all all 127.0.0.1/32 cert\n").unwrap();
    server.start_again().unwrap();

    // With `hostaddr`, the host is used only as the name that the certificate must have.
    let url =
        server.url().replace(&format!(":{PASSWORD}@127.0.0.1"), "@127.0.0.1.invalid") + "?hostaddr=127.0.0.1";
    let client = format!("{url}&sslcert={directory}/client.pem&sslkey={directory}/client.key");
    check_url(&format!("{client}&sslmode=verify-ca&sslrootcert={root}&gssencmode=disable")).await.unwrap();
    check_url(&format!("{client}&sslmode=require&ssl_max_protocol_version=TLSv1.2")).await.unwrap();
    assert_refused(&format!("{client}&sslmode=verify-full&sslrootcert={root}"), "another host").await;
    assert_refused(&format!("{client}&sslmode=verify-ca&sslrootcert={directory}/ca.pem"), "sslrootcert")
        .await;
    assert_refused(&format!("{url}&sslmode=verify-ca&sslrootcert={root}"), "sslcert").await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL and openssl: ./test main"]
async fn server_certificates_with_only_a_common_name() {
    let Some(mut server) = server(&[]) else { return };
    let certificate = match server.secure() {
        Ok(certificate) => certificate,
        Err(reason) => return not_run(&reason),
    };
    let folder = certificate.parent().unwrap();
    openssl(folder, &format!("req -x509 {NEW_KEY} -subj /CN=servers -keyout ca.key -out ca.pem"));
    openssl(folder, "req -new -key key.pem -subj /CN=localhost -out server.csr");
    let url = server.url().replace("127.0.0.1", "localhost") + "?hostaddr=127.0.0.1";
    for (command, root) in [
        ("x509 -req -in server.csr -CA ca.pem -CAkey ca.key -set_serial 1", "ca.pem"),
        ("req -x509 -key key.pem -subj /CN=localhost", "certificate.pem"),
    ] {
        server.kill();
        openssl(folder, &format!("{command} -out certificate.pem"));
        server.start_again().unwrap();
        check_url(&url).await.unwrap();
        check_url(&format!("{url}&sslmode=verify-full&sslrootcert={}", folder.join(root).display()))
            .await
            .unwrap();
    }
}
