//! Redis, or Valkey where only that is installed.

use std::{fs, path::Path, process::Command};

use super::{PASSWORD, Program};
use crate::{TempDir, command, find_program};

/// The arguments that make each acknowledged write durable.
const DURABLE: [&str; 3] = ["--appendonly=yes", "--appendfsync=always", "--save="];

#[derive(Debug)]
pub(super) struct Redis {
    server: &'static str,
    client: &'static str,
}

impl Redis {
    /// Creates the folder of a server's data.
    pub(super) fn create(folder: &TempDir) -> Result<Self, String> {
        let installed = |name: &str| find_program(name).is_some();
        let pairs = [("redis-server", "redis-cli"), ("valkey-server", "valkey-cli")];
        let found = pairs.into_iter().find(|(server, client)| installed(server) && installed(client));
        let (server, client) = found.ok_or("Redis is not installed (testing/conformance/setup redis)")?;
        fs::create_dir(folder.file("data")).map_err(|error| error.to_string())?;
        Ok(Self { server, client })
    }
}

/// The usual settings and these as arguments: names and values apart.
pub(super) fn arguments(settings: &[&str]) -> Vec<String> {
    let pairs = DURABLE.iter().chain(settings).filter_map(|setting| setting.split_once('='));
    pairs.flat_map(|(name, value)| [name.to_owned(), value.to_owned()]).collect()
}

impl Program for Redis {
    fn serve(&self, data: &Path, port: u16) -> Result<Command, String> {
        let mut redis = command(self.server);
        redis.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--requirepass", PASSWORD]);
        redis.arg("--dir").arg(data);
        Ok(redis)
    }

    fn probe(&self, port: u16, is_secure: bool) -> Command {
        let mut ping = Command::new(self.client);
        ping.args(["-e", "-p", &port.to_string()]).env("REDISCLI_AUTH", PASSWORD);
        if is_secure {
            ping.args(["--tls", "--insecure"]);
        }
        ping.arg("ping");
        ping
    }

    fn secure(&self, port: u16, certificate: &Path, key: &Path) -> Result<Vec<String>, String> {
        let files = [certificate, key].map(|file| file.display().to_string());
        Ok(arguments(&[
            "--port=0",
            "--tls-auth-clients=no",
            &format!("--tls-port={port}"),
            &format!("--tls-cert-file={}", files[0]),
            &format!("--tls-key-file={}", files[1]),
        ]))
    }

    fn url(&self, port: u16, is_secure: bool) -> String {
        let scheme = if is_secure { "rediss" } else { "redis" };
        format!("{scheme}://default:{PASSWORD}@127.0.0.1:{port}/0")
    }
}
