//! The tools point out a mistyped name, a forgotten flag and the port that is taken, and read the client settings of Kafka's tools.

use std::{fs, net::TcpListener};

use klamm_testing::{TempDir, servers::free_port};

use super::{Broker, klamm, run, utf16};

#[test]
fn suggests_similar_names() {
    let broker = Broker::start();
    let (_, stderr, _) = broker.run("produce|orders", b"a\n");
    assert!(stderr.starts_with("created topic orders with 1 partition\n"), "{stderr}");
    assert!(!broker.run("produce|orders", b"b\n").1.contains("created"));
    broker.run_ok("group|reset|--group|billing|--topic|orders|--to-earliest|--execute", "");
    broker.run_ok("schema|register|orders-value|-|-t|avro", r#""string""#);
    for (line, name) in [
        ("consume|ordres", "orders"),
        ("consume|ordres|--group|g", "orders"),
        ("topic|describe|Orders", "orders"),
        ("topic|delete|order", "orders"),
        ("topic|fork|order@1|copy", "orders"),
        ("cluster|check|-t|ordres", "orders"),
        ("group|lag|biling", "billing"),
        ("group|delete|biling", "billing"),
        ("schema|show|orders", "orders-value"),
        ("schema|delete|order-value", "orders-value"),
        ("produce|order|--encode", "orders-value"),
    ] {
        let message = broker.run_err(line);
        assert!(message.ends_with(&format!("; did you mean {name}?\n")), "{line}: {message}");
    }
    assert!(
        broker
            .run("produce|order", b"a\n")
            .1
            .starts_with("created topic order with 1 partition; did you mean orders?\n")
    );

    let (_, stderr, succeeded) = broker.run("schema|config|orders|--compatibility|full", b"");
    assert!(succeeded && stderr.ends_with("did you mean orders-value?\n"), "{stderr}");

    let (_, stderr, succeeded) = broker.run("schema|check|orders-valeu|-|-t|avro", br#""int""#);
    assert!(
        !succeeded && stderr.contains("there is no subject") && stderr.contains("orders-value?"),
        "{stderr}"
    );
    broker.run_ok("schema|check|orders-valeu|-|-t|avro|--new-subject", r#""int""#);
    assert!(!broker.run("schema|check|orders-valeu|-|-t|avro|--require-subject", br#""int""#).2);
    broker.run_ok("schema|check|orders-value|-|-t|avro|--require-subject", r#""string""#);
}

#[test]
fn logs_in_with_client_properties_and_suggests_only_visible_names() {
    let broker = Broker::with(&[
        "-c",
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
        "-c",
        "sasl.first.user=admin:secret",
        "-c",
        "authorization=acls",
    ]);
    broker.run_ok("user|set|ann|--as|admin:secret", utf16("wönder\r\n"));
    for line in [
        "topic|create|ann-orders",
        "topic|create|ann-salary",
        "acl|allow|ann|describe|topic:ann-*",
        "acl|deny|ann|describe|topic:ann-salary",
    ] {
        broker.run_ok(&format!("{line}|--as|admin:secret"), "");
    }
    let (folder, module) = (TempDir::new(), "org.apache.kafka.common.security.scram.ScramLoginModule");
    let properties = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config={module} required username=\"ann\" password=\"wönder\";\n",
        broker.address
    );
    fs::write(folder.file("client.properties"), utf16(&properties)).unwrap();
    let describe = |topic| {
        run(
            klamm()
                .args(["topic", "describe", "--topic", topic, "--command-config"])
                .arg(folder.file("client.properties")),
            b"",
        )
        .1
    };
    let (visible, hidden) = (describe("ann-order"), describe("ann-salery"));
    assert!(visible.ends_with("did you mean ann-orders?\n"), "{visible}");
    assert!(hidden.contains("there is no topic ann-salery") && !hidden.contains("salary"), "{hidden}");

    // The suggestion needs a second client, and a pipe can be read only once.
    let (_, piped, _) =
        broker.run("topic|describe|ann-order|--command-config|/dev/stdin", &utf16(&properties));
    assert!(piped.ends_with("did you mean ann-orders?\n"), "{piped}");
}

#[test]
fn consume_mentions_decode_only_for_framed_records() {
    let broker = Broker::start();
    broker.run_ok("schema|register|notes-value|-|-t|avro", r#""string""#);
    // The first record has the size of a long.
    broker.run_ok("produce|--encode|notes", "\"ab\"\n\"teapot\"\n");
    for flags in ["-c|1", "-o|1|-e", "-e|--json"] {
        let stderr = broker.run(&format!("consume|notes|{flags}"), b"").1;
        assert_eq!(stderr, "the records were written with a schema; --decode prints them as JSON\n");
    }
    let numbers =
        [5, 1 << 24, 1_790_000_000_000_i64].map(|number| [&number.to_be_bytes()[..], b"\n"].concat());
    broker.run_ok("produce|counts", numbers.concat());
    for line in ["consume|counts|-e", "consume|--decode|notes|-e", "consume|notes|-e|-f|%o"] {
        assert_eq!(broker.run(line, b"").1, "", "{line}");
    }
}

#[test]
fn a_taken_port_names_the_flag_of_its_listener() {
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let (taken, free) = (socket.local_addr().unwrap(), free_port());
    for (line, setting) in [
        (format!("dev --listen {taken}"), "--listen"),
        (format!("dev --listen 127.0.0.1:0 --http {taken}"), "--http"),
        (format!("dev --listen 127.0.0.1:0 --control {taken}"), "--control"),
        (format!("serve --listen 127.0.0.1:0 --registry {taken}"), "--registry"),
        (format!("serve --listen 127.0.0.1:{free} --http 127.0.0.1:0 --cluster {taken}"), "peer.listen"),
    ] {
        let folder = TempDir::new();
        let (_, stderr, succeeded) = run(klamm().current_dir(folder.path()).args(line.split(' ')), b"");
        let message = stderr.lines().last().unwrap_or_default();
        assert!(
            !succeeded && message.contains("another process listens there") && message.contains(setting),
            "{line}: {stderr}"
        );
        assert_eq!(message.contains("--listen"), setting == "--listen", "{message}");
    }
}
