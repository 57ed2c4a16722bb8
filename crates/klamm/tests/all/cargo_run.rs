//! `cargo run` starts a broker. It passes on the variables that the build script sets, and those of the user's build.

use klamm_testing::{Process, TempDir, command};

use crate::common::{binary, stores::LIMIT};

#[test]
fn the_variables_of_a_build_are_no_configuration() {
    let directives = include_str!("../../build.rs").split("cargo::rustc-env=").skip(1);
    let set: Vec<&str> = directives.map(|rest| rest.split_once('=').unwrap().0).collect();
    assert!(!set.is_empty());
    let (folder, mut serve) = (TempDir::new(), command(binary()));
    serve.args(["--listen", "127.0.0.1:0", "-c", "http=", "--data"]).arg(folder.path());
    serve.envs(set.into_iter().chain(["KLAMM_COMMIT", "KLAMM_CACHE_GB"]).map(|name| (name, "1")));
    Process::spawn(&mut serve).unwrap().ready(LIMIT).unwrap();
}
