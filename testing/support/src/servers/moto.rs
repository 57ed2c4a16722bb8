//! Stores by moto, as `stores.py` has them. They keep nothing when they are killed.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use super::{Program, Server, folder, http};
use crate::command;

#[derive(Debug)]
struct Moto {
    python: PathBuf,
    /// As `stores.py` calls it.
    store: &'static str,
}

impl Program for Moto {
    fn serve(&self, _: &Path, port: u16) -> Result<Command, String> {
        let mut moto = command(&self.python);
        moto.args(["-c", include_str!("stores.py"), self.store, &port.to_string()]);
        Ok(moto)
    }

    fn probe(&self, port: u16, _: bool) -> Command {
        http::probe(port, "PUT /klamm")
    }

    fn secure(&self, _: u16, _: &Path, _: &Path) -> Result<Vec<String>, String> {
        Err("moto is not started with TLS here".to_owned())
    }

    fn url(&self, port: u16, is_secure: bool) -> String {
        match self.store {
            "gcs" => format!("gs://klamm?endpoint=http://127.0.0.1:{port}"),
            _ => http::s3_url(port, is_secure),
        }
    }
}

impl Server {
    /// Google Cloud Storage with the bucket `klamm`.
    pub fn gcs() -> Result<Self, String> {
        Self::moto("gcs")
    }

    /// A clone of S3 that ignores the condition of a put.
    pub fn careless_s3() -> Result<Self, String> {
        Self::moto("careless")
    }

    fn moto(store: &'static str) -> Result<Self, String> {
        let python = http::installed("moto", "bin/python")?;
        Self::start(Box::new(Moto { python, store }), folder(), Vec::new())
    }
}
