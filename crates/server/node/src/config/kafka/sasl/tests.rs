//! Tests of the translation of Kafka's SASL settings.

use crate::{
    Config,
    config::{
        Inputs,
        kafka::{Container, Summary, translate},
    },
};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
/// Two listeners with SASL, and one without.
const LISTENERS: &str = "\
listeners=IN://localhost:1,SASL_PLAINTEXT://localhost:2,OPEN://localhost:3
listener.security.protocol.map=IN:SASL_PLAINTEXT,OPEN:PLAINTEXT
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512,OAUTHBEARER
";

/// Loads a configuration from a Kafka properties file and environment variables separated by `|`.
fn load(file: &str, variables: &str) -> Result<Config, String> {
    let pairs = variables.split('|').filter_map(|pair| pair.trim().split_once('='));
    let environment: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let container = Container::new(Some(("server.properties".as_ref(), file)), &environment);
    container.load(&Inputs { environment, ..Inputs::default() }).map_err(|error| error.to_string())
}

/// Returns the values of `key` for the two SASL listeners.
fn sasl_listener_values(config: &Config, key: &str) -> [String; 2] {
    ["IN", "SASL_PLAINTEXT"].map(|name| config.of_listener(name).get(key).unwrap())
}

fn translated(file: &str) -> String {
    translate(file).iter().map(|one| format!("{one}\n")).collect()
}

#[test]
fn keys_of_a_listener_apply_to_it_alone() {
    for (key, value) in [
        ("sasl.oauthbearer.expected.audience", "a,b"),
        ("sasl.oauthbearer.expected.issuer", "https://a"),
        ("sasl.oauthbearer.jwks.endpoint.url", "file:///keys"),
        ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "5000"),
        ("sasl.oauthbearer.sub.claim.name", "email"),
        ("sasl.oauthbearer.clock.skew.seconds", "5"),
    ] {
        let expected = [value.to_owned(), Config::default().get(key).unwrap()];
        let issuer = if key.ends_with("url") { "sasl.oauthbearer.expected.issuer=https://a\n" } else { "" };
        let weaker = format!("listener.name.in.{key}=1000");
        for (scope, after) in [("in", ""), ("in.oauthbearer", ""), ("in.oauthbearer", weaker.as_str())] {
            let config =
                load(&format!("{LISTENERS}{issuer}listener.name.{scope}.{key}={value}\n{after}"), "")
                    .unwrap();
            assert_eq!(sasl_listener_values(&config, key), expected, "{scope}.{key}");
        }
    }
    let own =
        "listener.name.in.sasl.enabled.mechanisms=PLAIN\nlistener.name.in.plain.connections.max.reauth.ms=9";
    let config = load(&format!("{LISTENERS}{own}"), "").unwrap();
    assert_eq!(sasl_listener_values(&config, "connections.max.reauth.ms"), ["9", "0"]);
}

#[test]
fn unsupported_sasl_settings_are_refused() {
    for line in [
        "sasl.enabled.mechanisms=SCRAM-SHA-512,AWS_MSK_IAM",
        "listener.name.in.sasl.enabled.mechanisms=SCRAM-SHA-512,DIGEST-MD5",
        "listener.name.in.plain.sasl.enabled.mechanisms=PLAIN",
        "listener.name.in.plain.connections.max.reauth.ms=9",
        "listener.name.in.plain.sasl.server.callback.handler.class=com.example.Handler",
        "listener.name.in.plain.sasl.jaas.config=com.example.Ldap required password=\"hunter2\";",
        "listener.name.in.oauthbearer.sasl.oauthbearer.expected.audience=*",
        "listener.name.in.oauthbearer.sasl.oauthbearer.clock.skew.seconds=-1",
        "listener.name.in.principal.builder.class=com.example.Builder",
        "allow.everyone.if.no.acl.found=yes",
        &format!("listener.name.in.plain.sasl.jaas.config={PLAIN} user_a=\"hunter2\""),
        &format!("plain.sasl.jaas.config={PLAIN} user_a=\"hunter2\";"),
    ] {
        let (file, key) = (format!("{LISTENERS}{line}"), line.split('=').next().unwrap());
        let error = load(&file, "").expect_err(line);
        assert!(error.contains(key) && !error.contains("hunter2"), "{error}");
        assert!(translate(&file).iter().any(|one| one.key == key && one.refusal().is_some()), "{line}");
    }
    let error = load("listeners=SASL_PLAINTEXT://:1", "").unwrap_err();
    assert!(error.contains("default is Kerberos"), "{error}");
}

#[test]
fn settings_that_kafka_ignores_are_harmless() {
    for line in [
        "sasl.kerberos.service.name=kafka".to_owned(),
        "sasl.mechanism=PLAIN".to_owned(),
        "listener.name.in.gssapi.sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required;"
            .to_owned(),
        format!("sasl.jaas.config={PLAIN} user_a=\"1\";"),
        format!("listener.name.in.sasl.jaas.config={PLAIN} user_a=\"1\";"),
        format!("listener.name.open.plain.sasl.jaas.config={PLAIN} user_a=\"1\";"),
        format!("listener.name.in.scram-sha-512.sasl.jaas.config={PLAIN} user_a=\"1\";"),
        format!("listener.name.in.scram-sha-512.sasl.jaas.config={SCRAM} username=\"a\" password=\"1\";"),
    ] {
        let config = load(&format!("{LISTENERS}{line}"), "").expect(&line);
        assert_eq!(sasl_listener_values(&config, "sasl.plain.users"), ["", ""], "{line}");
    }
    let own =
        ["in", "sasl_plaintext"].map(|name| format!("listener.name.{name}.sasl.enabled.mechanisms=PLAIN\n"));
    let config = load(&format!("{LISTENERS}sasl.enabled.mechanisms=GSSAPI\n{}", own.concat()), "").unwrap();
    assert_eq!(sasl_listener_values(&config, "sasl.enabled.mechanisms"), ["PLAIN", "PLAIN"]);
}

#[test]
fn kerberos_settings_apply() {
    let file = "listeners=SASL_PLAINTEXT://localhost:1\nsasl.kerberos.ticket.renew.jitter=0.1\n\
        listener.name.sasl_plaintext.gssapi.sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required \
        useKeyTab=true storeKey=true keyTab=\"/a.keytab\" principal=\"kafka/a@B\";";
    let config = load(file, "").unwrap().of_listener("SASL_PLAINTEXT");
    let keys = ["sasl.enabled.mechanisms", "sasl.kerberos.keytab", "sasl.kerberos.principal"];
    assert_eq!(keys.map(|key| config.get(key).unwrap()), ["GSSAPI", "/a.keytab", "kafka/a@B"]);
    assert!(load(&file.replace("useKeyTab", "useTicketCache"), "").unwrap_err().contains("a keyTab"));
    let error = load(file, "KAFKA_SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES=RULE:x").unwrap_err();
    assert!(error.contains("not a valid rule"), "{error}");
    let option = "KAFKA_OPTS=-Djava.security.krb5.conf=/a.conf";
    assert!(load(file, option).unwrap_err().contains("KRB5_CONFIG"));
    load(file, &format!("{option}|KRB5_CONFIG=/a.conf")).unwrap();
}

#[test]
fn jaas_names_the_users_of_one_listener() {
    let file = format!("{LISTENERS}listener.name.in.plain.sasl.jaas.config={PLAIN} username=a password=b;");
    for name in ["SASL_PLAINTEXT", "SASL__PLAINTEXT"] {
        let variable =
            format!("KAFKA_LISTENER_NAME_{name}_PLAIN_SASL_JAAS_CONFIG={PLAIN} user_a=\"1,2\" user_b=c;");
        assert_eq!(
            sasl_listener_values(&load(&file, &variable).unwrap(), "sasl.plain.users"),
            ["none", r"a:1\,2,b:c"]
        );
    }
    for named in ["/a.conf", "=/a.conf", "file:/a.conf", "file:///a.conf", "\"/a.conf\""] {
        let variable = format!("KAFKA_OPTS=-Xmx1g -Djava.security.auth.login.config={named} -Da=b");
        assert_eq!(load(LISTENERS, &variable).unwrap().sasl_jaas_location, "/a.conf", "{named}");
    }
}

#[test]
fn users_of_bitnami_apply() {
    let listeners =
        "KAFKA_CFG_LISTENERS=IN://:1,SASL_PLAINTEXT://:2 | KAFKA_CFG_INTER_BROKER_LISTENER_NAME=IN
        | KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=IN:SASL_PLAINTEXT";
    let check = |variables: &str, plain: [&str; 2], stored: &str| {
        let config = load("", &format!("{listeners} | {variables}")).unwrap();
        assert_eq!(sasl_listener_values(&config, "sasl.plain.users"), plain, "{variables}");
        assert_eq!(config.sasl_initial_users, stored, "{variables}");
        assert!(!config.sasl_enabled_mechanisms.contains("OAUTHBEARER"));
    };
    check("KAFKA_CLIENT_USERS=a,b | KAFKA_CLIENT_PASSWORDS=1;2", ["a:1,b:2"; 2], "a:1,b:2");
    check("KAFKA_CLIENT_PASSWORDS=1 | KAFKA_CFG_SASL_ENABLED_MECHANISMS=PLAIN", ["user:1"; 2], "");
    check("KAFKA_CLIENT_PASSWORDS=1 | KAFKA_CFG_SASL_ENABLED_MECHANISMS=SCRAM-SHA-256", [""; 2], "user:1");
    check("KAFKA_INTER_BROKER_USER=own | KAFKA_INTER_BROKER_PASSWORD=2", ["own:2", "none"], "");
    let jaas = format!(
        "KAFKA_CLIENT_PASSWORDS=1 | KAFKA_CFG_LISTENER_NAME_IN_PLAIN_SASL_JAAS_CONFIG={PLAIN} user_a=b;"
    );
    check(&jaas, ["a:b", "user:1"], "user:1");
    assert!(
        load("", &format!("{listeners} | KAFKA_CLIENT_USERS=a"))
            .unwrap_err()
            .contains("KAFKA_CLIENT_PASSWORDS")
    );
}

#[test]
fn only_an_authorizer_turns_acls_on() {
    let authorization = |file: &str, variables| load(file, variables).unwrap().authorization;
    let standard = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    assert_eq!(authorization(LISTENERS, ""), "none");
    assert_eq!(authorization(&format!("{LISTENERS}authorizer.class.name=\nsuper.users=User:a"), ""), "none");
    assert_eq!(authorization(&format!("{LISTENERS}{standard}"), ""), "acls");
    assert_eq!(authorization(LISTENERS, "KLAMM_AUTHORIZATION=acls"), "acls");
    assert_eq!(authorization("num.partitions=2", "KLAMM_LISTEN=SASL_PLAINTEXT://localhost:1"), "auto");
    assert!(translated(LISTENERS).contains("\"authorization\" = \"none\""));
}

#[test]
fn keys_that_need_an_authorizer_are_a_caveat_without_one() {
    for line in ["super.users=User:a", "allow.everyone.if.no.acl.found=false"] {
        for listeners in [LISTENERS, "listeners=PLAINTEXT://:1\ninsecure=true\n"] {
            let file = format!("{listeners}{line}");
            let caveats = load(&file, "").unwrap().caveats();
            assert!(caveats[0].contains("every user is an administrator"), "{file}");
            assert_eq!(Summary::of(&translate(&file)).caveats, caveats);
            assert!(load(&file, "KLAMM_AUTHORIZATION=acls").unwrap().caveats().is_empty());
        }
    }
    assert!(load(LISTENERS, "").unwrap().caveats().is_empty());
}

#[test]
fn urls_are_shown_unless_they_have_a_secret() {
    let shown = |url: &str| load(&format!("store={url}"), "").unwrap().shown("store").unwrap();
    for url in ["postgres://u:hunter2@h/db", "postgres://u@h/db?sslmode=require&password=hunter2"] {
        assert_eq!(shown(url), "(hidden)");
    }
    assert_eq!(shown("postgres://u@h/db?sslmode=require"), "postgres://u@h/db?sslmode=require");
}

#[test]
fn with_sasl_only_a_listeners_own_key_asks_for_certificates() {
    let file = "listeners=SSL://:1,SASL_SSL://:2,BOTH://:3\nlistener.security.protocol.map=BOTH:SASL_SSL\n\
        sasl.enabled.mechanisms=PLAIN\nssl.client.auth=required\nlistener.name.both.ssl.client.auth=requested";
    let config =
        load(file, "KLAMM_SSL_CERTIFICATE_LOCATION=a | KLAMM_SSL_KEY_LOCATION=a | KLAMM_SSL_CA_LOCATION=a")
            .unwrap();
    let client_auth = ["SSL", "SASL_SSL", "BOTH"].map(|name| config.of_listener(name).ssl_client_auth);
    assert_eq!(client_auth, ["required", "none", "requested"]);
    assert!(translated(file).contains("a SASL_SSL listener asks for certificates only by"));
    let own = "KLAMM_SSL_KEYSTORE_LOCATION=a | KLAMM_SSL_CA_LOCATION=a | KLAMM_SSL_CLIENT_AUTH=required";
    assert_eq!(load(file, own).unwrap().of_listener("SASL_SSL").ssl_client_auth, "required");
}

#[test]
fn translation_contains_no_secrets() {
    let kafka_keys = include_str!("../keys.txt").lines().filter(|key| {
        ["password", "passphrase", ".secret", "secret.key", "jaas.config", "keystore.key"]
            .iter()
            .any(|end| key.ends_with(end))
    });
    let others = [
        "user_alice",
        "my.own",
        "cluster.secret",
        "sasl.first.user",
        "zookeeper.digest.pwd",
        "metric.api.key",
    ];
    let lines = kafka_keys.chain(others).flat_map(|key| [key.to_owned(), format!("listener.name.in.{key}")]);
    for line in lines.map(|key| format!("{key}=hunter2")).chain([
        format!("listener.name.in.plain.sasl.jaas.config={PLAIN} user_a=\"hunter2\";"),
        format!("listener.name.controller.plain.sasl.jaas.config={PLAIN} user_a=\"hunter2\";"),
        "sasl.oauthbearer.jwks.endpoint.url=https://a:hunter2@example.com/keys".to_owned(),
        "sasl.oauthbearer.jwks.endpoint.url=https://example.com/keys?a=b&api_key=hunter2".to_owned(),
        "listener.name.in.sasl.oauthbearer.jwks.endpoint.url=https://example.com/keys?sig=hunter2".to_owned(),
        "store=postgres://u@h/db?password=hunter2".to_owned(),
        "zookeeper.connect=zk://a:hunter2@example.com".to_owned(),
        "metric.reporters=-Dpassword=hunter2".to_owned(),
    ]) {
        // Write the line twice, so that the first one is reported as overridden.
        let file = translated(&format!("{LISTENERS}{line}\n{line}"));
        assert!(!file.contains("hunter2"), "{file}");
    }
}

#[test]
fn a_translated_file_starts_once_its_secrets_are_given() {
    const VARIABLE: &str = "KLAMM_LISTENER_NAME_IN_SASL_PLAIN_USERS";
    let file = translated(&format!("{LISTENERS}listener.name.in.plain.sasl.jaas.config={PLAIN} user_a=b;"));
    let load = |value: Option<&str>| {
        let environment = value.map(|value| (VARIABLE.to_owned(), value.to_owned())).into_iter().collect();
        Config::load(&Inputs {
            file: Some(("klamm.toml".into(), file.clone())),
            environment,
            ..Inputs::default()
        })
    };
    assert!(file.contains(VARIABLE) && load(None).unwrap_err().to_string().contains(VARIABLE), "{file}");
    assert_eq!(sasl_listener_values(&load(Some("a:b")).unwrap(), "sasl.plain.users"), ["a:b", ""]);
    for bad in ["hunter2", "a:hunter2\0"] {
        assert!(!load(Some(bad)).unwrap_err().to_string().contains("hunter2"));
    }
}
