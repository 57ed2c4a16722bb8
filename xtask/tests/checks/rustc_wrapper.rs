//! `testing/rustc`: a check reuses the build of a registry's library, but only one with the same features all the way down.
#![allow(clippy::disallowed_methods, reason = "the tests write crates to the real disk")]

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

/// Notes each crate that the compiler is given.
const COMPILER: &str =
    "#!/bin/sh\n[ \"$1\" != --crate-name ] || echo \"$2\" >> \"$0.log\"\nexec rustc \"$@\"\n";

/// `app` uses `upper`, which calls a function that `lower` has only with a feature. The two libraries lie in the registry.
struct Project(PathBuf);

impl Project {
    fn new(test: &str) -> Self {
        let project = Self(Path::new(env!("CARGO_TARGET_TMPDIR")).join(test));
        let _ = fs::remove_dir_all(&project.0);
        project.add(
            "home/registry/src/lower",
            "[features]\nextra = []",
            "#[cfg(feature = \"extra\")] pub fn extra() {}",
        );
        project.add(
            "home/registry/src/upper",
            "[dependencies]\nlower.path = \"../lower\"",
            "pub use lower::extra;",
        );
        project.add(
            "app",
            "[workspace]\n[features]\nextra = [\"lower/extra\"]\n[dependencies]\n\
             lower.path = \"../home/registry/src/lower\"\nupper.path = \"../home/registry/src/upper\"",
            "pub use upper::extra;",
        );
        fs::write(project.0.join("compiler"), COMPILER).unwrap();
        fs::set_permissions(project.0.join("compiler"), fs::Permissions::from_mode(0o755)).unwrap();
        project
    }

    fn add(&self, path: &str, manifest: &str, source: &str) {
        let (folder, name) = (self.0.join(path), path.rsplit('/').next().unwrap());
        fs::create_dir_all(folder.join("src")).unwrap();
        let package = format!("[package]\nname = \"{name}\"\nedition = \"2024\"\n{manifest}\n");
        fs::write(folder.join("Cargo.toml"), package).unwrap();
        fs::write(folder.join("src/lib.rs"), source).unwrap();
    }

    /// The crates that the compiler was given, or what cargo printed as it failed.
    fn cargo(&self, arguments: &str) -> Result<Vec<String>, String> {
        let log = self.0.join("compiler.log");
        fs::write(&log, "").unwrap();
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(arguments.split(' ')).current_dir(self.0.join("app")).env("CARGO_INCREMENTAL", "0");
        cargo.env("CARGO_TARGET_DIR", self.0.join("target")).env("CARGO_HOME", self.0.join("home"));
        cargo.env("RUSTC", self.0.join("compiler")).env("RUSTC_WRAPPER", xtask::root().join("testing/rustc"));
        let output = cargo.output().unwrap();
        if !output.status.success() {
            return Err(String::from_utf8(output.stderr).unwrap());
        }
        Ok(fs::read_to_string(log).unwrap().lines().map(str::to_owned).collect())
    }
}

#[test]
fn a_check_reuses_built_libraries_and_leaves_them_fresh() {
    let project = Project::new("wrapper-reuse");
    assert_eq!(project.cargo("build --features extra").unwrap(), ["lower", "upper", "app"]);
    assert_eq!(project.cargo("check --features extra").unwrap(), ["app"]);
    assert!(project.cargo("check --features extra").unwrap().is_empty());
    assert!(project.cargo("build --features extra").unwrap().is_empty());
}

#[test]
fn a_library_is_checked_when_a_feature_below_it_differs() {
    let project = Project::new("wrapper-features");
    project.cargo("build --features extra").unwrap();
    let failure = project.cargo("check").unwrap_err();
    assert!(failure.contains("could not compile `upper`"), "{failure}");
}

#[test]
fn without_a_build_every_library_is_checked() {
    let project = Project::new("wrapper-unbuilt");
    assert_eq!(project.cargo("check --features extra").unwrap(), ["lower", "upper", "app"]);
}
