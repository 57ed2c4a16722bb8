//! `klamm mirror` rejects invalid arguments before it connects to a broker, and its errors quote no secret.

use std::fs;

use klamm_testing::TempDir;

use super::{klamm, non_kafka_server, run};

/// Each command line, with a part of its expected error. `SOURCE` stands for the address of the test's server.
const REFUSALS: &[(&str, &str)] = &[
    ("start --from alice:hunter2@SOURCE", "--from expects HOST:PORT"),
    ("start --from SOURCE --from-user alice:hunter2", "KLAMM_MIRROR_PASSWORD"),
    ("start --from SOURCE --from-user alice --from-password=hunter2", "--from-password-file"),
    ("start --from SOURCE --from-user alice --from-password-file empty", "empty is empty"),
    ("start --from SOURCE --from-user alice --from-password-file binary", "binary is not UTF-8"),
    ("start --from SOURCE --from-user alice --from-mechanism GSSAPI", "SCRAM-SHA-512"),
    ("start --from SOURCE --from-password-file secret", "--from-user"),
    ("start --from SOURCE --from-user alice --from-token-file secret", "cannot be used with"),
    ("start --from SOURCE --from-tls-key secret", "--from-tls-cert"),
    ("start --from SOURCE --from-tls-ca missing", "can't read missing"),
    ("start --from SOURCE --registry ftp://alice:hunter2@SOURCE", "--registry is malformed"),
    ("start --from SOURCE --registry http://alice:hunter2@SOURCE --skip schemas", "--skip schemas"),
    ("start --from SOURCE --registry-ca secret", "needs --registry"),
    ("start --from SOURCE --from-config kerberos.properties --from-tls", "cannot be used with"),
    ("start --from SOURCE --from-config kerberos.properties", "line 2: sasl.kerberos.service.name"),
    ("start --from SOURCE --from-config store.properties", "check ssl.keystore.password"),
    ("start --from SOURCE --from-config token-file.properties", "must be an http or https URL"),
    ("start --from SOURCE --from-config role.properties", "AWS_PROFILE at the brokers"),
    ("start --from SOURCE --from-aws-region eu-west-1", "needs --from-aws-iam"),
    ("start --from-config empty", "no bootstrap.servers"),
    ("start --from SOURCE --skip users", "groups, acls, quotas, schemas"),
    ("start --from SOURCE --throttle 50", "at least 1KiB"),
    ("start --from SOURCE --sync-interval 2h", "from 100ms to 1h"),
    ("status --wait 60", "units"),
    ("status --name a/b", "letters, digits"),
    ("verify --topics orders-[0-9]+", "no regular expression"),
    ("promote --topics=", "a topic's name"),
    ("promote --force --wait 1s", "cannot be used with"),
    // The arguments are valid, but the server is not a broker.
    (
        "start --from SOURCE --from-user alice --from-password-file secret --registry http://a:hunter2@SOURCE",
        "SOURCE",
    ),
];

#[test]
fn wrong_arguments_are_refused_without_their_secrets() {
    let (folder, address) = (TempDir::new(), non_kafka_server(b"HTTP/1.1 400 Bad Request\r\n\r\n"));
    for (name, bytes) in [("secret", &b"hunter2\n"[..]), ("binary", b"hunter2\xff"), ("empty", b"\n")] {
        fs::write(folder.file(name), bytes).unwrap();
    }
    let store =
        klamm_testing::in_repository("crates/foundation/tls/fixtures/keytool.jks").display().to_string();
    for (name, text) in [
        (
            "kerberos.properties",
            "security.protocol=SASL_SSL\nsasl.kerberos.service.name=hunter2\nsasl.mechanism=PLAIN",
        ),
        (
            "token-file.properties",
            "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:hunter2",
        ),
        (
            "role.properties",
            "security.protocol=SASL_SSL\nsasl.mechanism=AWS_MSK_IAM\n\
             sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required awsRoleArn=hunter2;",
        ),
        (
            "store.properties",
            &format!("security.protocol=SSL\nssl.keystore.location={store}\nssl.keystore.password=hunter2"),
        ),
    ] {
        fs::write(folder.file(name), text).unwrap();
    }
    for (line, expected) in REFUSALS {
        let mut tool = klamm();
        tool.current_dir(folder.path()).args(["-b", &address, "mirror"]);
        let (out, err, succeeded) = run(tool.args(line.replace("SOURCE", &address).split(' ')), b"");
        assert!(!succeeded && out.is_empty(), "{line}: {out}");
        assert!(err.contains(&expected.replace("SOURCE", &address)), "{line}: {err}");
        assert!(!err.contains("hunter2"), "{line}: {err}");
    }
}
