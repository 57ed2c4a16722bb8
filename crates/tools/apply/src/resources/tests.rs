//! Tests of the reading of files.

use super::*;

const HEAD: &str = "apiVersion: klamm.io/v1alpha1\nkind: KlammTopic\nmetadata: { name: orders }\n";

fn parse(text: &str) -> Result<Resources, ApplyError> {
    Resources::parse(&[("a.yaml".to_owned(), text.to_owned())])
}

#[test]
fn files_as_people_save_them_give_the_same_topic() {
    let clean = format!(
        "{HEAD}spec:\n  partitions: 3\n  config:\n    retention.ms: 0604800000\n    ratio: 0.10\n    flag: no\n"
    );
    for text in [
        clean.clone(),
        clean.replace('\n', "\r\n"),
        clean.replace('\n', "\r"),
        clean.trim_end().replace('\n', "  \n"),
        format!("\u{feff}%YAML 1.2\n# note\n--- # first\n{clean}...\n---\n\n---\n# end"),
        format!("apiVersion: v1\nkind: Secret\ndata: {{ a: b }}\n---\n{clean}status: {{ partitions: 1 }}\n"),
        clean
            .replace("name: orders", "name: x, labels: { a: b }")
            .replace("spec:", "spec:\n  topicName: 'orders'"),
    ] {
        let resources = parse(&text).unwrap_or_else(|error| panic!("{text:?}: {error}"));
        let (spec, _) = &resources.topics["orders"];
        assert_eq!(spec.partitions, Some(3));
        assert_eq!(Vec::from_iter(spec.config.values()), ["no", "0.10", "0604800000"], "{text:?}");
    }
}

#[test]
fn a_mistake_is_named_with_its_line() {
    let user = HEAD.replace("KlammTopic", "KlammUser");
    for (second, line, fragment) in [
        (format!("{HEAD}spec:\n  partitons: 3\n"), 10, "partitons"),
        (format!("{HEAD}spec:\n  partitions: six\n"), 10, "invalid"),
        (format!("{HEAD}spec:\n  partitions: 0\n"), 10, "from 1"),
        (format!("{HEAD}spec:\n  partitions: 1\n  partitions: 2\n"), 11, "duplicate"),
        (format!("{HEAD}spec:\n  config:\n    retention.ms:\n"), 11, "null"),
        (format!("{HEAD}spec:\n\tpartitions: 3\n"), 10, "tab"),
        (format!("{HEAD}spec: {{}}\n{HEAD}spec: {{}}\n"), 10, "duplicate"),
        (HEAD.replace("orders", "first") + "spec: {}\n", 6, "a.yaml, line 1"),
        (format!("{HEAD}spec:\n  partitions:\u{a0}3\n"), 10, "non-breaking"),
        (HEAD.replace("klamm.io", "klam.io") + "spec: {}\n", 6, "expected apiVersion"),
        (HEAD.replace("KlammTopic", "Topic") + "spec: {}\n", 7, "not a kind"),
        (
            format!(
                "{user}spec:\n  acls:\n  - {{ resource: Topic, name: a, operations: [Read], patern: Prefixed }}\n"
            ),
            11,
            "patern",
        ),
        (
            format!("{user}spec:\n  acls:\n  - {{ resource: Topic, operations: [Read] }}\n"),
            11,
            "needs a name",
        ),
    ] {
        let text = format!("{}spec: {{}}\n---\n{second}", HEAD.replace("orders", "first"));
        let Err(ApplyError::Invalid(problems)) = parse(&text) else { panic!("{second} was accepted") };
        assert!(problems[0].line == line && problems[0].message.contains(fragment), "{second}: {problems:?}");
    }
}
