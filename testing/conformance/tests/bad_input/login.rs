//! Clients that have not logged in, log in badly, or should use TLS.

use std::time::{Duration, Instant};

use klamm_conformance::{Raw, Server, run_klamm};
use klamm_protocol::alter_user_scram_credentials::ScramCredentialUpsertion;
use klamm_protocol::{
    AlterUserScramCredentialsRequest, ApiVersionsRequest, ErrorCode, MetadataRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest,
};
use klamm_security::{Mechanism, scram};

/// After 10 s an unfinished frame closes its connection anyway.
const CLOSED_MAX: Duration = Duration::from_secs(9);

fn start() -> Server {
    Server::start_on(
        "SASL_PLAINTEXT://127.0.0.1:0",
        &["-c", "sasl.first.user=admin:secret", "-c", "sasl.enabled.mechanisms=SCRAM-SHA-256,PLAIN"],
    )
}

fn choose(raw: &mut Raw, mechanism: &str) -> ErrorCode {
    raw.call(1, &SaslHandshakeRequest { mechanism: mechanism.into() }).error_code
}

/// The response to a token: its code and its own token.
fn say(raw: &mut Raw, token: &[u8]) -> (ErrorCode, Vec<u8>) {
    let response = raw.call(2, &SaslAuthenticateRequest { auth_bytes: token.into() });
    (response.error_code, response.auth_bytes.into_owned())
}

#[test]
fn only_api_versions_is_served_before_a_login() {
    let server = start();
    let mut raw = Raw::connect(server.addr());
    let known = ApiVersionsRequest {
        client_software_name: "t".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    assert!(raw.call(4, &known).error_code.is_ok());
    assert!(raw.try_call(9, &MetadataRequest::default()).is_none(), "the connection is closed");

    let mut raw = Raw::connect(server.addr());
    assert_eq!(choose(&mut raw, "PLAIN"), ErrorCode::NONE);
    assert!(raw.try_call(9, &MetadataRequest::default()).is_none(), "in the middle of a login, too");

    let mut raw = Raw::connect(server.addr());
    assert_eq!(choose(&mut raw, "PLAIN"), ErrorCode::NONE);
    assert_eq!(say(&mut raw, b"\0admin\0secret").0, ErrorCode::NONE);
    assert!(raw.call(9, &MetadataRequest::default()).topics.is_empty());
}

#[test]
fn bad_logins_are_refused_and_take_time() {
    let server = start();
    let failed = ErrorCode::SASL_AUTHENTICATION_FAILED;
    for token in [
        &b"\0admin\0guess"[..],
        b"\0nobody\0secret",
        b"other\0admin\0secret",
        b"\0admin\0",
        b"",
        b"\xff\0admin\0secret",
    ] {
        let mut raw = Raw::connect(server.addr());
        assert_eq!(choose(&mut raw, "PLAIN"), ErrorCode::NONE);
        let began = Instant::now();
        assert_eq!(say(&mut raw, token).0, failed, "{token:?}");
        assert!(began.elapsed() >= Duration::from_millis(100), "guessing is slow");
        assert_eq!(say(&mut raw, b"\0admin\0secret").0, ErrorCode::ILLEGAL_SASL_STATE, "no second try");
    }
    let mut raw = Raw::connect(server.addr());
    for mechanism in ["SCRAM-SHA-512", "GSSAPI", ""] {
        let mut raw = Raw::connect(server.addr());
        assert_eq!(choose(&mut raw, mechanism), ErrorCode::UNSUPPORTED_SASL_MECHANISM, "{mechanism}");
    }
    assert_eq!(say(&mut raw, b"\0admin\0secret").0, ErrorCode::ILLEGAL_SASL_STATE, "no mechanism was chosen");
}

#[test]
fn scram_does_not_reveal_which_users_exist() {
    let server = start();
    let log_in = |user: &str, password: &str, change: fn(Vec<u8>) -> Vec<u8>| {
        let mut raw = Raw::connect(server.addr());
        assert_eq!(choose(&mut raw, "SCRAM-SHA-256"), ErrorCode::NONE);
        let (client, first) = scram::Client::new(Mechanism::Sha256, user, password, [7; 16]);
        let (code, challenge) = say(&mut raw, &first);
        assert_eq!(code, ErrorCode::NONE, "{user}");
        let (_, last) = client.respond(&challenge).expect("a challenge");
        let parts = String::from_utf8(challenge).expect("text");
        let salt = parts.split(',').nth(1).expect("a salt").to_owned();
        (say(&mut raw, &change(last)).0, salt)
    };
    let (same, failed) = (|token| token, ErrorCode::SASL_AUTHENTICATION_FAILED);
    assert_eq!(log_in("admin", "secret", same).0, ErrorCode::NONE);
    assert_eq!(log_in("admin", "guess", same).0, failed);
    let replay = |token: Vec<u8>| String::from_utf8(token).expect("text").replace(",r=", ",r=x").into_bytes();
    assert_eq!(log_in("admin", "secret", replay).0, failed, "the nonce is another exchange's");
    // An unknown user gets a salt as well, and the same one each time.
    let (nobody, again) = (log_in("nobody", "guess", same), log_in("nobody", "guess", same));
    assert_eq!((nobody.0, &nobody.1), (failed, &again.1));
}

/// Someone whose password is kept for one mechanism can't log in by another, whatever the password.
#[test]
fn a_missing_credential_fits_no_password() {
    let server = start();
    let mut admin = Raw::connect(server.addr());
    assert_eq!(choose(&mut admin, "PLAIN"), ErrorCode::NONE);
    assert_eq!(say(&mut admin, b"\0admin\0secret").0, ErrorCode::NONE);
    let alice = ScramCredentialUpsertion {
        name: "alice".into(),
        mechanism: Mechanism::Sha512.code(),
        iterations: 4096,
        salt: (&b"salt"[..]).into(),
        salted_password: vec![7; 64].into(),
    };
    let request = AlterUserScramCredentialsRequest { upsertions: vec![alice], ..Default::default() };
    assert_eq!(admin.call(0, &request).results[0].error_code, ErrorCode::NONE);
    for user in ["alice", "nobody"] {
        let mut raw = Raw::connect(server.addr());
        assert_eq!(choose(&mut raw, "SCRAM-SHA-256"), ErrorCode::NONE);
        let (client, first) = scram::Client::new(Mechanism::Sha256, user, "", [7; 16]);
        let (_, challenge) = say(&mut raw, &first);
        let (_, last) = client.respond(&challenge).expect("a challenge");
        assert_eq!(say(&mut raw, &last).0, ErrorCode::SASL_AUTHENTICATION_FAILED, "{user}");
    }
}

#[test]
fn large_requests_need_a_login() {
    let server = start();
    let announce = |raw: &mut Raw| raw.write(&(1_i32 << 20).to_be_bytes());
    let mut raw = Raw::connect(server.addr());
    announce(&mut raw);
    assert!(raw.is_closed_within(CLOSED_MAX), "nobody knows who wants so much memory");
    let mut raw = Raw::connect(server.addr());
    assert_eq!(choose(&mut raw, "PLAIN"), ErrorCode::NONE);
    assert_eq!(say(&mut raw, b"\0admin\0secret").0, ErrorCode::NONE);
    announce(&mut raw);
    assert!(raw.is_silent_for(Duration::from_millis(200)), "the rest is awaited");
}

#[test]
fn tls_and_plain_text_do_not_mix() {
    let folder = klamm_conformance::TempDir::new();
    let out = folder.path().display().to_string();
    assert!(run_klamm(&["cert", "dev", "--out", &out], &[]).status.success());
    let key = |name: &str, file: &str| format!("{name}={out}/{file}");
    let (certificate, private) =
        (key("ssl.certificate.location", "broker.pem"), key("ssl.key.location", "broker.key"));
    let server = Server::start_on("SSL://127.0.0.1:0", &["-c", &certificate, "-c", &private]);
    let mut raw = Raw::connect(server.addr());
    raw.send(9, &MetadataRequest::default());
    assert!(raw.is_closed_after_alert(CLOSED_MAX), "what is no TLS is refused");
    // A crowd that begins and says nothing does not keep others out.
    let idle: Vec<_> = (0..200).map(|_| Raw::connect(server.addr())).collect();
    let words = ["topic", "list", "-b", server.addr(), "--tls-ca", &format!("{out}/ca.pem")];
    assert!(run_klamm(&words, &[]).status.success());
    drop(idle);

    let plain = Server::start(&[]);
    let refused =
        run_klamm(&["topic", "list", "-b", plain.addr(), "--tls-ca", &format!("{out}/ca.pem")], &[]);
    assert!(!refused.status.success() && refused.stderr.contains("no TLS"), "{}", refused.stderr);
}

/// KIP-368.
#[test]
fn a_login_ends_unless_it_is_renewed() {
    let server = Server::start_on(
        "SASL_PLAINTEXT://127.0.0.1:0",
        &["-c", "sasl.first.user=admin:secret", "-c", "connections.max.reauth.ms=3000"],
    );
    let log_in = |raw: &mut Raw| {
        assert_eq!(choose(raw, "PLAIN"), ErrorCode::NONE);
        let response = raw.call(2, &SaslAuthenticateRequest { auth_bytes: (&b"\0admin\0secret"[..]).into() });
        assert_eq!(response.session_lifetime_ms, 3000);
    };
    let mut both = [Raw::connect(server.addr()), Raw::connect(server.addr())];
    both.iter_mut().for_each(log_in);
    std::thread::sleep(Duration::from_millis(3100));
    log_in(&mut both[0]);
    assert_eq!(both.map(|mut raw| raw.try_call(9, &MetadataRequest::default()).is_some()), [true, false]);
}

#[test]
fn tokens_need_keys() {
    let refused =
        run_klamm(&["dev", "--listen", "127.0.0.1:0", "-c", "sasl.enabled.mechanisms=OAUTHBEARER"], &[]);
    assert!(
        !refused.status.success() && refused.stderr.contains("needs sasl.oauthbearer.jwks"),
        "{}",
        refused.stderr
    );
}
