//! Tests of the three file formats, their encodings and their errors.

use super::*;
use crate::{Config, config::Inputs};

fn load(name: &str, bytes: impl AsRef<[u8]>) -> Result<Config, String> {
    let text = decode(Path::new(name), bytes.as_ref()).map_err(|error| error.to_string())?;
    Config::load(&Inputs { file: Some((name.into(), text)), ..Inputs::default() })
        .map_err(|error| error.to_string())
}

fn value(name: &str, bytes: impl AsRef<[u8]>, key: &str) -> String {
    load(name, bytes).unwrap().get(key).unwrap()
}

const EQUIVALENT_FILES: [(&str, &str); 3] = [
    (
        "toml",
        "# ä\nlisten = ['PLAINTEXT://127.0.0.1:1']\nsuper.users = ['User:a,b', 'User:c']\nbroker.rack = 'Köln'\n\
         [log.retention]\nhours = 3\n",
    ),
    (
        "yaml",
        "# ä\nlisten: [PLAINTEXT://127.0.0.1:1]\nsuper.users:\n  - User:a,b\n  - User:c\nbroker.rack: Köln\n\
         log:\n  retention.hours: 3\n",
    ),
    (
        "properties",
        "# ä\nlisteners=PLAINTEXT://127.0.0.1:1\nsuper.users=User:a,b;\\\n  User:c\nbroker.rack=Köln\nnum.io.threads=8\n\
         log.retention.hours 3\n",
    ),
];

#[test]
fn all_formats_and_encodings_load_the_same_config() {
    for (extension, text) in EQUIVALENT_FILES {
        let marked = format!("\u{feff}{text}");
        let encodings: [Vec<u8>; 5] = [
            text.into(),
            text.replace('\n', "\r\n").into(),
            marked.clone().into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ];
        for name in [format!("a.{extension}"), format!("a.{}", extension.to_uppercase()), "a.conf".to_owned()]
        {
            for bytes in &encodings {
                let config = load(&name, bytes).unwrap();
                let got = ["listen", "super.users", "broker.rack", "log.retention.hours"]
                    .map(|key| config.get(key).unwrap());
                assert_eq!(
                    got,
                    ["PLAINTEXT://127.0.0.1:1", "User:a,b;User:c", "Köln", "3"],
                    "{name} {extension}"
                );
            }
        }
        assert_eq!(load(&format!("a.{extension}"), "# nothing\n").unwrap().num_partitions, 1);
    }
}

#[test]
fn detects_the_format_of_malformed_files() {
    for (text, format) in [
        ("listen = \"a:1\nnum.partitions = 3", Format::Toml),
        ("[log\nretention.hours = 3", Format::Toml),
        ("num.partitions = 3\n\"max.connections\" = five", Format::Toml),
        ("---\nlisten", Format::Yaml),
        ("log:\n\tretention.hours: 3", Format::Yaml),
        ("{\"num.partitions\": 3}", Format::Yaml),
        ("listeners=A://:1\nsasl.jaas.config=Module required \\\n  a.b=\"c\";", Format::Properties),
        ("log.dirs=C:\nnum.partitions=3", Format::Properties),
    ] {
        assert_eq!(Format::of(Path::new("a.conf"), text), format, "{text}");
    }
}

#[test]
fn properties_accept_klamm_keys_and_reject_blocking_settings() {
    assert_eq!(value("a.properties", "klamm.log=debug\nklamm.log=warn", "klamm.log"), "warn");
    let error = load("a.properties", "\nauthorizer.class.name=com.example.Own").unwrap_err();
    assert!(error.contains("authorizer.class.name (a.properties, line 2)"), "{error}");
}

#[test]
fn toml_named_like_properties_stays_toml() {
    assert_eq!(value("a.properties", "data = \"/a\"\nnum.partitions = 3", "data"), "/a");
    assert_eq!(value("a.properties", "[num]\npartitions = 3", "num.partitions"), "3");
    assert!(load("a.properties", "data = '/a'\nnum.partitoins = 3").unwrap_err().contains("unknown"));
    assert_eq!(value("a.properties", "broker.rack=\"a\"\nnum.io.threads=8", "broker.rack"), "\"a\"");
}

#[test]
fn properties_passwords_decode_as_in_kafka() {
    const KEY: &str = "ssl.keystore.password";
    assert_eq!(value("a.properties", b"ssl.keystore.password=p\xe4\x80ss", KEY), "pä\u{80}ss");
    assert_eq!(value("a.properties", r"ssl.keystore.password=p\u00e4ss", KEY), "päss");
    for text in ["\nssl.keystore.password=hunter2ä", "\u{feff}\nsuper.users=User:hunter2ä"] {
        let error = load("a.properties", text).unwrap_err();
        assert!(
            error.contains("line 2") && error.contains(r"\uXXXX") && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn yaml_scalars_stay_as_written() {
    for text in [
        "no",
        "0.10",
        "1e3",
        "010",
        "0x1F",
        "12345678901234567890123",
        "2026-01-01",
        "1_000",
        "12:30",
        "1e999",
        ".NaN",
        "+1",
        "-0",
        "0o17",
        "True",
        "y",
    ] {
        assert_eq!(value("a.yml", format!("ssl.key.password: {text}"), "ssl.key.password"), text);
    }
    for (written, text) in
        [("'null'", "null"), ("!!str ~", "~"), ("&a 010 # ä", "010"), ("\"\"", ""), ("|\n  a\n  b\n", "a\nb")]
    {
        assert_eq!(
            value("a.yml", format!("# Köln\n---\nbroker.rack: {written}\n---\n"), "broker.rack"),
            text
        );
    }
}

#[test]
fn yaml_has_aliases_and_merge_keys() {
    let text = "listen: [A://127.0.0.1:1, B://127.0.0.1:2]
listener.security.protocol.map: ['A:SSL', 'B:SSL']
listener.name:
  a: &tls
    ssl.keystore.location: a.jks
    ssl.keystore.password: &password 0.10
  b:
    ssl.keystore.location: b.jks
    <<: *tls
    ssl.key.password: *password
";
    let b = load("a.yaml", text).unwrap().of_listener("B");
    assert_eq!(
        [b.ssl_keystore_location, b.ssl_keystore_password, b.ssl_key_password],
        ["b.jks", "0.10", "0.10"]
    );
}

#[test]
fn errors_name_line_and_cause_but_no_secret() {
    let doubling: String = (1..40).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
    for (name, text, expected) in [
        ("a.yaml", "data: a\ndata: b", "line 2: this key is set twice"),
        (
            "a.yaml",
            "cluster.secret: hunter2\ncluster:\n  secret: b",
            "set twice (a.yaml, line 1; a.yaml, line 3)",
        ),
        ("a.yaml", "data: a\n---\ncluster.secret: hunter2", "line 3: a second YAML document"),
        ("a.yaml", "cluster:\n\tsecret: hunter2", "indent with spaces"),
        ("a.yaml", "cluster.secret:hunter2", "line 1: expected KEY: VALUE"),
        ("a.yaml", "{cluster.secret:hunter2}", "line 1: expected KEY: VALUE"),
        ("a.yaml", "- hunter2", "line 1: expected KEY: VALUE"),
        ("a.yaml", "\ncluster.secret: \"hunter2", "not valid YAML"),
        ("a.yaml", "\ncluster.secret: *hunter2", "line 2: not valid YAML"),
        ("a.yaml", "\ncluster.secret: !hunter2", "line 2: YAML's tags"),
        ("a.yaml", "\ncluster.secret: #hunter2", "line 2: cluster.secret has no value"),
        ("a.yaml", "\ncluster.secret: &hunter2", "line 2: cluster.secret has no value"),
        ("a.yaml", "\ncluster.secret: null", "line 2: cluster.secret has no value"),
        ("a.yaml", "\ncluster.secret: [hunter2]", "has the type list (a.yaml, line 2)"),
        ("a.yaml", "\ncluster.secret: {hunter2}", "has the type mapping (a.yaml, line 2)"),
        ("a.yaml", "\nnum:\n  partition: 3", "(a.yaml, line 3); did you mean num.partitions?"),
        ("a.yaml", "a: &a [*a]", "line 1: "),
        ("a.yaml", "<<: hunter2", "line 1: << takes mappings"),
        ("a.yaml", &format!("a0: &a0 b\n{doubling}"), "use fewer aliases"),
        ("a.yaml", &"- ".repeat(10_000), "levels deep"),
        ("a.toml", "\ncluster.secret = hunter2", "line 2: not valid TOML"),
        ("a.toml", "\ncluster.secret = ['hunter2']", "has the type array (a.toml, line 2)"),
        ("a.properties", "\nd\0a\0t\0a\0", "line 2: it is binary, or UTF-16"),
    ] {
        let error = load(name, text).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
    }
    for name in ["a.toml", "a.yaml"] {
        assert!(load(name, b"\n# \xe4").unwrap_err().contains("line 2: it is not UTF-8"));
    }
}

#[test]
fn files_past_a_limit_are_refused() {
    let error = |name: &str, text: String| {
        let path = std::path::Path::new(name);
        let loaded = super::decode(path, text.as_bytes()).and_then(|text| super::read(path, &text));
        loaded.unwrap_err().to_string()
    };
    let many: String = (0..=super::SETTINGS_MAX).map(|number| format!("k{number}=1\n")).collect();
    for (name, text, expected) in [
        ("a.toml", many.clone(), "more than 10000 settings; check that"),
        ("a.properties", many, "more than 10000 settings; check that"),
        ("a.toml", format!("[{}]\nk=1", "x".repeat(300)), "more than 256 bytes"),
        ("a.yaml", "#".repeat(super::FILE_BYTES_MAX + 1), "limit of 4 MiB"),
    ] {
        let error = error(name, text);
        assert!(error.contains(expected), "{name}: {error}");
    }
}
