//! `testing/runner` and `.ci/run`, driven by a `./test` whose steps are trivial.
#![allow(clippy::disallowed_methods, reason = "tests make folders and start processes")]

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    process::Command,
};

/// Each step runs the shell commands in the file of its name.
const SCRIPT: &str = r#"#!/usr/bin/env bash
set -uo pipefail
export CARGO_TARGET_DIR=$KLAMM_CACHE/target
source testing/runner/cargo.sh
source testing/runner/runner.sh
steps=(
  "compile 600 normal -       - compiles"
  "lint    600 normal compile - lints"
  "red     600 normal compile - an extra step"
  "blue    600 normal -       - another extra step"
  "main    600 normal -       - a step of the suite that CI starts first"
  "sim     600 normal -       - a step that CI runs if it fits"
  "types   600 normal -       - another such step"
)
default_steps="compile lint" quick_steps=compile
suites=("red red steps/red" "blue blue steps/blue")
declare -A suite_seconds=([main]=2400 [sim]=1000 [types]=1 [red]=1000 [blue]=1)
declare -A step_seconds=([main]=500)
aliases=()
for name in compile lint red blue main sim types; do eval "step_$name() { source steps/$name; }"; done
before_steps() { limit_build_cache; }
after_steps() { :; }
main "$@"
"#;

struct Project(PathBuf);

impl Project {
    fn new(test: &str) -> Self {
        let project = Self(Path::new(env!("CARGO_TARGET_TMPDIR")).join("runner").join(test));
        _ = fs::remove_dir_all(&project.0);
        project.write("test", SCRIPT);
        fs::set_permissions(project.0.join("test"), fs::Permissions::from_mode(0o755)).unwrap();
        project.write(".ci/run", &fs::read_to_string(xtask::root().join(".ci/run")).unwrap());
        fs::create_dir(project.0.join("testing")).unwrap();
        symlink(xtask::root().join("testing/runner"), project.0.join("testing/runner")).unwrap();
        symlink(xtask::root().join("rust-toolchain.toml"), project.0.join("rust-toolchain.toml")).unwrap();
        for step in ["compile", "lint", "red", "blue", "main", "sim", "types"] {
            project.write(&format!("steps/{step}"), "true");
        }
        assert!(project.run("git init -q").0);
        project
    }

    /// Adds a crate that the step `compile` builds as `./test` builds Klamm.
    fn with_crate(self) -> Self {
        self.write("Cargo.toml", "[package]\nname = \"app\"\nedition = \"2024\"\n[workspace]\n");
        self.write("clippy.toml", "");
        self.write("src/main.rs", "fn main() {}\n");
        self.write("steps/compile", "use_clippy_as_compiler; cargo build --offline");
        self.write("steps/lint", r#"check_warnings "$logs/compile.log""#);
        self
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Whether the shell command succeeded, and everything that it printed.
    fn run(&self, command: &str) -> (bool, String) {
        let mut shell = Command::new("bash");
        shell.current_dir(&self.0).env("KLAMM_CACHE", self.0.join("cache")).env_remove("CI");
        shell.env("CARGO_TERM_COLOR", "never").env_remove("KLAMM_CACHE_GB").env_remove("KLAMM_CI_SECONDS");
        let output = shell.args(["-c", &format!("exec 2>&1; {command}")]).output().unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    }

    #[track_caller]
    fn check(&self, command: &str, succeeds: bool, ending: &str) -> String {
        let (succeeded, output) = self.run(command);
        assert!(succeeded == succeeds && output.trim_end().ends_with(ending), "{command}:\n{output}");
        output
    }
}

#[test]
fn last_lines_name_the_suites_that_did_not_run() {
    let project = Project::new("last_lines");
    project.check(
        "./test",
        true,
        "suites that did not run: red blue (run them: ./test red blue)\n2 passed, 0 failed",
    );
    project.check(
        "./test red",
        true,
        "suites that did not run: blue (run them: ./test blue)\n2 passed, 0 failed",
    );
    let output = project.check("./test all", true, "4 passed, 0 failed");
    assert!(!output.contains("did not run"), "{output}");
    project.check("./test green", false, "there is no suite or step green; ./test --help lists them");
}

#[test]
fn step_that_cannot_run_is_named_and_fails_only_in_ci() {
    let project = Project::new("cannot_run");
    project.write("steps/blue", "echo 'kcat is missing'; exit 77");
    let output = project.check("./test blue", true, "0 passed, 0 failed");
    assert!(output.contains("not run: blue: kcat is missing"), "{output}");
    assert_eq!(project.run("./test --outdated"), (true, "blue\n".to_owned()));
    project.check("CI=true ./test blue", false, "0 passed, 1 failed");
}

#[test]
fn ci_repeats_a_known_suite_until_it_passes_with_its_inputs() {
    let project = Project::new("ci_repeats");
    project.check("bash .ci/run", true, "extra suites that ran: sim types\n5 passed, 0 failed");
    project.check("./test red", true, "2 passed, 0 failed");
    project.write("steps/blue", "false");
    project.check("bash .ci/run", true, "extra suites that ran: sim types\n5 passed, 0 failed");

    project.write("steps/red", "false");
    for _ in 0..2 {
        project.check("bash .ci/run", false, "extra suites that ran: sim types red\n6 passed, 1 failed");
    }
    project.write("steps/red", "echo '5 passed in 1.0s'");
    project.check("bash .ci/run", true, "extra suites that ran: sim types red\n11 passed, 0 failed");
    project.check("bash .ci/run", true, "extra suites that ran: sim types\n5 passed, 0 failed");
}

#[test]
fn ci_fails_when_the_default_steps_fail() {
    let project = Project::new("ci_fails");
    project.check("KLAMM_CI_SECONDS=70m bash .ci/run", false, "a positive number of seconds, not 70m");
    project.write("steps/lint", "false");
    project.check("bash .ci/run", false, "4 passed, 1 failed");
    project.write("steps/main", "false");
    project.check("bash .ci/run", false, "3 passed, 2 failed");
    project.write("test", "#!/bin/sh\necho 1; [ \"$1 $#\" != '--within 2' ]\n");
    project.check("bash .ci/run", false, "0 passed, 1 failed");
}

#[test]
fn ci_fails_when_it_stops_a_suite() {
    let project = Project::new("ci_stops");
    let script = r#"#!/bin/sh
case "$*" in
  "--seconds main") echo 1000 ;;
  --seconds*) echo 1 ;;
  --outdated) ;;
  *sim) echo "5 passed, 0 failed"; exec sleep 500 ;;
  *) echo "1 passed, 0 failed" ;;
esac"#;
    project.write("test", script);
    let ending = "extra suites that ran: none\n\
        extra suites that did not run, for lack of time: types (run them: ./test types)\n\
        failed: ./test sim was stopped at the time limit\n\
        7 passed, 1 failed";
    project.check("KLAMM_CI_SECONDS=15 bash .ci/run", false, ending);
}

#[test]
fn stopped_suite_stays_outdated() {
    let project = Project::new("stopped_suite");
    project.check("./test blue", true, "1 passed, 0 failed");
    project.write("steps/blue", "touch started; sleep 500");
    let stop = "./test blue & until [ -e started ] || ! kill -0 $!; do sleep 0.1; done; kill $!; wait $!";
    assert!(project.check(stop, false, "0 passed, 0 failed").contains("stopped"));
    assert_eq!(project.run("./test --outdated"), (true, "blue\n".to_owned()));
}

#[test]
fn ci_starts_no_suite_that_does_not_fit() {
    let project = Project::new("ci_fits");
    project.check("./test red", true, "2 passed, 0 failed");
    project.write("steps/red", "false");
    project.write("steps/sim", "false");
    project.check(
        "KLAMM_CI_SECONDS=900 bash .ci/run",
        true,
        "that ran: types\nextra suites that did not run, for lack of time: sim red (run them: ./test sim red)\n4 passed, 0 failed",
    );
}

#[test]
fn ci_names_the_steps_that_do_not_fit() {
    let project = Project::new("ci_steps_fit");
    project.write("steps/main", "false");
    project.check("./test --within 900 main", false, "0 passed, 1 failed");
    project.check("./test --within soon main", false, "--within needs a positive number of seconds");
    let output = project.check("KLAMM_CI_SECONDS=499 bash .ci/run", true, "3 passed, 0 failed");
    let line = "steps that did not run, for lack of time: main (run them: ./test --step main)\nextra suites";
    assert!(output.contains(line), "{output}");
}

#[test]
fn ci_scales_estimates_by_the_time_of_main() {
    let project = Project::new("ci_scales");
    project.write("steps/main", "sleep 2");
    project.check("KLAMM_CI_SECONDS=2000 bash .ci/run", true, "that ran: sim types\n5 passed, 0 failed");
    project.write("test", &SCRIPT.replace("[main]=2400", "[main]=1"));
    project.check(
        "KLAMM_CI_SECONDS=2000 bash .ci/run",
        true,
        "sim (run them: ./test sim)\n4 passed, 0 failed",
    );
}

#[test]
fn ci_fails_on_a_suite_without_an_estimate() {
    let project = Project::new("ci_no_estimate");
    project.write("test", &SCRIPT.replace("[sim]=1000", ""));
    project.check("bash .ci/run", false, "this suite has no estimate");
}

#[test]
fn clippy_warning_fails_lint_even_when_nothing_is_compiled_again() {
    let project = Project::new("clippy_warning").with_crate();
    project.check("./test", true, "2 passed, 0 failed");
    project.write("src/main.rs", "fn main() {\n    return;\n}\n");
    for _ in 0..2 {
        let output = project.check("./test", false, "1 passed, 1 failed");
        assert!(output.contains("needless_return"), "{output}");
    }
    assert!(!project.run("cat cache/logs/compile.log").1.contains("Compiling"));
}

#[test]
fn binary_of_another_target_directory_is_not_tested() {
    let project = Project::new("other_target").with_crate();
    project.write("steps/compile", r#"build_binary "$CARGO_TARGET_DIR/debug/app" cargo build --offline"#);
    project.check("./test compile", true, "1 passed, 0 failed");
    project.write(".cargo/config.toml", "build.target = \"host-tuple\"");
    assert!(project.check("./test compile", false, "0 passed, 1 failed").contains("remove build.target"));
}

#[test]
fn builds_above_the_limit_are_cleaned() {
    let project = Project::new("cache_limit").with_crate();
    project.check("./test compile", true, "1 passed, 0 failed");
    let binary = project.0.join("cache/target/debug/app");
    project.check("./test blue", true, "1 passed, 0 failed");
    assert!(binary.exists());
    project.write("cache/target/packages/klamm.deb", "");
    project.check("KLAMM_CACHE_GB=0 ./test blue", true, "1 passed, 0 failed");
    assert!(!binary.exists());
    assert!(project.0.join("cache/target/packages/klamm.deb").exists());
    project.check("KLAMM_CACHE_GB=lots ./test blue", false, "must be a number of gigabytes, not lots");
}
