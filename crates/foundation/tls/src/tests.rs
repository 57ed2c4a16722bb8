//! Tests of which certificates are accepted or rejected. OpenSSL generates them, and every client is tested with TLS 1.2 and 1.3.
#![allow(clippy::disallowed_methods, reason = "tests read the files that OpenSSL writes")]

use std::{
    fs, io,
    net::SocketAddr,
    pin::Pin,
    process::Command,
    sync::Arc,
    task::{Context, Poll},
};

use klamm_env::{Connection, Env};
use klamm_testing::TempDir;
use rustls::{
    ALL_VERSIONS, ClientConfig,
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio_rustls::TlsConnector;

use crate::{Acceptor, CipherSuites, ClientAuth, Connector, Identity, Trust, pem, provider, server_verifier};

/// An empty list of extensions, for which OpenSSL before 3.2 writes an X.509 version 1 certificate.
const V1: &str = "";
const CA: &str = "basicConstraints=CA:TRUE";
const LEAF: &str = "basicConstraints=CA:FALSE";

/// A directory of test certificates in `NAME.pem`, with keys in `NAME.key`. The common name is NAME up to its first dash.
struct Pki(TempDir);

impl Pki {
    fn new() -> Self {
        let pki = Self(TempDir::new());
        pki.issue("root", "root", CA);
        pki.issue("broker", "root", "subjectAltName=DNS:localhost");
        pki
    }

    fn openssl(&self, line: &str) {
        let output = Command::new("openssl")
            .args(line.split_whitespace())
            .current_dir(self.0.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn issue(&self, name: &str, issuer: &str, extensions: &str) {
        self.issue_with(name, issuer, extensions, "P-256", "");
    }

    fn issue_with(&self, name: &str, issuer: &str, extensions: &str, curve: &str, options: &str) {
        let subject = name.split('-').next().unwrap();
        let key = format!("-newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -keyout {name}.key");
        self.openssl(&format!("req {key} -subj /CN={subject} -out request"));
        fs::write(self.0.file("extensions"), extensions).unwrap();
        let extensions = if extensions.is_empty() { "" } else { "-extfile extensions" };
        let signer = match issuer == name {
            true => format!("-signkey {name}.key"),
            false => format!("-CA {issuer}.pem -CAkey {issuer}.key"),
        };
        self.openssl(&format!("x509 -req -in request {signer} {extensions} {options} -out {name}.pem"));
    }

    fn read(&self, names: &str, suffix: &str) -> Vec<u8> {
        names
            .split(' ')
            .flat_map(|name| fs::read(self.0.file(&format!("{name}.{suffix}"))).unwrap())
            .collect()
    }

    /// Opens a loopback connection, and returns the broker's TLS side and the client's plain socket.
    async fn connect(
        &self,
        broker: &str,
        clients: ClientAuth<'_>,
    ) -> (Box<dyn Connection>, Box<dyn Connection>) {
        let (certificates, key) = (self.read(broker, "pem"), self.read(broker, "key"));
        let acceptor = Acceptor::new(Identity { certificates: &certificates, key: &key }, clients).unwrap();
        let net = Env::os().net;
        let listener = net.listen("127.0.0.1:0").await.unwrap();
        let client = net.connect(&listener.local_address().unwrap().to_string()).await.unwrap();
        (acceptor.accept(listener.accept().await.unwrap(), None).unwrap(), client)
    }

    /// Connects with a client certificate chain. `expected` is the subject that the broker sees, or a substring of the broker's error.
    async fn check_client(&self, chain: &str, trusted: &str, expected: Result<&str, &str>) {
        for &version in ALL_VERSIONS {
            let key = provider::signing_key(&pem::key(&self.read(chain, "key")).unwrap()).unwrap();
            let identity = CertifiedKey::new(pem::certificates(&self.read(chain, "pem")).unwrap(), key);
            let verifier =
                server_verifier(Some(pem::certificates(&self.read("root", "pem")).unwrap()), true).unwrap();
            let config = ClientConfig::builder_with_provider(provider::provider())
                .with_protocol_versions(&[version])
                .unwrap()
                .dangerous()
                .with_custom_certificate_verifier(verifier)
                .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
            let (served, socket) =
                self.connect("broker", ClientAuth::Optional(&self.read(trusted, "pem"))).await;
            let client = async {
                let connector = TlsConnector::from(Arc::new(config));
                connector.connect("localhost".try_into().unwrap(), socket).await?.read_u8().await
            };
            let (actual, _) = tokio::join!(greet(served), client);
            compare(&format!("{chain} with {version:?}"), actual, expected);
        }
    }

    async fn check_broker(&self, broker: &str, trusted: &str, expected: Result<&str, &str>) {
        let connector = Connector::new(Trust::Only(&self.read(trusted, "pem")), None).unwrap();
        let (served, socket) = self.connect(broker, ClientAuth::Disabled).await;
        let (_, stream) = tokio::join!(greet(served), connector.secure(socket, "localhost"));
        compare(broker, stream.map(|stream| stream.peer_name()), expected);
    }
}

async fn greet(mut stream: Box<dyn Connection>) -> io::Result<Option<String>> {
    stream.write_u8(1).await?;
    stream.flush().await?;
    Ok(stream.peer_name())
}

fn compare(case: &str, actual: io::Result<Option<String>>, expected: Result<&str, &str>) {
    match (&actual, expected) {
        (Ok(Some(subject)), Ok(expected)) if subject == expected => {}
        (Err(error), Err(part)) if error.to_string().contains(part) => {}
        _ => panic!("{case}: {actual:?}, expected {expected:?}"),
    }
}

/// Checks that a valid certificate with these extensions and this curve is accepted, and that each invalid variant is rejected.
async fn check_certificate_kind(extensions: &str, curve: &str) {
    let pki = Pki::new();
    pki.issue_with("ca", "root", CA, curve, "");
    pki.issue_with("ca-other", "ca-other", CA, curve, "");
    let issue = |name, issuer, options| pki.issue_with(name, issuer, extensions, curve, options);
    issue("app", "ca", "");
    pki.check_client("app", "ca", Ok("CN=app")).await;
    pki.check_client("app ca", "root", Ok("CN=app")).await;
    pki.check_client("app", "root", Err("no trusted issuer")).await;
    pki.check_client("app", "ca-other", Err("invalid signature")).await;
    issue("old", "ca", "-days -1");
    pki.check_client("old", "ca", Err("has expired")).await;
    issue("weak", "ca", "-sha1");
    pki.check_client("weak", "ca", Err("unsupported signature algorithm")).await;
    issue("admin", "app", "");
    pki.check_client("admin app", "ca", Err("the certificate of 'CN=admin'")).await;
    fs::write(pki.0.file("app.key"), pki.read("old", "key")).unwrap();
    pki.check_client("app", "ca", Err("proof of its key")).await;
}

#[tokio::test]
#[ignore = "needs openssl: ./test main"]
async fn verifies_version_1() {
    check_certificate_kind(V1, "P-256").await;
}

#[tokio::test]
#[ignore = "needs openssl: ./test main"]
async fn verifies_p521() {
    check_certificate_kind(LEAF, "P-521").await;
}

#[tokio::test]
#[ignore = "needs openssl: ./test main"]
async fn verifies_sha512_on_every_curve() {
    let pki = Pki::new();
    for curve in ["P-256", "P-384", "P-521"] {
        pki.issue_with("ca", "ca", CA, curve, "");
        pki.issue_with("app", "ca", LEAF, "P-256", "-sha512");
        pki.check_client("app", "ca", Ok("CN=app")).await;
    }
}

#[tokio::test]
#[ignore = "needs openssl: ./test main"]
async fn verifies_directly_trusted_certificates() {
    let pki = Pki::new();
    for extensions in [CA, LEAF, V1] {
        pki.issue("app", "app", extensions);
        pki.check_client("app", "root app", Ok("CN=app")).await;
        pki.issue("app-other", "app-other", extensions);
        pki.check_client("app-other", "app", Err("the certificate of 'CN=app'")).await;
        pki.issue_with("old", "old", extensions, "P-256", "-days -1");
        pki.check_client("old", "old", Err("has expired")).await;
        fs::write(pki.0.file("app.key"), pki.read("old", "key")).unwrap();
        pki.check_client("app", "app", Err("proof of its key")).await;
    }
    pki.issue("web", "web", "extendedKeyUsage=serverAuth");
    pki.check_client("web", "web", Err("another use")).await;
}

#[tokio::test]
#[ignore = "needs openssl: ./test main"]
async fn trusted_leaf_cannot_act_as_a_ca() {
    let pki = Pki::new();
    pki.issue("app", "app", LEAF);
    pki.issue("admin", "app", LEAF);
    pki.check_client("admin", "app", Err("no trusted issuer")).await;
    pki.check_client("admin app", "app", Err("may not sign")).await;
}

#[tokio::test]
#[ignore = "needs openssl: ./test main"]
async fn verifies_brokers() {
    let pki = Pki::new();
    pki.issue("limited", "limited", &format!("{CA}\nnameConstraints=permitted;DNS:example.com"));
    for (name, issuer, extensions, curve, expected) in [
        ("localhost", "root", V1, "P-256", Ok("CN=localhost")),
        ("localhost", "localhost", CA, "P-256", Ok("CN=localhost")),
        ("large", "root", "subjectAltName=DNS:localhost", "P-521", Ok("CN=large")),
        ("elsewhere", "root", V1, "P-256", Err("another host")),
        ("elsewhere", "elsewhere", CA, "P-256", Err("another host")),
        ("localhost", "root", "subjectAltName=DNS:elsewhere", "P-256", Err("another host")),
        ("localhost", "limited", V1, "P-256", Err("another host")),
    ] {
        pki.issue_with(name, issuer, extensions, curve, "");
        pki.check_broker(name, issuer, expected).await;
    }
    pki.check_broker("localhost", "root", Err("no trusted issuer")).await;
}

#[tokio::test]
#[ignore = "needs openssl: ./test main"]
async fn negotiates_only_the_selected_versions_and_suites() {
    const AES: &str = "TLS_AES_128_GCM_SHA256";
    const ECDHE: &str = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
    let pki = Pki::new();
    let (certificates, key) = (pki.read("broker", "pem"), pki.read("broker", "key"));
    let identity = Identity { certificates: &certificates, key: &key };
    let select = |(protocols, names): (&str, &str)| CipherSuites::select(protocols, names).unwrap();
    for (broker_suites, client_suites, connects) in [
        (("TLSv1.3", ""), ("TLSv1.2", ""), false),
        (("TLSv1.3", ""), ("", ""), true),
        (("TLSv1.2", ""), ("TLSv1.3", ""), false),
        (("TLSv1.2", ""), ("", ""), true),
        (("", AES), ("", "TLS_AES_256_GCM_SHA384"), false),
        (("", AES), ("", AES), true),
        (("TLSv1.2, TLSv1.3", ECDHE), ("", ""), true),
    ] {
        let acceptor = Acceptor::with_suites(identity, ClientAuth::Disabled, select(broker_suites)).unwrap();
        acceptor.replace(identity, ClientAuth::Disabled).unwrap();
        let verifier =
            server_verifier(Some(pem::certificates(&pki.read("root", "pem")).unwrap()), true).unwrap();
        let config = ClientConfig::builder_with_provider(select(client_suites).0)
            .with_safe_default_protocol_versions()
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();
        let net = Env::os().net;
        let listener = net.listen("127.0.0.1:0").await.unwrap();
        let socket = net.connect(&listener.local_address().unwrap().to_string()).await.unwrap();
        let served = acceptor.accept(listener.accept().await.unwrap(), None).unwrap();
        let client = async {
            let connector = TlsConnector::from(Arc::new(config));
            connector.connect("localhost".try_into().unwrap(), socket).await?.read_u8().await
        };
        let (_, greeted) = tokio::join!(greet(served), client);
        assert_eq!(greeted.is_ok(), connects, "{broker_suites:?} with {client_suites:?}: {greeted:?}");
    }
    assert!(CipherSuites::select("TLSv1.3", ECDHE).is_none());
}

/// A socket whose `peer_address` fails after its first write, as it does after a reset.
struct ResetAfterWrite {
    socket: Box<dyn Connection>,
    has_written: bool,
}

impl Connection for ResetAfterWrite {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.socket.local_address()
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        if self.has_written { Err(io::ErrorKind::NotConnected.into()) } else { self.socket.peer_address() }
    }
}

impl AsyncRead for ResetAfterWrite {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, into)
    }
}

impl AsyncWrite for ResetAfterWrite {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.has_written = true;
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[tokio::test]
#[ignore = "needs openssl: ./test main"]
async fn reset_after_the_handshake_does_not_fail_the_handshake() {
    let pki = Pki::new();
    let connector = Connector::new(Trust::Only(&pki.read("root", "pem")), None).unwrap();
    let (served, socket) = pki.connect("broker", ClientAuth::Disabled).await;
    let socket = Box::new(ResetAfterWrite { socket, has_written: false });
    let (_, stream) = tokio::join!(greet(served), connector.secure(socket, "localhost"));
    assert!(stream.unwrap().peer_address().unwrap().ip().is_loopback());
}
