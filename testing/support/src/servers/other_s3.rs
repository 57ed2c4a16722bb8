//! Another implementation of S3 in place of MinIO, started by `testing/conformance/s3/s3_servers.py`.

use std::{
    array, env,
    path::{Path, PathBuf},
    process::Command,
};

use super::{Program, free_port, http};

#[derive(Debug)]
pub(super) struct OtherS3 {
    name: String,
    launcher: PathBuf,
    /// The ports of the server's internal services, which must not change at a restart.
    internal_ports: [u16; 7],
}

impl OtherS3 {
    /// The server that `KLAMM_TEST_S3` names, if it is set. `testing/conformance/s3/run` sets it and the launcher's `PYTHONPATH`.
    pub(super) fn from_environment() -> Option<Self> {
        Some(Self {
            name: env::var("KLAMM_TEST_S3").ok()?,
            launcher: env::var_os("KLAMM_TEST_S3_LAUNCHER").expect("it is set with KLAMM_TEST_S3").into(),
            internal_ports: array::from_fn(|_| free_port()),
        })
    }
}

impl Program for OtherS3 {
    fn serve(&self, data: &Path, port: u16) -> Result<Command, String> {
        let mut launcher = Command::new(&self.launcher);
        launcher.args(["serve", &self.name]).arg(data).arg(port.to_string());
        launcher.args(self.internal_ports.map(|port| port.to_string()));
        Ok(launcher)
    }

    fn probe(&self, port: u16, _: bool) -> Command {
        let mut launcher = Command::new(&self.launcher);
        launcher.args(["prepare", &self.name, &port.to_string()]);
        launcher
    }

    fn secure(&self, _: u16, _: &Path, _: &Path) -> Result<Vec<String>, String> {
        Err(format!("{} is not started with TLS here", self.name))
    }

    fn url(&self, port: u16, is_secure: bool) -> String {
        http::s3_url(port, is_secure)
    }
}

impl Drop for OtherS3 {
    fn drop(&mut self) {
        let _ = Command::new(&self.launcher)
            .arg("clean")
            .args(self.internal_ports.map(|port| port.to_string()))
            .status();
    }
}
