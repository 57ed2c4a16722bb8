//! Mirrors log in at their source with tokens that they renew: from an OAuth token endpoint, or signed for Amazon MSK.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use klamm_testing::{TempDir, free_address, wait_until};

use super::Broker;
use crate::common::serve;

struct AwsKeys {
    key_id: &'static str,
    secret_key: &'static str,
    session_token: Option<&'static str>,
}

const LONG_TERM_KEYS: AwsKeys =
    AwsKeys { key_id: "AKIDEXAMPLE", secret_key: "made/up+secret", session_token: None };
const TEMPORARY_KEYS: AwsKeys =
    AwsKeys { key_id: "ASIDEXAMPLE", secret_key: "made/up+secret", session_token: Some("a+b/c=~ d") };

/// Whether an MSK token names these keys. A unit test of the signer checks the signature.
fn is_signed_with(keys: AwsKeys, token: &str) -> bool {
    let url = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap();
    url.starts_with("https://kafka.eu-west-1.amazonaws.com/?")
        && url.contains(&format!("&X-Amz-Credential={}%2F", keys.key_id))
        && url.contains("&X-Amz-Security-Token=") == keys.session_token.is_some()
}

/// A mock server, which records the logins that it receives.
#[derive(Default)]
struct Mock {
    address: String,
    logins: Mutex<Vec<String>>,
    is_refusing: AtomicBool,
}

impl Mock {
    /// Returns the mock and its listener, for [`Self::serve`].
    fn bind() -> (Arc<Self>, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        (Arc::new(Self { address: listener.local_addr().unwrap().to_string(), ..Self::default() }), listener)
    }

    fn serve(
        self: &Arc<Self>,
        listener: TcpListener,
        handle: impl Fn(&Self, TcpStream) -> io::Result<()> + Clone + Send + 'static,
    ) {
        let mock = Arc::clone(self);
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let (mock, handle) = (Arc::clone(&mock), handle.clone());
                thread::spawn(move || handle(&mock, client));
            }
        });
    }

    fn logins(&self) -> Vec<String> {
        self.logins.lock().unwrap().clone()
    }

    /// Acts as a token endpoint, whose tokens last for one second.
    fn issue_token(&self, mut client: TcpStream) -> io::Result<()> {
        let mut request = Vec::new();
        while !request.ends_with(b"scope=read+all") {
            let mut byte = [0];
            client.read_exact(&mut byte)?;
            request.extend(byte);
        }
        let mut logins = self.logins.lock().unwrap();
        logins.push(String::from_utf8_lossy(&request).into_owned());
        let (status, body) = match self.is_refusing.load(Ordering::Relaxed) {
            true => (401, r#"{"error":"invalid_client","error_description":"hunter2"}"#.to_owned()),
            false => (200, format!(r#"{{"access_token":"hunter2-{}","expires_in":1}}"#, logins.len())),
        };
        write!(client, "HTTP/1.1 {status} Mock\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    }

    /// Acts as a listener with OAUTHBEARER sessions of 255 ms, and forwards all other requests to `broker`.
    fn proxy_kafka(&self, mut client: TcpStream, broker: &str) -> io::Result<()> {
        let mut broker = TcpStream::connect(broker)?;
        loop {
            let request = read_frame(&mut client)?;
            let correlation_id = &request[4..8];
            let response = match request[..4] {
                // SaslHandshake v1.
                [0, 17, 0, 1] => [correlation_id, &[0; 6]].concat(),
                // SaslAuthenticate v2. A refusal quotes the token.
                [0, 36, 0, 2] => {
                    let text = String::from_utf8_lossy(&request);
                    let login =
                        text.split_once("auth=Bearer ").unwrap().1.split_once("\u{1}\u{1}").unwrap().0;
                    self.logins.lock().unwrap().push(login.to_owned());
                    let (code, message) = match self.is_refusing.load(Ordering::Relaxed) {
                        true => (58, login.split('\u{1}').next().unwrap()),
                        false => (0, ""),
                    };
                    let head = [0, 0, code, u8::try_from(message.len() + 1).unwrap()];
                    [correlation_id, &head, message.as_bytes(), &[1], &255_i64.to_be_bytes(), &[0]].concat()
                }
                _ => {
                    write_frame(&mut broker, &request)?;
                    read_frame(&mut broker)?
                }
            };
            write_frame(&mut client, &response)?;
        }
    }
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).map(|()| frame)
}

fn write_frame(stream: &mut TcpStream, frame: &[u8]) -> io::Result<()> {
    stream.write_all(&[&u32::try_from(frame.len()).unwrap().to_be_bytes(), frame].concat())
}

fn proxy_of(broker: &Broker, (mock, listener): (Arc<Mock>, TcpListener)) -> Arc<Mock> {
    let address = broker.address.clone();
    mock.serve(listener, move |mock, client| mock.proxy_kafka(client, &address));
    mock
}

/// Starts a source with one record, and the proxy that it advertises.
fn start_source() -> (Broker, Arc<Mock>) {
    let (mock, listener) = Mock::bind();
    let listen = free_address();
    let mut source = start_broker(&listen, &[&format!("advertised.address={}", mock.address)]);
    source.address = listen;
    let proxy = proxy_of(&source, (mock, listener));
    source.run_ok("produce|orders|-q", "first\n");
    (source, proxy)
}

/// Starts a broker whose AWS credentials are [`TEMPORARY_KEYS`].
fn start_broker(listen: &str, settings: &[&str]) -> Broker {
    Broker::on_new_data(serve().args(["--http", "", "--listen", listen]).set(settings).envs([
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_ACCESS_KEY_ID", TEMPORARY_KEYS.key_id),
        ("AWS_SECRET_ACCESS_KEY", TEMPORARY_KEYS.secret_key),
        ("AWS_SESSION_TOKEN", TEMPORARY_KEYS.session_token.unwrap()),
    ]))
}

fn start_target(setting: &str) -> Broker {
    start_broker("127.0.0.1:0", &[setting])
}

/// Waits until the source has seen two different tokens, and checks that the mirror still copies.
fn check_renewal(source: &Broker, proxy: &Mock, target: &Broker) {
    wait_until("a second login", || BTreeSet::from_iter(proxy.logins()).len() >= 2);
    source.run_ok("produce|orders|-q", "second\n");
    wait_until("the mirrored records", || target.run("consume|orders|-e", b"").0 == "first\nsecond\n");
}

#[test]
fn mirror_renews_tokens_at_an_allowed_endpoint() {
    let ((source, proxy), (endpoint, listener), folder) = (start_source(), Mock::bind(), TempDir::new());
    endpoint.serve(listener, Mock::issue_token);
    let url = format!("http://{}/token", endpoint.address);
    let start = |url: &str| {
        let properties = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url={url}\n\
             sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler\n\
             sasl.oauthbearer.client.credentials.client.secret=hunter2\n\
             sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
             clientId=mirror scope='read all' extension_logicalCluster=lkc-1;"
        );
        let file = folder.file("client.properties");
        fs::write(&file, properties).unwrap();
        format!(
            "mirror|start|--sync-interval|100ms|--from|{}|--from-config|{}",
            proxy.address,
            file.display()
        )
    };
    let target = start_target(&format!("klamm.mirror.allowed.token.urls={url}"));
    let error = target.run_err(&start(&format!("{url}/other")));
    assert!(error.contains("klamm.mirror.allowed.token.urls") && endpoint.logins().is_empty(), "{error}");

    target.run_ok(&start(&url), "");
    let request = endpoint.logins().remove(0);
    assert!(
        request.starts_with("POST /token ") && request.contains("Basic bWlycm9yOmh1bnRlcjI="),
        "{request}"
    );
    assert_eq!(proxy.logins()[0], "hunter2-1\u{1}logicalCluster=lkc-1");
    // The status shows a refusal by either server, without the secrets that they quote.
    for (server, reason) in [(&endpoint, "invalid_client"), (&proxy, "SASL_AUTHENTICATION_FAILED")] {
        server.is_refusing.store(true, Ordering::Relaxed);
        wait_until("the status reports the refusal", || {
            let (status, _, _) = target.run("mirror|status|-o|json", b"");
            assert!(!status.contains("hunter2"), "{status}");
            status.contains(reason)
        });
        server.is_refusing.store(false, Ordering::Relaxed);
    }
    proxy.logins.lock().unwrap().clear();
    check_renewal(&source, &proxy, &target);
}

#[test]
fn mirror_uses_the_brokers_aws_credentials_only_at_allowed_hosts() {
    let (source, advertised) = start_source();
    let start = |at: &Mock| {
        format!(
            "mirror|start|--sync-interval|100ms|--from|{}|--from-aws-iam|--from-aws-region|eu-west-1",
            at.address
        )
    };

    // Only the bootstrap address is allowed, and the source advertises another one.
    let bootstrap = proxy_of(&source, Mock::bind());
    let target = start_target(&format!("klamm.mirror.allowed.aws.hosts={}", bootstrap.address));
    let error = target.run_err(&start(&advertised));
    assert!(error.contains("klamm.mirror.allowed.aws.hosts"), "{error}");
    let (out, err, _) = target.run(&format!("{}|--dry-run", start(&bootstrap)), b"");
    assert!(!bootstrap.logins().is_empty() && advertised.logins().is_empty(), "{out}{err}");

    // The mirror's own access key needs no permission.
    let folder = TempDir::new();
    fs::write(folder.file("key"), LONG_TERM_KEYS.secret_key).unwrap();
    let key = format!(
        "--from-user|{}|--from-password-file|{}",
        LONG_TERM_KEYS.key_id,
        folder.file("key").display()
    );
    target.run_ok(&format!("{}|--dry-run|{key}", start(&advertised)), "");
    assert!(is_signed_with(LONG_TERM_KEYS, &advertised.logins.lock().unwrap().pop().unwrap()));
    advertised.logins.lock().unwrap().clear();

    let target = start_target("klamm.mirror.allowed.aws.hosts=127.0.0.1");
    target.run_ok(&start(&advertised), "");
    check_renewal(&source, &advertised, &target);
    assert!(advertised.logins().iter().all(|token| is_signed_with(TEMPORARY_KEYS, token)));
}
