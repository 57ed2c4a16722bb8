//! Authentication on a broker that has the environment of a Kafka container.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    process::Command,
    time::{Duration, Instant},
};

use klamm::{
    Env,
    client::{Client, ConfigOwner, ErrorCode, Login, Options, TokenSource},
};
use klamm_security::Mechanism;
use klamm_testing::{Issuer, Process, TempDir, free_address};

use super::{LIMIT, klamm, run};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: Option<Mechanism> = Some(Mechanism::Sha512);

/// A broker's directory and addresses: the SASL listeners A, B and C, the listener OPEN without SASL, and HTTP.
struct Container {
    folder: TempDir,
    addresses: [String; 5],
}

impl Container {
    fn new() -> Self {
        Self { folder: TempDir::new(), addresses: [(); 5].map(|()| free_address()) }
    }

    fn command(&self, words: &[&str], variables: &[(&str, &str)]) -> Command {
        let [a, b, c, open, http] = &self.addresses;
        let mut command = klamm();
        command.args(words).env("KLAMM_KAFKA_ENV", "true").env("KLAMM_DATA", self.folder.file("data"));
        command
            .env("KLAMM_HTTP", http)
            .env("KAFKA_LISTENERS", format!("A://{a},B://{b},C://{c},OPEN://{open}"));
        let map = "A:SASL_PLAINTEXT,B:SASL_PLAINTEXT,C:SASL_PLAINTEXT,OPEN:PLAINTEXT";
        command.env("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", map).envs(variables.iter().copied());
        command
    }

    fn start(&self, variables: &[(&str, &str)]) -> Process {
        let log = fs::File::create(self.folder.file("log")).unwrap();
        let mut broker = Process::spawn(self.command(&["serve"], variables).stderr(log)).unwrap();
        broker.ready(LIMIT).unwrap_or_else(|error| panic!("{error}: {}", self.log()));
        broker
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.file("log")).unwrap()
    }

    /// Writes a JAAS file, and returns the value of `KAFKA_OPTS` that names it.
    fn jaas(&self, text: &str) -> String {
        fs::write(self.folder.file("jaas.conf"), text).unwrap();
        format!("-Xmx1g -Djava.security.auth.login.config={}", self.folder.file("jaas.conf").display())
    }

    fn client(&self, listener: usize, login: Option<Login>) -> Client {
        Client::new(
            Env::os(),
            Options { bootstrap: vec![self.addresses[listener].clone()], login, ..Options::default() },
        )
    }

    /// Returns the names of the SASL listeners on which the client from `client` can authenticate.
    async fn admitting(&self, client: impl Fn(usize) -> Client) -> String {
        let mut names = String::new();
        for (listener, name) in "ABC".chars().enumerate() {
            match client(listener).topics().await {
                Ok(_) => names.push(name),
                Err(error) => {
                    assert_eq!(error.code(), Some(ErrorCode::SASL_AUTHENTICATION_FAILED), "{error}")
                }
            }
        }
        names
    }

    async fn listeners_accepting(&self, user: &str, password: &str, mechanism: Option<Mechanism>) -> String {
        self.admitting(|listener| self.client(listener, Some(login(user, password, mechanism)))).await
    }

    /// Returns true if the HTTP listener accepts a login with this JSON body.
    fn http_admits(&self, json: &str) -> bool {
        let mut stream = TcpStream::connect(&self.addresses[4]).unwrap();
        let head = "POST /api/v1/session HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json";
        write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{json}", json.len()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 20") || response.starts_with("HTTP/1.1 401"), "{response}");
        response.starts_with("HTTP/1.1 20")
    }
}

fn login(user: &str, password: &str, mechanism: Option<Mechanism>) -> Login {
    Login { user: user.to_owned(), password: password.to_owned(), mechanism }
}

#[tokio::test]
async fn jaas_users_log_in_where_they_do_in_kafka() {
    let container = Container::new();
    let own = format!(r#"{PLAIN} username="own" password="hunter2" user_ann="hunter2, a";"#);
    let options = container.jaas(&format!(
        r#"KafkaServer {{ {PLAIN} user_cy="hunter2\"c"; }}; b.KafkaServer {{ {PLAIN} user_bo="hunter2b"; }};"#
    ));
    let variables = [
        ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN,SCRAM-SHA-512"),
        ("KAFKA_OPTS", &options),
        ("KLAMM_SASL_FIRST_USER", "stored:hunter2"),
        ("KLAMM_LOG", "debug"),
        ("KAFKA_LISTENER_NAME_A_PLAIN_SASL_JAAS_CONFIG", &own),
    ];
    let broker = container.start(&variables);
    for (user, password, mechanism, listeners) in [
        ("ann", "hunter2, a", None, "A"),
        ("bo", "hunter2b", None, "B"),
        ("cy", "hunter2\"c", None, "C"),
        ("ann", "hunter2b", None, ""),
        ("ann", "hunter2, a", SCRAM, ""),
        ("own", "hunter2", None, ""),
        ("stored", "hunter2", None, ""),
        ("stored", "hunter2", SCRAM, "ABC"),
    ] {
        assert_eq!(container.listeners_accepting(user, password, mechanism).await, listeners, "{user}");
    }
    assert!(container.http_admits(r#"{"user":"cy","password":"hunter2\"c"}"#));
    assert!(!container.http_admits(r#"{"user":"bo","password":"hunter2b"}"#));

    // Without an authorizer, everyone may do everything.
    let (_, err, succeeded) = run(klamm().args(["topic", "create", "t", "-b", &container.addresses[3]]), b"");
    assert!(succeeded, "{err}");
    let ann = container.client(0, Some(login("ann", "hunter2, a", None)));
    let described = format!("{:?}", ann.configs(&ConfigOwner::Broker(1)).await.unwrap());
    let (printed, ..) = run(&mut container.command(&["config", "print"], &variables), b"");
    for text in [described, printed, container.log()] {
        assert!(!text.is_empty() && !text.contains("hunter2"), "{text}");
    }

    drop(broker);
    let _broker = container.start(&variables[..4]);
    assert_eq!(container.listeners_accepting("ann", "hunter2, a", None).await, "");
    assert_eq!(container.listeners_accepting("cy", "hunter2\"c", None).await, "AC");
}

#[tokio::test]
async fn bitnami_users_get_their_permissions_from_the_authorizer() {
    for allows_everyone in [false, true] {
        let container = Container::new();
        let _broker = container.start(&[
            ("KAFKA_CLIENT_USERS", "ann,bo"),
            ("KAFKA_CLIENT_PASSWORDS", "a,b"),
            ("KAFKA_CFG_AUTHORIZER_CLASS_NAME", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("KAFKA_CFG_SUPER_USERS", "User:other; User:ann"),
            ("KAFKA_CFG_ALLOW_EVERYONE_IF_NO_ACL_FOUND", &allows_everyone.to_string()),
        ]);
        assert_eq!(container.listeners_accepting("bo", "b", None).await, "ABC");
        let creates = |topic: &str, listener: usize, more: &[&str]| {
            run(
                klamm().args(["topic", "create", topic, "-b", &container.addresses[listener]]).args(more),
                b"",
            )
            .2
        };
        let allowed =
            [creates("a", 0, &["--as", "ann:a"]), creates("b", 0, &["--as", "bo:b"]), creates("c", 3, &[])];
        assert_eq!(allowed, [true, allows_everyone, allows_everyone]);
    }
}

#[tokio::test]
async fn each_listener_checks_its_own_audience() {
    let (container, issuer) = (Container::new(), Issuer::default());
    fs::write(container.folder.file("keys.json"), issuer.keys()).unwrap();
    let _broker = container.start(&[
        ("KAFKA_SASL_ENABLED_MECHANISMS", "OAUTHBEARER"),
        (
            "KAFKA_SASL_OAUTHBEARER_JWKS_ENDPOINT_URL",
            &format!("file://{}", container.folder.file("keys.json").display()),
        ),
        ("KAFKA_SASL_OAUTHBEARER_EXPECTED_ISSUER", "me"),
        ("KAFKA_LISTENER_NAME_A_OAUTHBEARER_SASL_OAUTHBEARER_EXPECTED_AUDIENCE", "a"),
        ("KAFKA_LISTENER_NAME_B_SASL_OAUTHBEARER_EXPECTED_AUDIENCE", "a,b"),
        ("KAFKA_LISTENER_NAME_C_SASL_OAUTHBEARER_EXPECTED_AUDIENCE", "a,b"),
    ]);
    let token = |claim: &str| issuer.token(&format!(r#"{{"sub":"ann",{claim}"exp":9000000000}}"#));
    let admitting = |token: String| {
        container.admitting({
            let container = &container;
            move |listener| container.client(listener, None).with_token(TokenSource::fixed(token.clone()))
        })
    };
    // The broker loads the JWKS keys after it has started, so retry.
    let deadline = Instant::now() + LIMIT;
    while admitting(token(r#""aud":"a","#)).await != "ABC" {
        assert!(Instant::now() < deadline, "{}", container.log());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(admitting(token(r#""aud":"b","#)).await, "BC");
    assert_eq!(admitting(token("")).await, "");
    assert!(!container.http_admits(&format!(r#"{{"token":"{}"}}"#, token(""))));
}

#[test]
fn an_unsupported_jaas_file_fails_the_startup() {
    let container = Container::new();
    for (text, message) in [
        ("KafkaServer {\n com.example.Ldap required password=\"hunter2\"; };".to_owned(), "line 2"),
        (format!("a.KafkaServer {{ {PLAIN} user_a=\"hunter2\"; }};"), "b.KafkaServer"),
    ] {
        let variables = [("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN"), ("KAFKA_OPTS", &container.jaas(&text))];
        let log = fs::File::create(container.folder.file("log")).unwrap();
        assert!(
            Process::spawn(container.command(&["serve"], &variables).stderr(log))
                .unwrap()
                .ready(LIMIT)
                .is_err()
        );
        let log = container.log();
        assert!(log.contains(message) && log.contains("KAFKA_OPTS") && !log.contains("hunter2"), "{log}");
    }
}

#[test]
fn a_properties_file_uses_the_jaas_file_from_kafka_opts() {
    let folder = TempDir::new();
    let file = folder.file("server.properties");
    fs::write(&file, "listeners=SASL_PLAINTEXT://localhost:0\nsasl.enabled.mechanisms=PLAIN").unwrap();
    let mut print = klamm();
    print.args(["config", "print", "--config"]).arg(file);
    let (out, err, _) = run(print.env("KAFKA_OPTS", "-Djava.security.auth.login.config=/jaas.conf"), b"");
    assert!(
        out.lines().any(|line| line.starts_with("sasl.jaas.location") && line.contains("/jaas.conf")),
        "{err}"
    );
}
