//! Programs of three client libraries: librdkafka, Java's and franz-go.

use std::{fs, process::Command};

use crate::{
    bench::{Bench, install},
    stop::Stop,
};

/// They need little; brokers and a store need the rest.
const JAVA: [&str; 5] = [
    "-Xmx128m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
    "-cp",
];

/// A script beside this program's source.
pub(crate) fn python(bench: &Bench, script: &str) -> Command {
    let mut command = Command::new(&bench.python);
    command.arg("-B").arg(klamm_testing::in_repository("testing/faults").join(script));
    command
}

/// A class of `testing/conformance/clients/java`.
pub(crate) fn java(class: &str) -> Result<Command, Stop> {
    let classpath = install("java")?.join("java/classpath");
    let classpath = fs::read_to_string(&classpath).map_err(Stop::io("read", &classpath))?;
    let mut command = Command::new("java");
    command.args(JAVA).args([classpath.trim(), &format!("conformance.{class}")]);
    Ok(command)
}

/// Returns the command that runs `testing/conformance/clients/go` with the argument `word`.
pub(crate) fn go(word: &str) -> Result<Command, Stop> {
    let mut command = Command::new(install("go")?.join("go/client"));
    command.arg(word);
    Ok(command)
}
