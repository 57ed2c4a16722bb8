//! PgBouncer in front of a PostgreSQL server.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use super::{PASSWORD, Program, Server, folder, postgres::Postgres};
use crate::find_program;

/// Where Debian installs it. Only root has that folder on `PATH`.
const DEBIAN_PROGRAM: &str = "/usr/sbin/pgbouncer";

#[derive(Debug)]
struct PgBouncer {
    executable: PathBuf,
    postgres: Postgres,
    upstream: u16,
    pool_mode: String,
}

impl Server {
    /// PgBouncer for this PostgreSQL server. Outside of session mode, its clients take turns on three sessions.
    pub fn pgbouncer(&self, pool_mode: &str) -> Result<Self, String> {
        let executable = find_program("pgbouncer").unwrap_or_else(|| DEBIAN_PROGRAM.into());
        if !executable.exists() {
            return Err("PgBouncer is not installed (testing/conformance/setup postgres)".to_owned());
        }
        let folder = folder();
        let postgres = Postgres::find(&folder)?;
        let program =
            PgBouncer { executable, postgres, upstream: self.port, pool_mode: pool_mode.to_owned() };
        Self::start(Box::new(program), folder, Vec::new())
    }
}

impl Program for PgBouncer {
    fn serve(&self, data: &Path, port: u16) -> Result<Command, String> {
        let [config, users] = ["pgbouncer.ini", "users"].map(|name| data.with_file_name(name));
        let Self { executable, postgres, upstream, pool_mode } = self;
        let sessions = if pool_mode == "session" { 20 } else { 3 };
        let text = format!(
            "[databases]\npostgres = host=127.0.0.1 port={upstream}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
             listen_port = {port}\nunix_socket_dir =\nauth_type = plain\nauth_file = {}\npool_mode = {pool_mode}\n\
             default_pool_size = {sessions}\nserver_round_robin = 1\n",
            users.display()
        );
        fs::write(&config, text).map_err(|error| error.to_string())?;
        fs::write(&users, format!("\"klamm\" \"{PASSWORD}\"\n")).map_err(|error| error.to_string())?;
        let mut pgbouncer = postgres.command(executable);
        pgbouncer.arg(config);
        Ok(pgbouncer)
    }

    fn probe(&self, port: u16, is_secure: bool) -> Command {
        self.postgres.probe(port, is_secure)
    }

    fn secure(&self, _: u16, _: &Path, _: &Path) -> Result<Vec<String>, String> {
        Err("the tests' PgBouncer has no TLS".to_owned())
    }

    fn url(&self, port: u16, is_secure: bool) -> String {
        self.postgres.url(port, is_secure)
    }
}
