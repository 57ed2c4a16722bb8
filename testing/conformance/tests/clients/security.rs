//! Each client through TLS: with its certificate, and with every SASL mechanism that it has; as a user who may, and as one who may not.

use std::{
    fs,
    process::Command,
    time::{Duration, SystemTime},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use klamm_conformance::{Client, Finished, Raw, Read, Record, Server, TempDir, Tool, offsets_from, unique};
use klamm_protocol::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ErrorCode, ExpireDelegationTokenRequest,
    MetadataRequest, RenewDelegationTokenRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use klamm_testing::Issuer;
use serde_json::{Value, json};

const DENIED: i64 = 29;

with_each_client!(check);

/// A broker that knows the user `alice`, who may do everything to topics that begin with `mine`.
struct Secure {
    _server: Server,
    certificates: TempDir,
    issuer: Issuer,
    /// Where clients log in, where they show certificates, and where they log in without TLS.
    addresses: Vec<String>,
}

impl Secure {
    fn start() -> Self {
        let certificates = TempDir::new();
        let file = |name: &str| certificates.file(name).display().to_string();
        klamm(&["cert", "dev", "--user", "alice", "--out", &certificates.path().display().to_string()]);
        let both = [fs::read(file("client.key")), fs::read(file("client.pem"))].map(Result::unwrap).concat();
        fs::write(file("both.pem"), both).unwrap();
        let issuer = Issuer::default();
        fs::write(file("keys.json"), issuer.keys()).unwrap();
        let server = Server::start_on(
            "SASL_SSL://127.0.0.1:0,SSL://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
            &[
                "-c",
                &format!("ssl.certificate.location={}", file("broker.pem")),
                "-c",
                &format!("ssl.key.location={}", file("broker.key")),
                "-c",
                &format!("ssl.ca.location={}", file("ca.pem")),
                "-c",
                "ssl.client.auth=requested",
                "-c",
                "ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/",
                "-c",
                "sasl.first.user=admin:secret",
                "-c",
                &format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", file("keys.json")),
                "-c",
                "sasl.oauthbearer.expected.audience=klamm",
                "-c",
                Issuer::SETTING,
                "-c",
                "sasl.oauthbearer.shared.users=alice",
            ],
        );
        let addresses: Vec<_> = server.addr().split(',').map(str::to_owned).collect();
        let first = addresses[0].as_str();
        let ca = file("ca.pem");
        let admin = |words: &[&str]| {
            klamm(&[words, &["-b", first, "--as", "admin:secret", "--tls-ca", &ca]].concat())
        };
        admin(&["user", "set", "alice", "--password", "wonderland"]);
        admin(&["acl", "allow", "alice", "all", "topic:mine*"]);
        // librdkafka wants a group even where it needs none.
        admin(&["acl", "allow", "alice", "read", "group:none"]);
        admin(&["acl", "allow", "alice", "idempotentwrite", "cluster"]);

        Self { _server: server, certificates, issuer, addresses }
    }

    fn file(&self, name: &str) -> String {
        self.certificates.file(name).display().to_string()
    }

    fn by_password(&self, mechanism: &str, password: &str) -> Value {
        json!({"ca": self.file("ca.pem"), "mechanism": mechanism, "user": "alice", "password": password})
    }

    /// With a token that alice made for it.
    fn by_delegation(&self) -> Value {
        let mut raw = Raw::connect(&self.addresses[2]);
        raw.call(1, &SaslHandshakeRequest { mechanism: "PLAIN".into() });
        let known =
            raw.call(2, &SaslAuthenticateRequest { auth_bytes: (&b"\0alice\0wonderland"[..]).into() });
        assert_eq!(known.error_code, ErrorCode::NONE);
        let made = raw.call(3, &CreateDelegationTokenRequest { max_lifetime_ms: -1, ..Default::default() });
        assert_eq!((made.error_code, &*made.principal_name), (ErrorCode::NONE, "alice"));
        let renewed = RenewDelegationTokenRequest { hmac: made.hmac.clone(), renew_period_ms: 3_600_000 };
        assert!(raw.call(2, &renewed).expiry_timestamp_ms < made.expiry_timestamp_ms);
        let response = raw.call(3, &DescribeDelegationTokenRequest { owners: None });
        assert!(response.tokens.iter().any(|token| token.hmac == made.hmac));
        let gone = raw.call(3, &CreateDelegationTokenRequest { max_lifetime_ms: -1, ..Default::default() });
        let ended =
            raw.call(2, &ExpireDelegationTokenRequest { hmac: gone.hmac.clone(), expiry_time_period_ms: -1 });
        assert_eq!(ended.error_code, ErrorCode::NONE);
        let again = raw.call(2, &ExpireDelegationTokenRequest { hmac: gone.hmac, expiry_time_period_ms: -1 });
        assert_eq!(again.error_code, ErrorCode::DELEGATION_TOKEN_NOT_FOUND);
        let password = BASE64_STANDARD.encode(&*made.hmac);
        json!({"ca": self.file("ca.pem"), "mechanism": "SCRAM-SHA-256", "user": made.token_id, "password": password, "isToken": true})
    }

    /// With a token. Java reads it from a file.
    fn by_token(&self, expires_in_s: i64) -> Value {
        let now_s = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() as i64;
        let claims = json!({"sub": "alice", "aud": "klamm", "scope": "kafka", "iat": now_s - 60, "exp": now_s + expires_in_s});
        let token = self.issuer.token(&claims.to_string());
        fs::write(self.file("token"), &token).unwrap();
        let file = format!("file://{}", self.file("token"));
        json!({"ca": self.file("ca.pem"), "mechanism": "OAUTHBEARER", "user": "alice", "token": token, "tokenFile": file})
    }

    fn by_certificate(&self) -> Value {
        let [certificate, key, both] = ["client.pem", "client.key", "both.pem"].map(|name| self.file(name));
        json!({"ca": self.file("ca.pem"), "certificate": certificate, "key": key, "both": both})
    }
}

fn klamm(words: &[&str]) {
    let Finished { status, stderr, .. } = klamm_conformance::run_klamm(words, &[]);
    assert!(status.success(), "klamm {}: {stderr}", words.join(" "));
}

fn check(tool: Tool) {
    let broker = Secure::start();
    let [by_login, by_certificate, _] = &broker.addresses[..] else { panic!("three listeners") };
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        works(tool, by_login, &broker.by_password(mechanism, "wonderland"));
    }
    works(tool, by_certificate, &broker.by_certificate());
    // The others have no delegation tokens.
    if matches!(tool, Tool::Java | Tool::FranzGo) {
        works(tool, by_login, &broker.by_delegation());
    }
    // It has no OAUTHBEARER.
    if tool != Tool::Rust {
        works(tool, by_login, &broker.by_token(600));
    }
    // The others give up after the same refusal.
    if tool == Tool::Java {
        let mut stranger = Client::start_as(tool, by_login, &broker.by_password("PLAIN", "guessed"));
        stranger.try_call(json!({"do": "metadata"})).expect_err("the password is wrong");
    }
}

fn works(tool: Tool, address: &str, login: &Value) {
    let mut client = Client::start_as(tool, address, login);
    let (topic, records) = (unique("mine"), Record::text(20, "security"));
    client.call(json!({"do": "create", "topic": topic, "partitions": 1}));
    client.produce(&topic, &records, json!({"compression": "none", "acks": "all", "idempotence": true}));
    let read: Vec<Read> = client.consume(&topic, "earliest", records.len());
    assert_eq!(read, offsets_from(0, &records), "{tool:?} as {login}");
    let refusal = client.try_call(json!({"do": "create", "topic": unique("other"), "partitions": 1}));
    let refusal = refusal.expect_err("alice may not make it");
    assert_eq!(refusal.code, Some(DENIED), "{tool:?} as {login}: {}", refusal.error);
}

#[test]
#[ignore = "needs clients: ./test main"]
fn kafkas_tools_log_in() {
    let broker = Secure::start();
    let by_password = |mechanism: &str, module: &str, user: &str, password: &str| {
        let module = format!("org.apache.kafka.common.security.{module}LoginModule");
        (
            0,
            format!(
                "SASL_SSL\nsasl.mechanism={mechanism}\nsasl.jaas.config={module} required username={user} password={password};"
            ),
        )
    };
    let tool = |(listener, login): &(usize, String), class: &str, words: &str| {
        let settings = format!(
            "ssl.truststore.type=PEM\nssl.truststore.location={}\nsecurity.protocol={login}",
            broker.file("ca.pem")
        );
        fs::write(broker.file("settings"), settings).unwrap();
        let mut command = Command::new(klamm_testing::in_repository("testing/conformance/oracle/kafka"));
        command.args([
            "tool",
            &format!("org.apache.kafka.tools.{class}"),
            "--bootstrap-server",
            &broker.addresses[*listener],
        ]);
        command.args(["--command-config", &broker.file("settings")]).args(words.split(' '));
        let done = klamm_conformance::run(command, vec![], Duration::from_secs(180));
        String::from_utf8_lossy(&done.stdout).into_owned() + &done.stderr
    };
    let says = |output: String, wanted: &str| assert!(output.contains(wanted), "{output}");
    let admin = by_password("SCRAM-SHA-512", "scram.Scram", "admin", "secret");
    let by_certificate =
        (1, format!("SSL\nssl.keystore.type=PEM\nssl.keystore.location={}", broker.file("both.pem")));
    says(
        tool(
            &by_password("PLAIN", "plain.Plain", "alice", "wonderland"),
            "TopicCommand",
            "--create --topic other",
        ),
        "TopicAuthorizationException",
    );
    says(
        tool(&admin, "AclCommand", "--add --allow-principal User:alice --producer --topic other"),
        "Adding ACLs",
    );
    says(tool(&by_certificate, "TopicCommand", "--create --topic other"), "Created topic other");
    says(
        tool(
            &by_password("SCRAM-SHA-256", "scram.Scram", "admin", "secret"),
            "AclCommand",
            "--list --topic other",
        ),
        "operation=WRITE",
    );
}

#[test]
#[ignore = "needs clients: ./test main"]
fn expired_and_unsigned_tokens_are_refused() {
    let broker = Secure::start();
    let token = |expires_in_s| broker.by_token(expires_in_s)["token"].as_str().unwrap().to_owned();
    // The header {"alg":"none"}.
    let unsigned = format!("eyJhbGciOiJub25lIn0.{}.", token(600).split('.').nth(1).unwrap());
    for (token, is_good) in [(token(600), true), (token(-600), false), (unsigned, false)] {
        let mut raw = Raw::connect(&broker.addresses[2]);
        raw.call(1, &SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() });
        raw.call(
            2,
            &SaslAuthenticateRequest {
                auth_bytes: format!("n,,\x01auth=Bearer {token}\x01\x01").into_bytes().into(),
            },
        );
        assert_eq!(raw.try_call(9, &MetadataRequest::default()).is_some(), is_good, "{token}");
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn deleting_a_user_revokes_its_delegation_tokens() {
    let secure = Secure::start();
    let address = secure.addresses[2].as_str();
    let admin = |words: &[&str]| klamm(&[words, &["-b", address, "--as", "admin:secret"]].concat());
    let tokens_with_new_password = || {
        admin(&["user", "set", "alice", "--password", "new"]);
        let mut raw = Raw::connect(address);
        raw.call(1, &SaslHandshakeRequest { mechanism: "PLAIN".into() });
        raw.call(2, &SaslAuthenticateRequest { auth_bytes: (&b"\0alice\0new"[..]).into() });
        raw.call(3, &DescribeDelegationTokenRequest { owners: None }).tokens.len()
    };
    secure.by_delegation();
    assert_eq!(tokens_with_new_password(), 1);
    admin(&["user", "delete", "alice"]);
    assert_eq!(tokens_with_new_password(), 0);
}
