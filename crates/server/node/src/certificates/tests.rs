//! Tests of key stores and PEM keys configured with Kafka's `ssl.*` keys, using real handshakes. `crates/foundation/tls/fixtures/make`
//! generated the files.
#![allow(clippy::disallowed_methods, reason = "tests read their fixtures")]

use std::fs;

use klamm_testing::TempDir;
use klamm_tls::Identity;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::config::Inputs;

/// Relative to the package's directory, in which tests run.
const FIXTURES: &str = "../../foundation/tls/fixtures";
const STORE: &str = "ssl.keystore.location=@/keytool.p12\nssl.keystore.password=store-secret";

fn fixture(name: &str) -> Vec<u8> {
    fs::read(format!("{FIXTURES}/{name}")).unwrap()
}

/// Loads the certificates for a listener `SSL`. In `properties`, `@` stands for the fixtures directory.
async fn load(properties: &str) -> Result<Certificates, String> {
    let text = format!("listeners=SSL://127.0.0.1:0\n{}", properties.replace('@', FIXTURES));
    let inputs = Inputs { file: Some(("server.properties".into(), text)), ..Inputs::default() };
    let config = Config::load(&inputs).map_err(|error| error.to_string())?;
    Certificates::load(&Env::os(), &config, &config.listeners().unwrap())
        .await
        .map_err(|error| error.to_string())
}

/// Whether a client that trusts `root.pem` can send a byte, with or without a client certificate signed by that root.
async fn connects(certificates: &Certificates, shows_certificate: bool) -> bool {
    let (env, chain, key) = (Env::os(), fixture("chain.pem"), fixture("broker.key"));
    let identity = shows_certificate.then_some(Identity { certificates: &chain, key: &key });
    let connector = Connector::new(Trust::Only(&fixture("root.pem")), identity).unwrap();
    let listener =
        certificates.listener_acceptor("SSL").unwrap().secure(env.net.listen("127.0.0.1:0").await.unwrap());
    let address = listener.local_address().unwrap().to_string();
    let client = async {
        let mut stream = connector.secure(env.net.connect(&address).await?, "localhost").await?;
        stream.write_u8(7).await?;
        stream.flush().await.map(|()| stream)
    };
    let (_stream, read) = tokio::join!(client, async { listener.accept().await?.read_u8().await });
    read.is_ok()
}

#[tokio::test]
async fn each_source_serves_and_verifies_clients() {
    let inline = |name| String::from_utf8(fixture(name)).unwrap().trim().replace('\n', " \\\n  ");
    let (chain, key, root) = (inline("chain.pem"), inline("aes.key"), inline("root.pem"));
    for properties in [
        // Kafka's default type is JKS, under which Java reads PKCS12 too.
        &format!("{STORE}\nssl.truststore.location=@/trust.jks"),
        "ssl.keystore.type=jks\nssl.keystore.location=@/several.jks\nssl.keystore.password=store-secret\nssl.key.password=key-secret\n\
         ssl.truststore.type=PKCS12\nssl.truststore.location=@/trust.p12\nssl.truststore.password=store-secret",
        "ssl.certificate.location=@/chain.pem\nssl.key.location=@/aes.key\nssl.key.password=key-secret\nssl.ca.location=@/root.pem",
        &format!(
            "ssl.keystore.type=PEM\nssl.keystore.certificate.chain={chain}\nssl.keystore.key={key}\nssl.key.password=key-secret\n\
             ssl.truststore.type=PEM\nssl.truststore.certificates={root}"
        ),
        // A listener's source replaces the broker-wide one, even if it is of another kind.
        "ssl.certificate.location=/no\nssl.key.location=/no\nssl.truststore.location=/no\nssl.keystore.password=store-secret\n\
         listener.name.ssl.ssl.keystore.location=@/openssl.p12\nlistener.name.ssl.ssl.ca.location=@/root.pem",
    ] {
        let certificates = load(&format!("ssl.client.auth=required\n{properties}")).await.expect(properties);
        assert!(connects(&certificates, true).await, "{properties}");
        assert!(!connects(&certificates, false).await, "{properties}");
    }
}

#[tokio::test]
async fn errors_name_the_key_to_correct() {
    for (more, expected) in [
        (
            "ssl.keystore.password=hunter2",
            "password is wrong, or the file was changed; check ssl.keystore.password",
        ),
        (
            "ssl.key.password=hunter2",
            "keytool.p12: the private key's password is wrong; check ssl.key.password",
        ),
        (
            "ssl.truststore.location=@/trust.jks\nssl.truststore.password=hunter2",
            "check ssl.truststore.password",
        ),
        ("ssl.truststore.location=@/trust.p12", "needs a password; check ssl.truststore.password"),
        ("ssl.keystore.location=@/trust.jks", "is it a trust store?"),
        ("ssl.keystore.type=PKCS11", "one of JKS, PKCS12, PEM"),
        ("ssl.key.location=@/broker.key", "keep either this or ssl.keystore.location"),
        ("ssl.client.auth=required", "Or set ssl.truststore.location"),
        ("ssl.keystore.location=\nssl.keystore.key=hunter2", "ssl.keystore.certificate.chain is \"\""),
        (
            "ssl.keystore.location=\nssl.keystore.key=hunter2\nssl.keystore.certificate.chain=hunter2",
            "no certificate in it",
        ),
    ] {
        let error = load(&format!("{STORE}\n{more}")).await.err().expect(more);
        assert!(
            error.contains(expected) && !error.contains("hunter2") && !error.contains("-secret"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn stores_are_reloaded_unless_they_are_bad() {
    let folder = TempDir::new();
    let (own, trusted) = (folder.file("own"), folder.file("trusted"));
    let put = |file, name| fs::write(file, fixture(name)).unwrap();
    put(&own, "keytool.p12");
    put(&trusted, "stranger.pem");
    let files =
        format!("ssl.keystore.location={}\nssl.truststore.location={}", own.display(), trusted.display());
    let certificates =
        load(&format!("{STORE}\nssl.client.auth=required\npeer.ssl=false\n{files}")).await.unwrap();
    assert!(!connects(&certificates, true).await);
    put(&trusted, "trust.jks");
    certificates.reload().await;
    assert!(connects(&certificates, true).await);
    // This store has a different password, so the reload fails.
    put(&own, "keytool-unicode.jks");
    for _ in 0..2 {
        certificates.reload().await;
        assert_eq!(certificates.failed_reloads().load(Relaxed), 1);
    }
    assert!(connects(&certificates, true).await);
}
