//! Access that is taken away ends on every broker, and secrets stay out of logs and described configurations.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use klamm_protocol::{
    CreateDelegationTokenRequest, ErrorCode, IncrementalAlterConfigsRequest, Request,
    SaslAuthenticateRequest, SaslHandshakeRequest, encode_request_frame,
    incremental_alter_configs::AlterConfigsResource,
};
use klamm_testing::{Broker, Issuer, Launched, TempDir, servers::free_port};

use crate::upgrading::{Site, wait_for_text};

const LOGINS: &str = "-c listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT -c sasl.first.user=admin:pw -c sasl.initial.users=alice:pw,bob:pw";
const NOT_ALLOWED: ErrorCode = ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED;

struct Connection(TcpStream);

impl Connection {
    fn open(address: &str) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        Self(stream)
    }

    fn log_in(broker: &Broker, mechanism: &str, message: &str) -> Self {
        let mut connection = Self::open(&broker.address);
        assert!(connection.call(&SaslHandshakeRequest { mechanism: mechanism.into() }).is_ok());
        assert!(
            connection
                .call(&SaslAuthenticateRequest { auth_bytes: message.as_bytes().to_vec().into() })
                .is_ok()
        );
        connection
    }

    /// Sends a request with a very long client id, and returns the first two bytes of the response.
    fn call(&mut self, request: &impl Request) -> ErrorCode {
        self.0
            .write_all(&encode_request_frame(1, 1, Some(&"c".repeat(30_000)), request).unwrap().concat())
            .unwrap();
        let mut length = [0; 4];
        self.0.read_exact(&mut length).unwrap();
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut frame).unwrap();
        ErrorCode(i16::from_be_bytes([frame[4], frame[5]]))
    }

    fn create_token(&mut self) -> ErrorCode {
        self.call(&CreateDelegationTokenRequest { max_lifetime_ms: -1, ..Default::default() })
    }

    fn read_until_closed(mut self) -> String {
        let mut text = String::new();
        self.0.read_to_string(&mut text).expect("the broker closes it");
        text
    }
}

fn http(broker: &Broker, target: &str, header: &str, body: &str) -> String {
    let (mut connection, length) = (Connection::open(&broker.http), body.len());
    let request = format!(
        "{target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{header}\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    connection.0.write_all(request.as_bytes()).unwrap();
    connection.read_until_closed()
}

fn status(broker: &Broker, header: &str) -> String {
    http(broker, "GET /api/v1/topics", header, "")[9..12].to_owned()
}

fn cookie(broker: &Broker, login: &str) -> String {
    let response = http(broker, "POST /api/v1/session", "Content-Type: application/json", login);
    let line = response.lines().find_map(|line| line.strip_prefix("set-cookie: ")).expect(&response);
    format!("Cookie: {}", line.split(';').next().unwrap())
}

#[test]
fn the_initial_users_log_in_at_each_broker_as_soon_as_it_is_ready() {
    let site = Site::replicated(3);
    let log_in = |launched: Launched| {
        let broker = launched.ready();
        Connection::log_in(&broker, "PLAIN", "\0admin\0pw");
        broker
    };
    let launched = [1, 2, 3].map(|id| site.launch(id, LOGINS));
    thread::scope(|scope| {
        launched.map(|one| scope.spawn(move || log_in(one))).map(|login| login.join().unwrap())
    });
}

#[test]
fn a_revoked_user_loses_all_logins_on_all_brokers() {
    let (issuer, folder, site) = (Issuer::default(), TempDir::new(), Site::replicated(3));
    fs::write(folder.file("keys"), issuer.keys()).unwrap();
    let keys = format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", folder.file("keys").display());
    let tokens = format!("-c {keys} -c {} -c sasl.oauthbearer.shared.users=alice", Issuer::SETTING);
    let flags = format!("{LOGINS} {tokens} -c klamm.fencing.timeout.ms=30s");
    let brokers = [1, 2, 3].map(|id| site.launch(id, &flags)).map(Launched::ready);
    let new_token = || {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        issuer.token(&format!(r#"{{"sub":"alice","iat":{now},"exp":{}}}"#, now + 3600))
    };
    let (token, admin) = (new_token(), |line: &str| brokers[0].run(&format!("klamm --as admin:pw {line}")));
    let headers =
        [format!("Authorization: Bearer {token}"), cookie(&brokers[1], &format!(r#"{{"token":"{token}"}}"#))];
    assert!(headers.iter().all(|header| status(&brokers[2], header) == "200"));
    let mut bearer =
        Connection::log_in(&brokers[2], "OAUTHBEARER", &format!("n,,\x01auth=Bearer {token}\x01\x01"));
    let [mut alice, mut bob] = ["\0alice\0pw", "\0bob\0pw"]
        .map(|login| brokers.each_ref().map(|one| Connection::log_in(one, "PLAIN", login)));
    assert_eq!([bearer.create_token(), alice[1].create_token()], [NOT_ALLOWED, ErrorCode::NONE]);
    admin("role add shop alice bob");

    assert!(brokers[0].run("klamm --as bob:pw user revoke alice 2>&1 || true").contains("lacks the right"));
    assert!(admin("user revoke admin 2>&1 || true").contains("lock yourself out"));
    assert!(admin("user revoke alice").contains("1 delegation token(s) and 1 membership(s)"));
    assert!(alice.into_iter().chain([bearer]).all(|connection| connection.read_until_closed().is_empty()));
    assert!(brokers.iter().all(|broker| headers.iter().all(|header| status(broker, header) == "401")));
    assert!(!(admin("user list") + &admin("role list")).contains("alice"));
    wait_for_text("200", || status(&brokers[1], &format!("Authorization: Bearer {}", new_token())));

    assert_eq!(bob[2].create_token(), ErrorCode::NONE);
    brokers[0].run("echo other | klamm --as admin:pw user set bob");
    assert_eq!(bob.each_mut().map(Connection::create_token), [NOT_ALLOWED; 3]);
    admin("user delete bob");
    assert!(bob.into_iter().all(|connection| connection.read_until_closed().is_empty()));
    assert!(admin("user delete admin 2>&1 || true").contains("lock yourself out"));
}

#[test]
fn new_settings_end_sessions_and_turn_delegation_tokens_off() {
    let site = Site::new(LOGINS);
    let broker = site.start(1, "");
    let session = cookie(&broker, r#"{"user":"alice","password":"pw"}"#);
    broker.stop();
    for (flags, expected) in [
        ("-c klamm.delegation.tokens=disabled", ("200", ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED)),
        ("-c cluster.secret=another-secret", ("401", ErrorCode::NONE)),
    ] {
        let broker = site.start(1, flags);
        let created = Connection::log_in(&broker, "PLAIN", "\0alice\0pw").create_token();
        assert_eq!((status(&broker, &session).as_str(), created), expected);
        broker.stop();
    }
}

#[test]
fn the_log_has_no_secret_of_a_url_and_does_not_grow_with_client_ids() {
    let site = Site::new(LOGINS);
    let url = format!("http://hunter2@127.0.0.1:{}/keys", free_port());
    let broker = site.start(1, &format!("-c sasl.oauthbearer.jwks.endpoint.url={url}?api_key=hunter2 -c klamm.mirror.allowed.token.urls={url} -c {}", Issuer::SETTING));
    wait_for_text("can't read the token issuer's keys", || site.log(1));
    let described =
        http(&broker, "GET /api/v1/configs/details?broker=1", "Authorization: Basic YWRtaW46cHc=", "");
    assert!(described.contains("jwks.endpoint.url") && !described.contains("hunter2"), "{described}");

    let mut connection = Connection::log_in(&broker, "PLAIN", "\0admin\0pw");
    let group = |number| AlterConfigsResource {
        resource_type: 32,
        resource_name: format!("g{number}").into(),
        ..Default::default()
    };
    connection.call(&IncrementalAlterConfigsRequest {
        resources: (0..100).map(group).collect(),
        ..Default::default()
    });
    assert!(connection.create_token().is_ok());
    wait_for_text("delegation token changed", || site.log(1));
    let log = site.log(1);
    assert!(
        !log.contains("hunter2")
            && !log.contains("group configuration changed")
            && !log.contains(&"c".repeat(300))
    );
}
