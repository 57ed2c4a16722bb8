//! Runs the console blocks of docs/operate/backup.md. `new-cluster:9092` is a second broker.

use super::{Site, in_memory};
use crate::common::pages::{Example, examples, plain};

#[test]
fn the_page_is_true() {
    let site = Site::new();
    let (source, target) = (site.broker("source", ""), in_memory());
    let examples = examples(include_str!("../../../../../docs/operate/backup.md"));
    assert!(examples.len() > 6, "the page has {} commands", examples.len());
    for Example { line, output } in examples {
        let line = line.replace("new-cluster:9092", &target.address);
        let said = source.run(&format!("cd {} && {{ {line}; }} 2>&1", site.folder.path().display()));
        let mut found: Vec<_> =
            said.lines().filter(|line| !line.starts_with("progress: ")).map(plain).collect();
        let mut wanted: Vec<_> = output.iter().map(|line| plain(line)).collect();
        if let Some(end) = wanted.iter().position(|line| line == "…") {
            found.truncate(end);
            wanted.truncate(end);
        }
        assert_eq!(found, wanted, "$ {line}");
    }
}
