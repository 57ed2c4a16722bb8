//! Scripted servers and proxies on loopback.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use klamm_env::{Connection, Listener, Net as _, OsNet};
use klamm_tls::{Acceptor, ClientAuth, Connector, Identity, Trust};
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use url::Url;

/// The name by which a proxy reaches a server. No test resolves it.
pub(crate) const HOST: &str = "server.test";

/// A server's reaction to one request.
pub(crate) enum Step {
    /// Writes this text, and waits for the next request.
    Write(String),
    /// Closes the connection.
    Close,
    /// Accepts a CONNECT request, and relays the bytes to this port.
    Tunnel(u16),
}

/// A complete response. Each line of `headers` ends with CRLF.
pub(crate) fn respond(status: u16, headers: &str, body: &str) -> Step {
    Step::Write(format!("HTTP/1.1 {status} X\r\n{headers}content-length: {}\r\n\r\n{body}", body.len()))
}

struct State {
    script: Mutex<std::vec::IntoIter<Step>>,
    requests: Mutex<Vec<String>>,
    connections: AtomicUsize,
}

/// A server that takes one step of its script for each request, and stops responding when the script ends.
pub(crate) struct Server {
    pub(crate) port: u16,
    scheme: &'static str,
    state: Arc<State>,
}

impl Server {
    pub(crate) async fn plain(script: Vec<Step>) -> Self {
        Self::start(OsNet.listen("127.0.0.1:0").await.unwrap(), "http", script)
    }

    /// A server with a certificate for [`HOST`] from a new CA, and a connector that trusts only that CA.
    pub(crate) async fn tls(script: Vec<Step>) -> (Self, Connector) {
        let (acceptor, connector) = certificates();
        let listener = Arc::new(acceptor).secure(OsNet.listen("127.0.0.1:0").await.unwrap());
        (Self::start(listener, "https", script), connector)
    }

    fn start(listener: Box<dyn Listener>, scheme: &'static str, script: Vec<Step>) -> Self {
        let port = listener.local_address().unwrap().port();
        let state = Arc::new(State {
            script: Mutex::new(script.into_iter()),
            requests: Mutex::default(),
            connections: AtomicUsize::new(0),
        });
        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok(stream) = listener.accept().await {
                shared.connections.fetch_add(1, Ordering::SeqCst);
                tokio::spawn(serve(stream, Arc::clone(&shared)));
            }
        });
        Self { port, scheme, state }
    }

    pub(crate) fn url(&self) -> Url {
        Url::parse(&format!("{}://127.0.0.1:{}", self.scheme, self.port)).unwrap()
    }

    /// The head and the body of each request so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.state.requests.lock().clone()
    }

    pub(crate) fn connections(&self) -> usize {
        self.state.connections.load(Ordering::SeqCst)
    }
}

/// Creates a new CA, and returns a TLS acceptor with a certificate from it and a connector that trusts it.
pub(crate) fn certificates() -> (Acceptor, Connector) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let mut params = CertificateParams::new(vec![HOST.to_owned(), "127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, HOST);
    let key = KeyPair::generate().unwrap();
    let (certificate, key) = (params.signed_by(&key, &ca).unwrap().pem(), key.serialize_pem());
    let identity = Identity { certificates: certificate.as_bytes(), key: key.as_bytes() };
    let acceptor = Acceptor::new(identity, ClientAuth::Disabled).unwrap();
    let connector = Connector::new(Trust::Only(ca.pem().as_bytes()), None).unwrap();
    (acceptor, connector)
}

async fn serve(mut stream: Box<dyn Connection>, state: Arc<State>) -> io::Result<()> {
    loop {
        let request = read_request(&mut stream).await?;
        state.requests.lock().push(request);
        let step = state.script.lock().next();
        match step {
            Some(Step::Write(text)) => {
                stream.write_all(text.as_bytes()).await?;
                stream.flush().await?;
            }
            Some(Step::Close) => return Ok(()),
            Some(Step::Tunnel(port)) => {
                let mut upstream = OsNet.connect(&format!("127.0.0.1:{port}")).await?;
                stream.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").await?;
                return copy_bidirectional(&mut stream, &mut upstream).await.map(drop);
            }
            None => {}
        }
    }
}

async fn read_request(stream: &mut Box<dyn Connection>) -> io::Result<String> {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        let byte = stream.read_u8().await?;
        request.push(char::from(byte));
    }
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse::<usize>().unwrap())];
    stream.read_exact(&mut body).await?;
    request.push_str(std::str::from_utf8(&body).unwrap());
    Ok(request)
}
