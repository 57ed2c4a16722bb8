//! The console blocks of docs/operate/recovery.md show what really happens. Numbers may differ, and a line `…` stands for any lines.

use std::fs;

use klamm_testing::command;

use super::{Disks, FIRST_FILE, Site, create_on_all, flip_text};
use crate::common::{
    pages::{Example, examples, plain},
    search_path,
};

#[test]
fn the_page_on_recovery() {
    let site =
        Site::after("for value in first second third; do echo order-$value | klamm produce orders -q; done");
    flip_text(&site.path(FIRST_FILE), "order-second");
    let brokers = Disks::new(&site, 3).start(&[1, 2, 3]);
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
            .current_dir(site.0.path())
            .env("PATH", search_path());
        let said = String::from_utf8(shell.output().unwrap().stdout).unwrap();
        let (wanted, mut found): (Vec<_>, _) =
            (output.iter().map(|line| plain(line)).collect(), said.lines().map(plain));
        let is_true = match wanted.iter().any(|line| line == "…") {
            true => wanted.iter().filter(|line| *line != "…").all(|line| found.any(|next| next == *line)),
            false => found.eq(wanted),
        };
        assert!(is_true, "docs/operate/recovery.md shows something else than:\n$ {line}\n{said}");
    }
}
