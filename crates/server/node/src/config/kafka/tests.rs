//! Tests of the translation of Kafka's settings, from files and from the environment.

mod classes;

use super::*;
use crate::{Config, config::Inputs};

const SERVER_PROPERTIES: &str = "\
# The file that comes with Kafka
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
advertised.listeners=PLAINTEXT://kafka.example.com:9092,CONTROLLER://kafka.example.com:9093
log.dirs=/tmp/kraft-combined-logs,\\
    /second
num.partitions = 3
offsets.topic.replication.factor=1
my.own=x
";

#[test]
fn keys_of_listeners_apply() {
    let applies = |scope| {
        matches!(
            translate(&format!("listener.name.{scope}.connections.max.reauth.ms=1000"))[0].fate,
            Fate::Applies { .. }
        )
    };
    assert_eq!(["sasl_ssl", "sasl_ssl.oauthbearer", "controller"].map(applies), [true, false, false]);
}

#[test]
fn translation_loads_as_a_configuration() {
    let lines: Vec<_> = translate(SERVER_PROPERTIES).iter().map(ToString::to_string).collect();
    assert_eq!(
        lines,
        [
            "# process.roles=broker,controller has no effect: each broker can be the controller",
            "\"node.id\" = 1",
            "\"listen\" = \"PLAINTEXT://0.0.0.0:9092\" # listeners",
            "\"advertised.address\" = \"PLAINTEXT://kafka.example.com:9092\" # advertised.listeners",
            "\"data\" = \"/tmp/kraft-combined-logs\" # log.dirs",
            "\"store\" = \"file:/tmp/kraft-combined-logs,file:/second\" # log.dirs",
            "\"num.partitions\" = 3",
            "# offsets.topic.replication.factor=1 has no effect: offsets are kept with the metadata of groups",
            "# my.own=… has no effect: Klamm has no such setting",
        ]
    );
    let file = lines.join("\n") + "\ninsecure = true\n";
    let inputs = Inputs { file: Some(("klamm.toml".into(), file)), ..Inputs::default() };
    let config = Config::load(&inputs).unwrap();
    assert_eq!((config.num_partitions, config.listen.as_str()), (3, "PLAINTEXT://0.0.0.0:9092"));
}

/// Loads a configuration from space-separated environment variables.
fn load(variables: &str) -> Result<Config, String> {
    let pairs = variables.split(' ').chain(["KLAMM_INSECURE=true"]).filter_map(|pair| pair.split_once('='));
    let environment: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let container = Container::new(None, &environment);
    container.load(&Inputs { environment, ..Inputs::default() }).map_err(|error| error.to_string())
}

#[test]
fn usual_environments_apply() {
    let check = |variables: &str, key: &str, value: &str| {
        assert_eq!(load(variables).unwrap().get(key).unwrap(), value, "{variables}");
    };
    let confluent = "KAFKA_BROKER_ID=1 KAFKA_NODE_ID=1 KAFKA_ZOOKEEPER_CONNECT=z:2181 KAFKA_JMX_PORT=9101 \
        KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://broker:29092,host://localhost:9092 KAFKA_AUTHORIZER_CLASS_NAME= \
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT KAFKA_SECURITY_INTER_BROKER_PROTOCOL=PLAINTEXT";
    check(confluent, "listen", "PLAINTEXT://0.0.0.0:29092,HOST://0.0.0.0:9092");
    check("KAFKA_GROUP_CONSUMER_MIGRATION_POLICY=DISABLED", "group.consumer.migration.policy", "disabled");
    let bitnami = "KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://:9092,RAFT://:9093 KAFKA_CFG_CONTROLLER_LISTENER_NAMES=RAFT \
        KAFKA_CFG_ADVERTISED_LISTENERS=SASL_PLAINTEXT://:9092 KAFKA_ENABLE_KRAFT=yes";
    check(bitnami, "listen", "SASL_PLAINTEXT://0.0.0.0:9092");
    let pem = "KAFKA_LISTENERS=SSL://:1 KAFKA_SSL_KEYSTORE_TYPE=PEM KAFKA_SSL_KEYSTORE_LOCATION=own.pem \
        KAFKA_SSL_TRUSTSTORE_TYPE=PEM KAFKA_SSL_TRUSTSTORE_LOCATION=ca.pem KAFKA_SSL_CLIENT_AUTH=REQUIRED";
    check(pem, "ssl.key.location", "own.pem");
    check(pem, "ssl.client.auth", "required");
    check("KAFKA_AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer", "authorization", "acls");
    check(
        "KAFKA_NUM_PARTITIONS=2 KLAMM_NUM_PARTITIONS=3 KAFKA_TLS_SERVICE_HOST=10.0.0.1",
        "num.partitions",
        "3",
    );
}

#[test]
fn each_key_of_kafka_applies_or_has_a_reason() {
    let keys = include_str!("keys.txt").lines().filter(|line| !line.starts_with('#'));
    for key in keys {
        match fate(key, "1") {
            Fate::Applies { .. } => {}
            Fate::Unfit { expected } => assert_ne!(expected, security::UNKNOWN_SETTING_ADVICE, "{key}"),
            Fate::Ignored(_) if security::is_security_key(key) => {}
            // Klamm has this key, and ignores only the values that name a class.
            Fate::Ignored(_) if key == "group.streams.assignors" => {
                assert!(matches!(fate(key, "sticky"), Fate::Applies { .. }));
            }
            Fate::Ignored(reason) => {
                assert_ne!(reason, UNKNOWN_KEY_REASON, "{key}");
                let refusal = Config::default().change(key, "1").expect_err(key).to_string();
                assert!(refusal.contains(reason), "Klamm's own layers give the reason too: {refusal}");
            }
        }
    }
}

#[test]
fn tls_lists_keep_only_supported_entries() {
    let suites = "TLS_RSA_WITH_AES_128_CBC_SHA, TLS_AES_128_GCM_SHA256";
    for (key, given, applied, is_reported) in [
        ("ssl.enabled.protocols", "TLSv1.3", "TLSv1.3", false),
        ("ssl.enabled.protocols", "TLSv1.2,TLSv1.1,TLSv1", "TLSv1.2", true),
        ("listener.name.ssl.ssl.cipher.suites", suites, "TLS_AES_128_GCM_SHA256", true),
    ] {
        let all = translate(&format!("{key}={given}"));
        assert_eq!(all[0].fate, Fate::Applies { key: key.to_owned(), value: applied.to_owned() });
        assert_eq!(all.iter().any(|one| matches!(one.fate, Fate::Ignored(_))), is_reported, "{given}");
    }
}

#[test]
fn security_variables_are_never_dropped() {
    for variables in [
        "KAFKA_OPTS=-Djava.security.auth.login.config=https://hunter2",
        "KAFKA_LISTENER_NAME_A_PLAIN_SASL_JAAS_CONFIG=com.example.Module\nrequired\nuser_a=hunter2;",
        "KAFKA_CLIENT_PASSWORDS=hunter2,x KAFKA_LISTENERS=SASL_PLAINTEXT://:1",
        "KAFKA_SSL_KEYSTORE_FILENAME=broker.jks",
        "KAFKA_SSL_ENABLED_PROTOCOLS=TLSv1.1",
        "KAFKA_SSL_CIPHER_SUITES=TLS_RSA_WITH_AES_128_CBC_SHA",
        "KAFKA_SSL_CLIENT_AUTH=true",
        "KAFKA_SASL_ENABLED_MECHANISMS=DIGEST-MD5",
        "KAFKA_LISTENER_NAME_A_OAUTHBEARER_SASL_OAUTHBEARER_EXPECTED_AUDIENCE=us",
        "KAFKA_AUTHORIZER_CLASS_NAME=com.example.Authorizer",
        "KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME=com.example.Policy",
        "KAFKA_LISTENERS=SASL_SSL://no-port",
        "KAFKA_LISTENERS=A://:1 KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:SASL_PLAINTEXT KLAMM_LISTEN=PLAINTEXT://a:1",
    ] {
        let error = load(variables).expect_err(variables);
        assert!(
            error.contains(variables.split('=').next().unwrap()) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn no_broker_starts_from_a_file_with_refused_settings() {
    for text in [
        "ssl.engine.factory.class=hunter2",
        "\u{feff}ssl.engine.factory.class hunter2",
        "# comment\rssl.engine.factory.class : hunter2\\",
        "my.folder=C:\\\\\nssl.engine.factory.class=hunter2",
    ] {
        let lines: Vec<_> = translate(text).iter().map(ToString::to_string).collect();
        assert!(!lines.concat().contains("hunter2"), "{lines:?}");
        let inputs = Inputs { file: Some(("klamm.toml".into(), lines.join("\n"))), ..Inputs::default() };
        let error = Config::load(&inputs).expect_err(text).to_string();
        assert!(error.contains("unsupported.ssl.engine.factory.class"), "{error}");
    }
}

#[test]
fn escapes_are_read_as_java_reads_them() {
    for (line, key, value) in [
        (r"super.users=User\:CN\=app,O\=Acme\\, Inc.", "super.users", r"User:CN=app,O=Acme\, Inc."),
        (r"rules=RULE:^CN=(\\w+)$/$1/,DEFAULT", "rules", r"RULE:^CN=(\w+)$/$1/,DEFAULT"),
        (r"a\=b\ c\\ : \u00fc\uD83D\uDE00\tx\w\ ", r"a=b c\", "ü😀\txw"),
    ] {
        let read = &translate(line)[0];
        assert_eq!((&*read.key, &*read.value), (key, value));
    }
    let environment = [("KAFKA_SUPER_USERS".to_owned(), r"User:O=Acme\\, Inc.".to_owned())];
    assert_eq!(Container::new(None, &environment).get("super.users").unwrap(), r"User:O=Acme\, Inc.");
}

#[test]
fn malformed_escapes_block_and_newlines_stay_escaped() {
    for bad in [r"\u12", r"\u12xy", r"\uD83D"] {
        let refusal = translate(&format!("super.users=User:{bad}"))[0].refusal();
        assert!(refusal.is_some_and(|reason| reason.contains("hexadecimal")), "{bad}");
    }
    assert_eq!(translate(r"my\nown=x\ninsecure\=true")[0].to_string().lines().count(), 1);
}
