//! Pages show what really happens: their console blocks are run, in order, against a `klamm dev` of each page.
//! Numbers and ids may differ, and where a line of the page is `…` anything may follow.

use std::time::Duration;

use klamm_testing::{Process, Signal, TempDir, command, servers::free_port};

use super::{binary, search_path};

/// A command and what the page shows of its output.
pub(crate) struct Example {
    pub(crate) line: String,
    pub(crate) output: Vec<String>,
}

/// The console blocks of a page.
pub(crate) fn examples(page: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    let mut inside = false;
    for line in page.lines() {
        match (line, line.strip_prefix("$ ")) {
            ("```console", _) => inside = true,
            ("```", _) => inside = false,
            (_, Some(command)) if inside => {
                examples.push(Example { line: command.to_owned(), output: Vec::new() });
            }
            _ if inside => examples.last_mut().expect("a command comes first").output.push(line.to_owned()),
            _ => {}
        }
    }
    examples
}

/// A line without what differs from run to run: numbers, ids, the width of columns.
pub(crate) fn plain(line: &str) -> String {
    let words = line.split_whitespace().map(|word| {
        let word = if word.len() >= 22 && word.ends_with(')') { "ID)" } else { word };
        let mut plain = String::new();
        for character in word.chars() {
            match character {
                '0'..='9' if plain.ends_with('#') => {}
                '0'..='9' => plain.push('#'),
                other => plain.push(other),
            }
        }
        plain.replace("#.#", "#")
    });
    words.collect::<Vec<_>>().join(" ")
}

pub(crate) fn is_true(name: &str) {
    let page = klamm_testing::in_repository("docs").join(name);
    let page = std::fs::read_to_string(page).expect("the page is there");
    let examples = examples(&page);
    assert!(examples.len() > 8, "the page has {} commands", examples.len());
    let limit = Duration::from_secs(30);
    let [http, postgres] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let here = TempDir::new();
    let args = [
        "dev",
        "--listen",
        "127.0.0.1:0",
        // Other tests leave no spare time.
        "-c",
        "sql.priority=normal",
        "-c",
        &format!("postgres={}", if name == "use/sql.md" { &postgres } else { "" }),
    ];
    // A page may begin with `klamm dev` and flags of its own.
    let flags = examples[0].line.strip_prefix("klamm dev ").unwrap_or_default().split_whitespace();
    let mut broker =
        Process::spawn(command(binary()).args(args).args(flags).env("KLAMM_HTTP", &http)).expect("it starts");
    let address = broker.ready(limit).expect("it serves");
    let path = search_path();
    // A build without optimisation gets fewer trips. They still fill more than an hour in each partition.
    let trips = include_str!("../../../../demos/trips.sql").replace("10000000", "60000");
    std::fs::create_dir(here.file("demos"))
        .and_then(|()| std::fs::write(here.file("demos/trips.sql"), trips))
        .expect("it is written");
    let mut wrong = Vec::new();
    for Example { line, output } in examples {
        if line == "klamm dev" || line.starts_with("klamm dev -c ") {
            continue; // it runs already
        }
        let run = line.replace("localhost:8080", &http).replace("localhost:5432", &postgres);
        let result = command("sh")
            .args(["-c", &format!("{{ {run}; }} 2>&1")])
            .current_dir(here.path())
            .env("PATH", &path)
            .env("KLAMM_BOOTSTRAP", &address)
            .output()
            .expect("there is a shell");
        let said = String::from_utf8_lossy(&result.stdout).into_owned();
        let wanted: Vec<_> = output.iter().map(|line| plain(line)).collect();
        let found: Vec<_> = said.lines().map(plain).collect();
        let same = match wanted.iter().position(|line| line == "…") {
            Some(end) => found.len() >= end && found[..end] == wanted[..end],
            None => found == wanted,
        };
        if !same {
            wrong.push(format!("$ {line}\n{said}"));
        }
    }
    broker.signal(Signal::TERM).expect("it runs");
    assert!(broker.wait(limit).is_some(), "it ends, and removes its folder");
    assert!(wrong.is_empty(), "docs/{name} shows something else than:\n{}", wrong.join("\n"));
}
