//! Tests that can't run where they are.

use std::{env, fs::File, io::Write as _, thread};

/// Names the file in which `./test` collects such tests.
const FILE: &str = "KLAMM_NOT_RUN";

/// Reports that the calling test can't run, so that `./test` does not count it as passed. A test that needs a server or a tool also has
/// the attribute `#[ignore = "needs ..."]`.
///
/// # Panics
/// Outside `./test`, where the test would otherwise pass.
pub fn not_run(why: &str) {
    let line = format!("not run: {}: {why}\n", thread::current().name().unwrap_or("a test"));
    let path = env::var_os(FILE).unwrap_or_else(|| panic!("{line}"));
    let written = File::options()
        .create(true)
        .append(true)
        .open(path)
        .and_then(|mut file| file.write_all(line.as_bytes()));
    written.unwrap_or_else(|error| panic!("can't report {line}: {error}"));
}
