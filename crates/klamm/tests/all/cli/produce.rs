//! `klamm produce`: which lines fail, and what becomes of the others.

use klamm_testing::TempDir;

use super::Broker;

/// The lines of standard error that name a failed line, without the broker's words.
fn failed(said: &str) -> Vec<&str> {
    let named = said.lines().filter_map(|line| line.strip_prefix("klamm: ")?.split_once(": producing to "));
    named.map(|(place, _)| place).collect()
}

#[test]
fn a_record_that_is_refused_holds_up_no_other() {
    let broker = Broker::start();
    broker.good("topic|create|t|-c|max.message.bytes=1024", "");
    let long = "x".repeat(1000);
    let lines: Vec<String> =
        (1..=600).map(|line| if line % 250 == 2 { long.clone() } else { line.to_string() }).collect();
    let (_, said, good) = broker.run("produce|t", lines.join("\n").as_bytes());
    assert!(!good && said.contains("MESSAGE_TOO_LARGE"), "{said}");
    assert_eq!(failed(&said), ["line 2", "line 252", "line 502"], "{said}");
    assert!(
        said.contains("\n597 records to t, ") && said.ends_with("\nklamm: 597 records sent, 3 failed\n"),
        "{said}"
    );
    let written: Vec<String> = broker.good("consume|t|-e", "").lines().map(str::to_owned).collect();
    assert!(
        written.iter().eq(lines.iter().filter(|line| **line != long)),
        "in order, each once: {written:?}"
    );
}

#[test]
fn records_that_the_broker_names_fail_alone() {
    let broker = Broker::start();
    broker.good("topic|create|users|-c|cleanup.policy=compact", "");
    let (_, said, good) = broker.run("produce|users|-K|:", b"ann:1\nnobody\nbob:2\n\nnobody else\neve:3\n");
    assert!(
        !good && said.contains("INVALID_RECORD (87): Compacted topic cannot accept message without key"),
        "{said}"
    );
    assert_eq!(failed(&said), ["line 2", "line 5"], "{said}");
    assert_eq!(broker.good("consume|users|-e|-K|:", ""), "ann:1\nbob:2\neve:3\n");
}

#[test]
fn a_line_may_name_a_partition_that_is_not_there() {
    let broker = Broker::start();
    let (_, said, good) =
        broker.run("produce|t|--json", b"{\"value\":1}\n{\"value\":2,\"partition\":7}\n{\"value\":3}\n");
    assert!(!good && said.starts_with("klamm: line 2: topic t has no partition 7; it has 1"), "{said}");
    assert_eq!(broker.good("consume|t|-e", ""), "1\n3\n");
}

#[test]
fn files_of_windows() {
    let broker = Broker::start();
    let (_, said, good) = broker.run("produce|t", b"a\r\nb\r\n");
    assert!(good && said.starts_with("the lines end with CR LF") && said.lines().count() == 2, "{said}");
    let (_, said, good) = broker.run("produce|t|-D|\\r\\n", b"c\r\nd");
    assert!(good && said.lines().count() == 1, "{said}");
    let (_, said, good) =
        broker.run("produce|t|--json", b"\xef\xbb\xbf{\"value\":\"e\"}\r\n{\"value\":\"f\"}\r\n");
    assert!(good && said.lines().count() == 1, "{said}");
    assert_eq!(broker.good("consume|t|-e", ""), "a\r\nb\r\nc\nd\ne\nf\n");
}

#[test]
fn inputs_are_files_pipes_and_standard_input() {
    let broker = Broker::start();
    let folder = TempDir::new();
    let (one, two) = (folder.file("one"), folder.file("two"));
    std::fs::write(&one, "a\nb").unwrap();
    std::fs::write(&two, "c\n!\n").unwrap();
    let line = format!("cat {} | klamm produce t -q {} /dev/stdin", two.display(), one.display());
    assert!(broker.shell(&line, b"").2);
    assert!(broker.shell("klamm produce t -q -", b"d\n").2);
    assert_eq!(broker.good("consume|t|-e", ""), "a\nb\nc\n!\nd\n");
    let (_, said, _) = broker.run(&format!("produce|t|--json|{}|{}", one.display(), two.display()), b"");
    assert!(said.contains(&format!("klamm: {}, line 2: not JSON", two.display())), "{said}");
    let said = broker.bad("produce|t|/no/such/file");
    assert!(said.starts_with("klamm: can't read /no/such/file: ") && said.lines().count() == 1, "{said}");
}
