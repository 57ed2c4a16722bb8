//! `cargo run` must start a broker, although it passes on the variables that the build script and the user's build set.

use klamm_testing::{Process, TempDir, command};

use crate::common::{binary, stores::LIMIT};

#[test]
fn build_variables_are_not_treated_as_configuration() {
    let directives = include_str!("../../build.rs").split("cargo::rustc-env=").skip(1);
    let set: Vec<&str> = directives.map(|rest| rest.split_once('=').unwrap().0).collect();
    assert!(!set.is_empty());
    let (folder, mut serve) = (TempDir::new(), command(binary()));
    serve.args(["--listen", "127.0.0.1:0", "-c", "http=", "--data"]).arg(folder.path());
    serve.envs(set.into_iter().chain(["KLAMM_COMMIT", "KLAMM_CACHE_GB"]).map(|name| (name, "1")));
    Process::spawn(&mut serve).unwrap().ready(LIMIT).unwrap();
}
