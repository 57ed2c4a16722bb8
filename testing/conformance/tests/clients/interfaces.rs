//! HTTP and gRPC obey the rules of the Kafka listeners. `testing/conformance/sql/test_access.py` checks the same for SQL.

mod audit;
mod audit_coverage;
mod audit_topic;
mod browsers;
mod logins;
mod rights;
mod roles;
mod secured;
mod tenants;
mod wire;

use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use klamm_conformance::{Finished, Server, TempDir, run_klamm};
use klamm_testing::{Issuer, wait_until};
use serde_json::json;

use self::wire::Grpc;

const LIMIT: Duration = Duration::from_secs(60);

/// A broker with HTTP, gRPC, an identity provider, and the super user `admin`.
struct Fixture {
    server: Server,
    issuer: Issuer,
    _folder: TempDir,
}

impl Fixture {
    fn secured(settings: &[&str]) -> Self {
        Self::start("SASL_PLAINTEXT://127.0.0.1:0", settings)
    }

    fn open(settings: &[&str]) -> Self {
        Self::start("127.0.0.1:0", &[&["authorization=none"], settings].concat())
    }

    fn start(listen: &str, settings: &[&str]) -> Self {
        let (issuer, folder) = (Issuer::default(), TempDir::new());
        fs::write(folder.file("keys"), issuer.keys()).unwrap();
        let keys = format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", folder.file("keys").display());
        let common = [
            keys.as_str(),
            Issuer::SETTING,
            "sasl.oauthbearer.shared.users=admin,alice,carol",
            "sasl.oauthbearer.expected.audience=klamm",
            "sasl.first.user=admin:secret",
            "http=127.0.0.1:0",
            "grpc=127.0.0.1:0",
            "group.initial.rebalance.delay.ms=0",
        ];
        let arguments: Vec<_> = common.iter().chain(settings).flat_map(|setting| ["-c", *setting]).collect();
        let fixture = Self { server: Server::start_on(listen, &arguments), issuer, _folder: folder };
        wait_until("the provider's keys are read", || {
            let (status, body) = fixture.http(&fixture.token("admin"), "GET /api/v1/cluster");
            status == 200 || body.contains("tokens are not enabled")
        });
        fixture
    }

    fn address(&self, interface: &str) -> String {
        let log = self.server.whole_log();
        let (_, rest) = log.rsplit_once(&format!(" {interface}=")).expect("the start is logged");
        rest.split(' ').next().unwrap().to_owned()
    }

    fn token(&self, user: &str) -> String {
        self.token_for(user, 3600)
    }

    fn token_for(&self, user: &str, seconds: u64) -> String {
        let expires = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + seconds;
        format!(
            "Bearer {}",
            self.issuer.token(&json!({"sub": user, "aud": "klamm", "exp": expires}).to_string())
        )
    }

    /// `request` is `METHOD PATH [BODY]`.
    fn http(&self, login: &str, request: &str) -> (u16, String) {
        self.http_with(&["host: localhost", &format!("authorization: {login}")], request)
    }

    fn http_with(&self, headers: &[&str], request: &str) -> (u16, String) {
        wire::http(&self.address("http"), headers, request)
    }

    fn admin(&self, request: &str) -> String {
        let (status, body) = self.http(&self.token("admin"), request);
        assert!(status < 300, "{request}: {status} {body}");
        body
    }

    fn grpc(&self) -> Grpc {
        Grpc::connect(&self.address("grpc"))
    }

    /// Runs `klamm` as `admin`; the broker must be [`Self::secured`]. Words are separated by spaces.
    fn cli(&self, line: &str) -> Finished {
        let words: Vec<_> =
            ["-b", self.server.addr(), "--as", "admin:secret"].into_iter().chain(line.split(' ')).collect();
        run_klamm(&words, &[])
    }

    /// The topic `orders` with a record, and the group `billing` with an offset in it.
    fn with_orders(self) -> Self {
        self.admin(r#"POST /api/v1/topics {"name":"orders"}"#);
        self.admin(r#"POST /api/v1/topics/orders/records {"records":[{"value":"pen"}]}"#);
        self.admin(r#"POST /api/v1/groups/billing/reset {"topic":"orders","to":"earliest","execute":true}"#);
        self
    }

    /// `rights` are such as `read:topic describe:cluster`, each for all resources of its type.
    fn acls(&self, user: &str, permission: &str, rights: &str) {
        let rule = |right: &str| {
            let (operation, kind) = right.split_once(':').unwrap();
            let resource = if kind == "cluster" { kind.to_owned() } else { format!("{kind}:*") };
            json!({"principal": format!("User:{user}"), "permission": permission, "operation": operation, "resource": resource})
        };
        let rules: Vec<_> = rights.split_whitespace().map(rule).collect();
        self.admin(&format!("POST /api/v1/acls {}", json!(rules)));
    }
}

fn basic(login: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(login))
}
