//! Tests of the configuration's layers and errors.

use std::collections::BTreeSet;

use super::*;

fn load(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Result<Config, String> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    let flag = |(key, value): &(&str, &str)| Flag { flag: "-c", key: (*key).into(), value: (*value).into() };
    let inputs = Inputs {
        file: Some(("klamm.toml".into(), file.to_owned())),
        environment: environment.iter().map(owned).collect(),
        flags: flags.iter().map(flag).collect(),
    };
    Config::load(&inputs).map_err(|error| error.to_string())
}

fn refusal(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> String {
    load(file, environment, flags).expect_err("this is refused")
}

#[test]
fn key_table_is_consistent() {
    let config = Config::default();
    assert_eq!(Config::load(&Inputs::default()).unwrap(), config);
    let mut names = BTreeSet::new();
    for key in KEYS {
        assert!(
            names.insert(key.name) && names.insert(variable_of(key.name).leak()),
            "{} is unique",
            key.name
        );
        let shown = config.get(key.name).unwrap();
        assert_eq!(key.kind.read(&shown), key.kind.read(key.default), "{}", key.name);
        assert!(key.doc().ends_with('.') && key.doc().len() < 110, "{}", key.name);
        let mut copy = config.clone();
        assert!((key.set)(&mut copy, key.kind.read(&shown).unwrap()));
        assert_eq!(copy, config);
        if let Kind::Int { min, max } | Kind::Bytes { min, max } | Kind::Millis { min, max } = key.kind {
            for number in [min, max] {
                assert!((key.set)(&mut copy, Value::Int(number)), "{} has {number}", key.name);
            }
        }
    }
}

#[test]
fn later_layers_win_and_sources_are_recorded() {
    let file = "num.partitions = 2\nnode.id = 5\n\n[klamm]\nlog = 'debug'\n";
    let environment = [("KLAMM_NUM_PARTITIONS", "3"), ("KLAMM_TAIL_BYTES", "10 MiB"), ("PATH", "x")];
    let config = load(file, &environment, &[("num.partitions", "4"), ("num.partitions", "5")]).unwrap();
    assert_eq!((config.num_partitions, config.node_id), (5, Some(5)));
    assert_eq!((config.klamm_tail_bytes, config.klamm_log.as_str()), (10 << 20, "debug"));
    let source = |key| config.sources.of(key).to_string();
    assert_eq!(source("num.partitions"), "flag -c");
    assert_eq!(source("klamm.tail.bytes"), "environment variable KLAMM_TAIL_BYTES");
    assert_eq!(source("klamm.log"), "klamm.toml, line 5");
    assert_eq!(source("listen"), "default");
}

#[test]
fn parses_and_validates_retention_keys() {
    let config =
        load("log.retention.minutes = 5\nlog.retention.bytes = '1 GiB'", &[], &[("log.retention.ms", "7d")]);
    let config = config.unwrap();
    assert_eq!((config.log_retention_ms, config.log_retention_minutes), (Some(7 * 86_400_000), Some(5)));
    assert_eq!((config.log_retention_hours, config.log_retention_bytes), (168, 1 << 30));
    assert_eq!(load("", &[], &[("log.retention.ms", "")]).unwrap().log_retention_ms, None);
    assert_eq!(load("", &[], &[("log.retention.ms", "-1")]).unwrap().log_retention_ms, Some(-1));
    for key in ["log.retention.ms", "log.retention.minutes", "log.retention.hours", "compression.gzip.level"]
    {
        let error = refusal("", &[], &[(key, "0")]);
        assert!(error.contains(key) && error.contains("-1, or 1 and above"), "{error}");
    }
    assert_eq!(
        load("log.cleanup.policy = 'compact, delete'", &[], &[]).unwrap().log_cleanup_policy,
        "compact, delete"
    );
    assert!(refusal("log.cleanup.policy = 'shred'", &[], &[]).contains("list of delete, compact"));
}

#[test]
fn consumer_group_keys_must_be_consistent() {
    let with = |lines: &str| load(&format!("[group.consumer]\n{lines}"), &[], &[]);
    for (lines, key, expected) in [
        ("session.timeout.ms = 44999", "session.timeout.ms", "below group.consumer.min.session.timeout.ms"),
        ("session.timeout.ms = 60001", "session.timeout.ms", "above group.consumer.max.session.timeout.ms"),
        ("heartbeat.interval.ms = 4999", "heartbeat.interval.ms", "below group.consumer.min.heartbeat"),
        ("heartbeat.interval.ms = 15001", "heartbeat.interval.ms", "above group.consumer.max.heartbeat"),
        ("max.session.timeout.ms = 1", "min.session.timeout.ms", "above group.consumer.max.session"),
        (
            "min.session.timeout.ms = 1\nsession.timeout.ms = 5000",
            "heartbeat.interval.ms",
            "below group.consumer.session.timeout.ms (klamm.toml, line 3)",
        ),
        ("assignors = ''", "assignors", "expected uniform, range or both"),
        ("assignors = 'range,sticky'", "assignors", "list of uniform, range"),
        ("migration.policy = 'sideways'", "migration.policy", "one of bidirectional"),
    ] {
        let error = with(lines).expect_err(lines);
        assert!(error.starts_with(&format!("group.consumer.{key} ")) && error.contains(expected), "{error}");
    }
    assert!(with("session.timeout.ms = '1min'\nheartbeat.interval.ms = '15s'").is_ok());
    assert!(with("min.session.timeout.ms = 1\nsession.timeout.ms = 5001").is_ok());
}

#[test]
fn compaction_and_tls_keys_must_be_consistent() {
    let config = load("log.cleaner.min.cleanable.ratio = 0.01", &[], &[]).unwrap();
    assert_eq!(config.log_cleaner_min_cleanable_ratio, 0.01);
    for (file, expected) in [
        ("log.cleaner.min.cleanable.ratio = 1.5", "expected a number from 0 to 1"),
        ("log.cleaner.min.cleanable.ratio = nan", "expected a number from 0 to 1"),
        ("[log.cleaner]\nmin.compaction.lag.ms = 6\nmax.compaction.lag.ms = 5", "must not be above"),
        ("ssl.enabled.protocols = 'TLSv1.1'", "list of TLSv1.2, TLSv1.3"),
        (
            "[ssl]\nenabled.protocols = 'TLSv1.2'\ncipher.suites = 'TLS_AES_128_GCM_SHA256'",
            "no client could connect",
        ),
    ] {
        let error = refusal(file, &[], &[]);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_key_of_kafka_is_refused_with_its_reason() {
    for (key, expected) in [
        ("num.io.threads", "would have no effect: Klamm uses all processors; remove it"),
        ("log.dirs", "did you mean data?"),
        ("replica.selector.clas", "did you mean replica.selector.class?"),
    ] {
        let error = refusal("", &[], &[(key, "1")]);
        assert!(error.ends_with(expected), "{error}");
    }
}

#[test]
fn all_toml_notations_are_accepted() {
    for file in [
        "num.partitions = 3",
        "\"num.partitions\" = 3",
        "[num]\npartitions = 3",
        "num = { partitions = 3 }",
        "num.partitions = \"3\"",
        "num.partitions = 0x3",
    ] {
        assert_eq!(load(file, &[], &[]).unwrap().num_partitions, 3, "{file}");
    }
    let config = load("socket.request.max.bytes = 200_000_000\nauto.create.topics.enable = false", &[], &[]);
    let config = config.unwrap();
    assert_eq!((config.socket_request_max_bytes, config.auto_create_topics_enable), (200_000_000, false));
}

#[test]
fn errors_name_problem_source_and_fix() {
    let check = |file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)], expected: &str| {
        assert_eq!(refusal(file, environment, flags), expected);
    };
    check(
        "\n[num]\npartition = 3",
        &[],
        &[],
        "unknown configuration key \"num.partition\" (klamm.toml, line 3); did you mean num.partitions?",
    );
    check(
        "",
        &[("KLAMM_NUM_PARTITION", "3")],
        &[],
        "environment variable KLAMM_NUM_PARTITION is not a configuration key; did you mean KLAMM_NUM_PARTITIONS?",
    );
    check(
        "",
        &[],
        &[("\x1b[31mx", "3")],
        "unknown configuration key \"\\u{1b}[31mx\" (flag -c); `klamm serve --help` lists all keys",
    );
    check(
        "",
        &[("KLAMM_NUM_PARTITIONS", "many")],
        &[],
        "num.partitions is \"many\" (environment variable KLAMM_NUM_PARTITIONS); \
         expected a whole number from 1 to 10000",
    );
    check(
        "klamm.storage.class = 'tape'",
        &[],
        &[],
        "klamm.storage.class is \"tape\" (klamm.toml, line 1); expected one of disk, memory, \
         object, postgres, redis, replicated, tiered, tikv, or empty",
    );
    check(
        "'num.partitions' = 3\nnum.partitions = 4",
        &[],
        &[],
        "\"num.partitions\" is set twice (klamm.toml, line 1; klamm.toml, line 2); keep one of them",
    );
    check(
        "data = ['a']",
        &[],
        &[],
        "\"data\" has the type array (klamm.toml, line 1); expected a string, a number or a boolean",
    );
    assert_eq!(
        Config::check_change("message.max.bytes", "1g").unwrap_err(),
        "message.max.bytes (a client): a message could not be sent: it must not be above \
         socket.request.max.bytes (default)",
    );
    assert!(refusal("a = 1\nb = ", &[], &[]).starts_with("klamm.toml, line 2: not valid TOML: "));
    let both = ["max.connections = 5", "max.connections.per.ip = 2"];
    for file in [both.join("\n"), format!("{}\n{}", both[1], both[0])] {
        let error = refusal(&file, &[], &[]);
        assert!(error.starts_with("klamm.toml, line 2: ") && error.contains("in quotes"), "{error}");
    }
    let quoted = "\"max.connections\" = 5\nmax.connections.per.ip = 2";
    let config = load(quoted, &[], &[]).unwrap();
    assert_eq!((config.max_connections, config.max_connections_per_ip), (5, 2));
}

#[test]
fn parses_each_kind_of_value() {
    const BYTES: Kind = Kind::Bytes { min: 0, max: i64::MAX };
    let check = |kind: Kind, text: &str, expected: Option<i64>| {
        assert_eq!(kind.read(text), expected.map(Value::Int), "{text}");
    };
    for (text, expected) in
        [("0", Some(0)), ("10k", Some(10_240)), ("64MiB", Some(64 << 20)), ("2 g", Some(2 << 30))]
    {
        check(BYTES, text, expected);
    }
    for text in ["", "k", "10kb", "1.5M", "-1", "99999999999G", "1 000", "--1", "0x10"] {
        check(BYTES, text, None);
    }
    let millis = Kind::Millis { min: 0, max: i64::MAX };
    for (text, expected) in [("10", Some(10)), ("10s", Some(10_000)), ("2min", Some(120_000)), ("1m", None)] {
        check(millis, text, expected);
    }
    let good = |kind: Kind, text: &str| kind.read(text).is_some();
    for text in ["127.0.0.1:0", "[::1]:9092", "localhost:9092", "broker-1.example.com:65535"] {
        assert!(good(Kind::Address, text), "{text}");
    }
    for text in ["", "9092", ":9092", "a:", "a:65536", "a b:1", "::1:9092", "[x]:1", "a:+1", "a\n:1"] {
        assert!(!good(Kind::Address, text), "{text}");
    }
    assert!(good(Kind::OptionalAddress, "") && !good(Kind::OptionalAddress, "a:0"));
    for text in ["info", "off", "warn,klamm_net=debug", "klamm_net::server=trace"] {
        assert!(good(Kind::LogFilter, text), "{text}");
    }
    for text in ["", "loud", "info,", "klamm=", "=info"] {
        assert!(!good(Kind::LogFilter, text), "{text}");
    }
}

#[test]
fn wildcard_advertised_address_is_refused() {
    for address in ["0.0.0.0:9092", "0.0.0.0:0", "[::]:9092", "[0:0::0]:1", "[::ffff:0.0.0.0]:9092", "0:9092"]
    {
        assert_eq!(
            refusal("", &[], &[("advertised.address", address)]),
            format!(
                "advertised.address is \"{address}\" (flag -c); expected HOST:PORT where clients reach this broker, \
                 such as kafka.example.com:9092 (0.0.0.0, [::] and port 0 are for listen only), or empty"
            )
        );
    }
    for address in ["", "10.0.0.0:9092", "[::1]:9092", "0.example.com:9092"] {
        assert!(load("", &[], &[("advertised.address", address)]).is_ok(), "{address}");
    }
}

#[test]
fn kubernetes_service_variables_are_ignored() {
    let environment = [
        ("KLAMM_SERVICE_HOST", "10.0.0.1"),
        ("KLAMM_SERVICE_PORT", "9092"),
        ("KLAMM_SERVICE_PORT_KAFKA", "9092"),
        ("KLAMM_PORT", "tcp://10.0.0.1:9092"),
        ("KLAMM_PORT_9092_TCP", "tcp://10.0.0.1:9092"),
        ("KLAMM_PORT_9092_TCP_ADDR", "10.0.0.1"),
        ("KLAMM_0_PORT_9092_TCP_PROTO", "tcp"),
        ("KLAMM_CONFIG", "klamm.toml"),
    ];
    assert_eq!(load("", &environment, &[]), Ok(Config::default()));
    assert!(load("", &[("KLAMM_PORT", "9092")], &[]).is_err());
}

#[test]
fn tool_variables_are_ignored() {
    let names = [
        "KLAMM_BOOTSTRAP",
        "KLAMM_BIN",
        "KLAMM_CACHE",
        "KLAMM_CONFORMANCE_BOOTSTRAP",
        "KLAMM_ORACLE_DIR",
        "KLAMM_ORACLE_JVM",
        "KLAMM_ORACLE_PROPERTIES",
    ];
    assert_eq!(load("", &names.map(|name| (name, "any")), &[]), Ok(Config::default()));
    for name in ["KLAMM_CACHES", "KLAMM_ORACLE", "KLAMM_BINS"] {
        assert!(load("", &[(name, "any")], &[]).is_err(), "{name}");
    }
    assert!(
        KEYS.iter().all(|key| !names.contains(&variable_of(key.name).as_str())),
        "a key is not passed over"
    );
}

#[test]
fn no_protocol_is_open_to_the_network_by_mistake() {
    for key in
        ["listen", "http", "registry", "grpc"].into_iter().chain(cfg!(feature = "sql").then_some("postgres"))
    {
        let listeners = load("", &[], &[(key, "0.0.0.0:1")])
            .and_then(|config| config.listeners().map_err(|error| error.to_string()));
        assert!(listeners.is_err_and(|message| message.contains("--insecure")), "{key}");
    }
}

const TWO_LISTENERS: &str = r#"
listen = "IN-HOUSE://127.0.0.1:1,SSL://0.0.0.0:2"
"listener.security.protocol.map" = "IN-HOUSE:SASL_PLAINTEXT"
[listener.name.ssl]
ssl.certificate.location = "own.pem"
ssl.key.location = "own.key"
ssl.ca.location = "ca.pem"
ssl.client.auth = "required"
"#;

#[test]
fn listener_overrides_apply() {
    let environment = [("KLAMM_LISTENER_NAME_IN_HOUSE_SASL_ENABLED_MECHANISMS", "PLAIN")];
    let flags =
        [("listener.name.SSL.ssl.key.location", "later.key"), ("sasl.enabled.mechanisms", "SCRAM-SHA-512")];
    let mut config = load(TWO_LISTENERS, &environment, &flags).unwrap();
    let (inside, outside) = (config.of_listener("IN-HOUSE"), config.of_listener("SSL"));
    assert_eq!([inside.sasl_enabled_mechanisms, inside.ssl_key_location], ["PLAIN", ""]);
    assert_eq!([outside.sasl_enabled_mechanisms, outside.ssl_key_location], ["SCRAM-SHA-512", "later.key"]);

    let moved = load(&format!("\n{TWO_LISTENERS}"), &environment, &flags).unwrap();
    assert!(config.reload(&moved).is_empty());
    assert_eq!(config.reload(&load(TWO_LISTENERS, &[], &flags).unwrap()), ["listener.name.*"]);
    assert!(Config::check_change("listener.name.plaintext.ssl.client.auth", "none").is_err());
}

#[test]
fn invalid_listener_overrides_are_refused() {
    for (key, value, expected) in [
        ("tls.ssl.client.auth", "required", "no such listener; name one of IN-HOUSE, SSL"),
        ("in-house.ssl.client.auth", "required", "IN-HOUSE has no TLS; change its protocol"),
        ("in-house.num.partitions", "3", "lists all keys"),
        ("ssl.ssl.client.oath", "required", "did you mean listener.name.ssl.ssl.client.auth?"),
        ("ssl.ssl.client.auth", "always", "expected one of none"),
        ("ssl.ssl.client.auth", "requested", "anyone who reaches 0.0.0.0:2"),
        ("ssl.ssl.ca.location", "", "a PEM file: the listener SSL uses TLS"),
        ("ssl.ssl.principal.mapping.rules", "RULE:(", "ssl.principal.mapping.rules is"),
    ] {
        let refusal = refusal(TWO_LISTENERS, &[], &[(&format!("listener.name.{key}"), value)]);
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn rejects_invalid_prices() {
    for key in klamm_broker::snapshot::Prices::KEYS {
        for value in ["0", "0.004", "12"] {
            assert_eq!(Config::check_change(key, value), Ok(()));
        }
        for value in ["-1", "-0", "NaN", "inf", "1,5", "$5"] {
            let error = Config::check_change(key, value).unwrap_err();
            assert!(error.contains(key) && error.contains("such as 0.5"), "{error}");
        }
    }
}
