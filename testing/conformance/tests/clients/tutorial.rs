//! Runs the commands of `docs/start/tutorial.md` in one shell, and compares what they print with the page. Only the ports differ.

use std::{env, fs, time::Duration};

use klamm_conformance::{TempDir, binary, run};
use klamm_testing::{
    command, in_repository,
    servers::{free_port, installed},
};

const PORTS: [&str; 7] = ["8080", "9092", "9093", "9094", "9192", "9193", "9194"];

/// Stops at the first command that fails, and leaves no broker behind.
const PRELUDE: &str =
    "set -e -o pipefail\ntrap 'kill -9 $(jobs -p) 2> /dev/null || true; tail -n 20 *.log >&2' EXIT\n";

fn script(page: &str) -> String {
    let blocks = page.split("```sh\n").skip(1);
    blocks.map(|block| block.split_once("```").expect("the block is closed").0).collect()
}

/// The comment lines that follow each `# Output:`.
fn expected_output(script: &str) -> Vec<&str> {
    let sections = script.split("# Output:\n").skip(1);
    sections.flat_map(|section| section.lines().map_while(|line| line.strip_prefix("# "))).collect()
}

#[test]
#[ignore = "needs clients: ./test main"]
fn tutorial_prints_what_the_page_shows() {
    let setup = command(in_repository("testing/conformance/setup"))
        .arg("python")
        .envs(env::var_os("KLAMM_CACHE").map(|cache| ("KLAMM_CACHE", cache)))
        .status();
    assert!(setup.expect("the setup script starts").success());
    let python_programs = installed("python", "bin").expect("the setup script installed Python's clients");

    let mut script =
        script(&fs::read_to_string(in_repository("docs/start/tutorial.md")).expect("the page exists"));
    // Two passes, so that a free port's digits are not taken for a port of the page.
    for (index, port) in PORTS.iter().enumerate() {
        script = script.replace(port, &format!("<port {index}>"));
    }
    for index in 0..PORTS.len() {
        script = script.replace(&format!("<port {index}>"), &free_port().to_string());
    }

    let directory = TempDir::new();
    std::os::unix::fs::symlink(binary(), directory.file("klamm")).expect("the link is created");
    let inherited = env::var("PATH").expect("PATH is set");
    let mut shell = command("timeout");
    // On expiry, `timeout` signals its whole process group, which includes the brokers.
    shell
        .args(["--kill-after=10", "240", "bash", "-c", &format!("{PRELUDE}{script}")])
        .current_dir(directory.path())
        .env("HOME", directory.path())
        .env("PATH", format!("{}:{}:{inherited}", directory.path().display(), python_programs.display()));
    let stdout = run(shell, Vec::new(), Duration::from_secs(300)).expect_success("the tutorial");
    let stdout = String::from_utf8(stdout).expect("the output is text");

    let expected = expected_output(&script);
    assert!(expected.len() >= 8, "{expected:?}");
    let mut printed = stdout.lines();
    for line in expected {
        assert!(printed.any(|printed| printed == line), "{line:?} is missing or out of order in:\n{stdout}");
    }
}
