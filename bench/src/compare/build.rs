//! The programs that the comparison runs, built if necessary.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

use super::ending;

/// The clone.
pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Where everything is.
pub(crate) struct Built {
    pub(crate) klamm: PathBuf,
    pub(crate) floor: PathBuf,
    pub(crate) load: PathBuf,
    pub(crate) librdkafka: PathBuf,
    pub(crate) kafka: PathBuf,
    pub(crate) slow_sync: PathBuf,
}

/// Builds what is not up to date, in the profile of this program.
pub(crate) fn all(klamm: Option<PathBuf>, folder: &Path) -> io::Result<Built> {
    let (root, beside) = (Path::new(ROOT), beside()?);
    let target = beside.parent().ok_or_else(|| io::Error::other("its folder is in no folder"))?;
    cargo(root, target, profile(&beside), &["-p", "klamm-bench", "--bins"])?;
    let klamm = self::klamm(klamm)?;
    cargo(&root.join("bench/rdkafka"), target, "release", &[])?;
    let slow_sync = folder.join("slow_sync.so");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-O2", "-o"])
        .arg(&slow_sync)
        .arg(root.join("bench/slow_sync.c"))
        .arg("-ldl");
    succeed(cc, "the library that slows syncs was not built")?;
    Ok(Built {
        klamm,
        floor: beside.join("floor"),
        load: beside.join("load"),
        librdkafka: target.join("release/klamm-bench-rdkafka"),
        kafka: root.join("testing/conformance/oracle/kafka"),
        slow_sync,
    })
}

/// The folder of this program.
fn beside() -> io::Result<PathBuf> {
    let own = std::env::current_exe()?;
    Ok(own.parent().ok_or_else(|| io::Error::other("this program is in no folder"))?.to_owned())
}

fn profile(beside: &Path) -> &'static str {
    ["release", "dist"].into_iter().find(|profile| beside.ends_with(profile)).unwrap_or("dev")
}

/// The broker: this binary, or one that is built now.
pub(crate) fn klamm(klamm: Option<PathBuf>) -> io::Result<PathBuf> {
    if let Some(klamm) = klamm {
        return klamm.canonicalize();
    }
    let beside = beside()?;
    let target = beside.parent().ok_or_else(|| io::Error::other("its folder is in no folder"))?;
    cargo(Path::new(ROOT), target, profile(&beside), &["-p", "klamm"])?;
    Ok(beside.join("klamm"))
}

fn cargo(folder: &Path, target: &Path, profile: &str, what: &[&str]) -> io::Result<()> {
    let mut command = Command::new("cargo");
    command.current_dir(folder).args(["build", "--quiet", "--profile", profile]).args(what);
    command.arg("--target-dir").arg(target);
    succeed(command, "cargo did not build it")
}

fn succeed(mut command: Command, else_say: &str) -> io::Result<()> {
    let (mut child, _group) = ending::spawn(&mut command)?;
    if child.wait()?.success() { Ok(()) } else { Err(io::Error::other(format!("{else_say}: {command:?}"))) }
}
