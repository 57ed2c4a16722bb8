//! Checks the examples in the documentation: runs each page's console blocks in order against a `klamm dev` of its own, and compares the
//! output. Numbers and ids may differ, and a line `…` in the page matches any remaining output. A YAML block that begins with
//! `# NAME.yaml` becomes that file.

use std::time::Duration;

use klamm_testing::{Process, Signal, TempDir, command, free_address};

use super::{binary, search_path};

/// A command from a documentation page, and the output that the page shows for it.
pub(crate) struct Example {
    pub(crate) line: String,
    pub(crate) output: Vec<String>,
}

/// Returns the commands in a page's console blocks, each with its expected output.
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

/// Normalizes a line by masking the parts that vary between runs: numbers, ids and column widths.
pub(crate) fn normalize(line: &str) -> String {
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

pub(crate) fn check_page(name: &str) {
    let page = klamm_testing::in_repository("docs").join(name);
    let page = std::fs::read_to_string(page).expect("the page is there");
    let examples = examples(&page);
    assert!(examples.len() > 3, "the page has {} commands", examples.len());
    let limit = Duration::from_secs(30);
    let [http, postgres] = [(); 2].map(|()| free_address());
    let work_dir = TempDir::new();
    let args = [
        "dev",
        "--listen",
        "127.0.0.1:0",
        // Run queries at normal priority, because concurrent tests leave no idle CPU time.
        "-c",
        "sql.priority=normal",
        "-c",
        &format!("postgres={}", if name == "use/sql.md" { &postgres } else { "" }),
    ];
    // If the page's first command is `klamm dev`, use its flags too.
    let flags = examples[0].line.strip_prefix("klamm dev ").unwrap_or_default().split_whitespace();
    let mut broker =
        Process::spawn(command(binary()).args(args).args(flags).env("KLAMM_HTTP", &http)).expect("it starts");
    let address = broker.ready(limit).expect("it serves");
    let path = search_path();
    // Generate fewer trips, because the build is unoptimized. They still span more than an hour in each partition.
    let trips = include_str!("../../../../demos/trips.sql").replace("10000000", "60000");
    std::fs::create_dir(work_dir.file("demos"))
        .and_then(|()| std::fs::write(work_dir.file("demos/trips.sql"), trips))
        .expect("it is written");
    for block in page.split("```yaml\n# ").skip(1) {
        let (name, rest) = block.split_once('\n').expect("the block has lines");
        let (text, _) = rest.split_once("```").expect("the block ends");
        std::fs::write(work_dir.file(name), text).expect("it is written");
    }
    let mut mismatches = Vec::new();
    for Example { line, output } in examples {
        if line == "klamm dev" || line.starts_with("klamm dev -c ") {
            continue; // already running
        }
        let run = line.replace("localhost:8080", &http).replace("localhost:5432", &postgres);
        let result = command("sh")
            .args(["-c", &format!("{{ {run}; }} 2>&1")])
            .current_dir(work_dir.path())
            .env("PATH", &path)
            .env("KLAMM_BOOTSTRAP", &address)
            .output()
            .expect("there is a shell");
        let printed = String::from_utf8_lossy(&result.stdout).into_owned();
        let expected: Vec<_> = output.iter().map(|line| normalize(line)).collect();
        let found: Vec<_> = printed.lines().map(normalize).collect();
        let same = match expected.iter().position(|line| line == "…") {
            Some(end) => found.len() >= end && found[..end] == expected[..end],
            None => found == expected,
        };
        if !same {
            mismatches.push(format!("$ {line}\n{printed}"));
        }
    }
    broker.signal(Signal::TERM).expect("it runs");
    assert!(broker.wait(limit).is_some(), "it ends, and removes its folder");
    assert!(mismatches.is_empty(), "docs/{name} shows something else than:\n{}", mismatches.join("\n"));
}
