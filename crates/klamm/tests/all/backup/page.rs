//! Runs the console blocks of docs/operate/backup.md. `new-cluster:9092` is a second broker.

use super::{BackupFixture, in_memory};
use crate::common::pages::{Example, examples, normalize};

#[test]
fn backup_page_examples_match_the_real_output() {
    let fixture = BackupFixture::new();
    let (source, target) = (fixture.broker("source", ""), in_memory());
    let examples = examples(include_str!("../../../../../docs/operate/backup.md"));
    assert!(examples.len() > 6, "the page has {} commands", examples.len());
    for Example { line, output } in examples {
        let line = line.replace("new-cluster:9092", &target.address);
        let printed = source.run(&format!("cd {} && {{ {line}; }} 2>&1", fixture.folder.path().display()));
        let mut actual: Vec<_> =
            printed.lines().filter(|line| !line.starts_with("progress: ")).map(normalize).collect();
        let mut expected: Vec<_> = output.iter().map(|line| normalize(line)).collect();
        if let Some(end) = expected.iter().position(|line| line == "…") {
            actual.truncate(end);
            expected.truncate(end);
        }
        assert_eq!(actual, expected, "$ {line}");
    }
}
