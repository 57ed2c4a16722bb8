//! Listeners with certificates and logins of their own, and the keys of an identity provider by HTTP.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    thread,
    time::{Duration, Instant},
};

use klamm_conformance::{Raw, Server, TempDir, run_klamm};
use klamm_protocol::{ErrorCode, MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use klamm_testing::Issuer;

#[test]
fn each_has_its_certificate() {
    let folders = [TempDir::new(), TempDir::new()];
    let [inner, outer] = folders.each_ref().map(|folder| folder.path().display().to_string());
    for folder in [&inner, &outer] {
        run_klamm(&["cert", "dev", "--user", "alice", "--out", folder], &[]).expect_success("cert");
    }
    let configs = [
        "-clistener.security.protocol.map=OUTSIDE:SSL",
        "-cauthorization=none",
        &format!("-cssl.certificate.location={inner}/broker.pem"),
        &format!("-cssl.key.location={inner}/broker.key"),
        &format!("-clistener.name.outside.ssl.certificate.location={outer}/broker.pem"),
        &format!("-clistener.name.outside.ssl.key.location={outer}/broker.key"),
        &format!("-clistener.name.outside.ssl.ca.location={outer}/ca.pem"),
        "-clistener.name.outside.ssl.client.auth=required",
    ];
    let server = Server::start_on("SSL://127.0.0.1:0,OUTSIDE://127.0.0.1:0", &configs);
    let (inside, outside) = server.addr().split_once(',').unwrap();
    let gets_in = |address, trusts: &str, shows: Option<&str>| {
        let mut words = vec![format!("--tls-ca={trusts}/ca.pem")];
        if let Some(shows) = shows {
            words.extend([format!("--tls-cert={shows}/client.pem"), format!("--tls-key={shows}/client.key")]);
        }
        let words = ["topic", "list", "-b", address].into_iter().chain(words.iter().map(String::as_str));
        run_klamm(&words.collect::<Vec<_>>(), &[]).status.success()
    };
    assert!(gets_in(inside, &inner, None));
    assert!(!gets_in(inside, &outer, None));
    assert!(gets_in(outside, &outer, Some(&outer)));
    assert!(!gets_in(outside, &outer, Some(&inner)));
    assert!(!gets_in(outside, &outer, None));
}

#[test]
fn each_has_its_logins() {
    let configs = [
        "-clistener.security.protocol.map=OLD:SASL_PLAINTEXT",
        "-csasl.first.user=admin:secret",
        "-csasl.enabled.mechanisms=SCRAM-SHA-512",
        "-clistener.name.old.sasl.enabled.mechanisms=PLAIN",
        "-clistener.name.old.connections.max.reauth.ms=60000",
    ];
    let server = Server::start_on("SASL_PLAINTEXT://127.0.0.1:0,OLD://127.0.0.1:0", &configs);
    let (new, old) = server.addr().split_once(',').unwrap();
    let plain = SaslHandshakeRequest { mechanism: "PLAIN".into() };
    let response = Raw::connect(new).call(1, &plain);
    assert_eq!(response.error_code, ErrorCode::UNSUPPORTED_SASL_MECHANISM);
    assert_eq!(response.mechanisms, ["SCRAM-SHA-512"]);
    let mut raw = Raw::connect(old);
    assert_eq!(raw.call(1, &plain).mechanisms, ["PLAIN"]);
    let response = raw.call(2, &SaslAuthenticateRequest { auth_bytes: (&b"\0admin\0secret"[..]).into() });
    assert_eq!((response.error_code, response.session_lifetime_ms), (ErrorCode::NONE, 60_000));
}

#[test]
fn jwks_keys_are_fetched_and_rotated() {
    let provider = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "-csasl.oauthbearer.jwks.endpoint.url=http://{}/keys?realm=1",
        provider.local_addr().unwrap()
    );
    let server = Server::start_on(
        "SASL_PLAINTEXT://127.0.0.1:0",
        &[&url, "-c", Issuer::SETTING, "-csasl.oauthbearer.jwks.endpoint.refresh.ms=1000"],
    );
    let is_trusted = |issuer: &Issuer| {
        let token = issuer.token(r#"{"sub": "alice", "exp": 9000000000}"#);
        let mut raw = Raw::connect(server.addr());
        raw.call(1, &SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() });
        let auth_bytes = format!("n,,\x01auth=Bearer {token}\x01\x01").into_bytes().into();
        raw.try_call(2, &SaslAuthenticateRequest { auth_bytes }).is_some()
            && raw.try_call(9, &MetadataRequest::default()).is_some()
    };
    let issuers = [Issuer::default(), Issuer::default()];
    provider.set_nonblocking(true).unwrap();
    for issuer in &issuers {
        assert!(!is_trusted(issuer));
        serve_keys(&provider, &issuer.keys());
        let deadline = Instant::now() + Duration::from_secs(60);
        while !is_trusted(issuer) {
            assert!(Instant::now() < deadline, "{}", server.log());
            serve_keys(&provider, &issuer.keys());
            thread::sleep(Duration::from_millis(50));
        }
    }
    assert!(!is_trusted(&issuers[0]), "its key was withdrawn");
}

/// Responds to a request for the keys, if one is waiting.
fn serve_keys(provider: &TcpListener, keys: &str) {
    let Ok((mut stream, _)) = provider.accept() else { return };
    let head: Vec<_> =
        BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    assert_eq!(head[0], "GET /keys?realm=1 HTTP/1.1");
    let _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{keys}", keys.len());
}
