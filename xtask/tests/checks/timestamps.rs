//! `testing/timestamps`: a new clone builds what differs from the last run, and nothing else.
#![allow(clippy::disallowed_methods, reason = "the tests write clones to the real disk")]

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, SystemTime},
};

const MANIFEST: &str = "[package]\nname = \"tiny\"\nedition = \"2024\"\n[workspace]\n";

/// Clones of a program that prints one expression, with one target directory.
struct Clones(PathBuf);

fn run(command: &mut Command, folder: &Path) -> String {
    let output = command.current_dir(folder).output().unwrap();
    let printed = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
    assert!(output.status.success(), "{printed}");
    printed
}

impl Clones {
    fn new(test: &str) -> Self {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(test);
        let _ = fs::remove_dir_all(&folder);
        Self(folder)
    }

    fn add(&self, name: &str, expression: &str) -> PathBuf {
        let clone = self.0.join(name);
        fs::create_dir_all(clone.join("src")).unwrap();
        fs::write(clone.join("Cargo.toml"), MANIFEST).unwrap();
        // The machine may have no other toolchain.
        fs::copy(xtask::root().join("rust-toolchain.toml"), clone.join("rust-toolchain.toml")).unwrap();
        fs::write(clone.join("src/main.rs"), format!("fn main() {{ print!(\"{{}}\", {expression}) }}"))
            .unwrap();
        run(Command::new("git").arg("init"), &clone);
        run(self.cargo().arg("generate-lockfile"), &clone);
        run(Command::new("git").args(["add", "."]), &clone);
        clone
    }

    /// Its own home, so that it waits for no other cargo's lock.
    fn cargo(&self) -> Command {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.env("CARGO_TARGET_DIR", self.0.join("target")).env("CARGO_HOME", self.0.join("home"));
        cargo
    }

    /// Whether cargo compiled, and what the program printed.
    fn build(&self, clone: &Path) -> (bool, String) {
        let printed = run(self.cargo().arg("run"), clone);
        (printed.contains("Compiling"), printed.lines().last().unwrap().to_owned())
    }

    fn build_with_record(&self, clone: &Path) -> (bool, String) {
        let script = xtask::root().join("testing/timestamps");
        let call = |action| run(Command::new(&script).arg(action).arg(self.0.join("target")), clone);
        call("restore");
        let built = self.build(clone);
        call("record");
        built
    }
}

#[test]
fn a_new_clone_compiles_only_other_content() {
    let clones = Clones::new("timestamps-content");
    assert_eq!(clones.build_with_record(&clones.add("a", "1")), (true, "1".into()));
    assert_eq!(clones.build_with_record(&clones.add("b", "1")), (false, "1".into()));

    // Cargo alone would take it for built.
    let older = clones.add("c", "2");
    let yesterday = SystemTime::now() - Duration::from_hours(24);
    File::open(older.join("src/main.rs")).unwrap().set_modified(yesterday).unwrap();
    assert_eq!(clones.build_with_record(&older), (true, "2".into()));
}

#[test]
fn another_build_voids_the_record() {
    let clones = Clones::new("timestamps-void");
    clones.build_with_record(&clones.add("a", "1"));
    assert_eq!(clones.build(&clones.add("b", "2")), (true, "2".into()));
    assert_eq!(clones.build_with_record(&clones.add("c", "1")), (true, "1".into()));
}

#[test]
fn a_program_with_its_clones_path_is_compiled_again() {
    let clones = Clones::new("timestamps-path");
    for name in ["a", "b"] {
        let clone = clones.add(name, concat!("env!", r#"("CARGO_MANIFEST_DIR")"#));
        assert_eq!(clones.build_with_record(&clone), (true, clone.display().to_string()));
    }
}

#[test]
fn older_clone_is_compiled_after_another_has_built() {
    let clones = Clones::new("timestamps-older");
    let older = clones.add("a", "1");
    for name in ["b", "c"] {
        assert_eq!(clones.build(&clones.add(name, "2")), (true, "2".into()));
        assert_eq!(clones.build_with_record(&older), (true, "1".into()));
    }
}

#[test]
fn own_build_is_reused_without_a_record() {
    let clones = Clones::new("timestamps-own");
    let clone = clones.add("with space", "1");
    clones.build(&clone);
    assert_eq!(clones.build_with_record(&clone), (false, "1".into()));
}
