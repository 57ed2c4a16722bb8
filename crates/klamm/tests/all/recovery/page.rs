//! Runs the console blocks of docs/operate/recovery.md, and compares their output. Numbers may differ, and a line `…` stands for any lines.

use std::fs;

use klamm_testing::command;

use super::{DiskCluster, FIRST_FILE, WorkDir, create_on_all, flip_text};
use crate::common::{
    pages::{Example, examples, normalize},
    search_path,
};

#[test]
fn recovery_page_examples_match_the_real_output() {
    let work_dir = WorkDir::after(
        "for value in first second third; do echo order-$value | klamm produce orders -q; done",
    );
    flip_text(&work_dir.path(FIRST_FILE), "order-second");
    let brokers = DiskCluster::new(&work_dir, 3).start(&[1, 2, 3]);
    create_on_all(&brokers[0], "orders", 1);
    brokers[0].run("seq 10 | klamm produce orders -q");
    brokers[0].run(
        "klamm group reset billing --topic orders --to latest --execute && seq 10 | klamm produce orders -q",
    );
    drop(brokers);

    let page = fs::read_to_string(klamm_testing::in_repository("docs/operate/recovery.md")).unwrap();
    let examples = examples(&page);
    assert!(examples.len() >= 5, "the page has {} commands", examples.len());
    for Example { line, output } in examples {
        let mut shell = command("sh");
        shell
            .args(["-c", &format!("{{ {line}; }} 2>&1")])
            .current_dir(work_dir.0.path())
            .env("PATH", search_path());
        let printed = String::from_utf8(shell.output().unwrap().stdout).unwrap();
        let (expected, mut actual): (Vec<_>, _) =
            (output.iter().map(|line| normalize(line)).collect(), printed.lines().map(normalize));
        let is_match = match expected.iter().any(|line| line == "…") {
            true => expected.iter().filter(|line| *line != "…").all(|line| actual.any(|next| next == *line)),
            false => actual.eq(expected),
        };
        assert!(is_match, "docs/operate/recovery.md shows something else than:\n$ {line}\n{printed}");
    }
}
