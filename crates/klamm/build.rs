//! Finds the commit that `klamm --version` prints: in the variable `KLAMM_COMMIT`, in a packaged crate's `.cargo_vcs_info.json`, or with
//! git. In a release build, it also sets linker flags that merge duplicates and pack relocations.

#![allow(clippy::disallowed_methods, reason = "a build script has no `Env`")]

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Linker flags that merge identical functions, and strings with a common suffix. Rust's own linker supports both; GNU ld lacks the first.
const MERGING_FLAGS: [&str; 2] = ["-Wl,--icf=all", "-Wl,-O2"];

/// The linker flag that shrinks the relocation table by 1.4 MB. The binary then needs glibc 2.36.
const PACKING_FLAG: &str = "-Wl,-z,pack-relative-relocs";

fn main() {
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        let merges = link_probe(&MERGING_FLAGS).is_some();
        // The profile `dist` is for packages, which must also run on older systems. Only the output path distinguishes it from `release`.
        let is_for_this_machine = env::var("HOST") == env::var("TARGET")
            && env::var("OUT_DIR").is_ok_and(|out| out.contains("/release/build/"));
        let runs = |probe: PathBuf| {
            Command::new(probe)
                .output()
                .is_ok_and(|output| output.status.success() && output.stderr.is_empty())
        };
        let packs = merges && is_for_this_machine && link_probe(&[PACKING_FLAG]).is_some_and(runs);
        for flag in MERGING_FLAGS.into_iter().filter(|_| merges).chain(packs.then_some(PACKING_FLAG)) {
            println!("cargo::rustc-link-arg-bins={flag}");
        }
    }

    println!("cargo::rerun-if-env-changed=KLAMM_COMMIT");
    let given = env::var("KLAMM_COMMIT").ok().map(|commit| commit.trim().to_owned());
    let commit = given.filter(|commit| !commit.is_empty()).or_else(packaged_commit).or_else(git_commit);
    let commit = commit.unwrap_or_else(|| "unknown".to_owned());
    let is_hash = commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    // The name has no KLAMM_ prefix: `cargo run` passes this variable to the broker too, which rejects unknown names with that prefix.
    println!("cargo::rustc-env=BUILD_COMMIT={}", commit.get(..8).filter(|_| is_hash).unwrap_or(&commit));
}

/// Links an empty program with these flags, for this build's target and with its linker. Returns its path.
fn link_probe(flags: &[&str]) -> Option<PathBuf> {
    let out = env::var("OUT_DIR").ok()?;
    let source = Path::new(&out).join("probe.rs");
    fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(env::var("RUSTC").ok()?);
    rustc.arg(source).args(["--out-dir", &out, "--target", &env::var("TARGET").ok()?]);
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS").ok()?.split_terminator('\x1f'));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(flags.iter().map(|flag| format!("-Clink-arg={flag}")));
    rustc.output().ok()?.status.success().then(|| Path::new(&out).join("probe"))
}

fn packaged_commit() -> Option<String> {
    let vcs_info = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(vcs_info.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

fn git_commit() -> Option<String> {
    // Check that git tracks this file: a copy of the source may be inside another project's repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    for name in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
