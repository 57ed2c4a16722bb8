//! The stand-in for TiKV. Cargo builds it beside the tests of its crate.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use super::Program;
use crate::command;

#[derive(Debug)]
pub(super) struct FakeTikv(PathBuf);

impl FakeTikv {
    pub(super) fn find() -> Result<Self, String> {
        let test = env::current_exe().map_err(|error| error.to_string())?;
        // A test is in `build/PACKAGE/HASH/out`, and `build` is beside `examples`.
        let built = test.ancestors().nth(5).map(|folder| folder.join("examples/fake_tikv"));
        let built = built.filter(|program| program.exists());
        built.map(Self).ok_or_else(|| {
            "the stand-in for TiKV is not built (cargo build -p klamm-store-tikv --examples)".to_owned()
        })
    }
}

impl Program for FakeTikv {
    fn serve(&self, data: &Path, port: u16) -> Result<Command, String> {
        let mut serve = command(&self.0);
        serve.arg(data).arg(port.to_string());
        Ok(serve)
    }

    fn probe(&self, port: u16, _: bool) -> Command {
        let mut probe = command(&self.0);
        probe.args(["--ask", &port.to_string()]);
        probe
    }

    fn secure(&self, _: u16, certificate: &Path, key: &Path) -> Result<Vec<String>, String> {
        Ok([certificate, key].map(|file| file.display().to_string()).into())
    }

    /// With TLS, clients need files: they are named in options.
    fn url(&self, port: u16, _: bool) -> String {
        format!("tikv://127.0.0.1:{port}/klamm")
    }
}
