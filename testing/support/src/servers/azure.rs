//! Azure's Blob Storage, by Azurite. What it acknowledged in the last seconds is lost when it is killed.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use super::{Program, Server, folder, http};
use crate::command;

/// Signed with the emulator's key, which is the same everywhere; valid until 2099.
const CREATE: &str = "PUT /devstoreaccount1/klamm?restype=container&sv=2020-02-10&ss=b&srt=c&sp=c&se=2099-01-01T00%3A00%3A00Z\
                      &sig=bhcYLHB%2FyZ06LPbPjy6G7%2FkEJ2w%2FMIHhjsehaai6H1Y%3D";

#[derive(Debug)]
struct Azurite(PathBuf);

impl Program for Azurite {
    fn serve(&self, data: &Path, port: u16) -> Result<Command, String> {
        let mut azurite = command(&self.0);
        // It knows no version of the protocol that is newer than itself.
        azurite.args([
            "--skipApiVersionCheck",
            "--disableTelemetry",
            "--silent",
            "--blobPort",
            &port.to_string(),
        ]);
        azurite.arg("--location").arg(data);
        Ok(azurite)
    }

    fn probe(&self, port: u16, _: bool) -> Command {
        http::probe(port, CREATE)
    }

    fn secure(&self, _: u16, _: &Path, _: &Path) -> Result<Vec<String>, String> {
        Err("Azurite is not started with TLS here".to_owned())
    }

    fn url(&self, port: u16, _: bool) -> String {
        format!("az://klamm?endpoint=http://127.0.0.1:{port}/devstoreaccount1")
    }
}

impl Server {
    /// Azure's Blob Storage with the container `klamm`.
    pub fn azure() -> Result<Self, String> {
        let program = Azurite(http::installed("azurite", "node_modules/.bin/azurite-blob")?);
        Self::start(Box::new(program), folder(), Vec::new())
    }
}
