//! PostgreSQL. It refuses to run as root, so root starts it as another user.

use std::{
    fs,
    os::unix::fs::chown,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::process::getuid;

use super::{PASSWORD, Program, START_MAX, Server, folder, run};
use crate::{TempDir, command, find_program, watch};

/// Where Debian keeps a folder for each version.
const VERSIONS: &str = "/usr/lib/postgresql";

#[derive(Debug)]
pub(super) struct Postgres {
    programs: PathBuf,
    /// User and group, if this process is root's.
    runs_as: Option<(u32, u32)>,
}

/// The methods that only a PostgreSQL server supports.
impl Server {
    /// Runs SQL; the rows, with `|` between their columns.
    pub fn sql(&self, sql: &str) -> Result<String, String> {
        run(Command::new(programs()?.join("psql")).arg(self.url()).args(["-XAtqc", sql]))
    }

    /// Starts a standby of this server, for which all commits wait from now on.
    pub fn synchronous_standby(&self) -> Result<Self, String> {
        let folder = folder();
        let postgres = Postgres::find(&folder)?;
        let mut backup = postgres.command("pg_basebackup");
        backup.args(["--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--no-manifest", "-d"]);
        run(backup.arg(self.url()).arg("-D").arg(folder.file("data")))?;
        let standby =
            Self::start(Box::new(postgres), folder, vec!["-cwal_retrieve_retry_interval=200".to_owned()])?;
        self.sql("ALTER SYSTEM SET synchronous_standby_names = '*'")?;
        self.sql("SELECT pg_reload_conf()")?;
        self.await_row("SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'")?;
        // It is the checkpointer that makes commits wait, once it has read the setting.
        self.sql("CHECKPOINT")?;
        Ok(standby)
    }

    /// Returns when a commit waits for the standby.
    pub fn await_waiting_commit(&self) -> Result<(), String> {
        self.await_row("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
    }

    /// Makes this standby a primary.
    pub fn promote(&self) -> Result<(), String> {
        self.sql("SELECT pg_promote()").map(drop)
    }

    /// A URL with two hosts: this server, then the other one.
    pub fn url_with(&self, other: &Self) -> String {
        self.url().replace("/postgres", &format!(",127.0.0.1:{}/postgres", other.port))
    }

    fn await_row(&self, sql: &str) -> Result<(), String> {
        let found = watch(START_MAX, || self.sql(sql).ok().filter(|rows| !rows.is_empty()));
        found.map(drop).ok_or_else(|| format!("no row in time: {sql}"))
    }
}

impl Postgres {
    /// Finds the programs, and hands a folder to their user.
    pub(super) fn find(folder: &TempDir) -> Result<Self, String> {
        let postgres = Self { programs: programs()?, runs_as: other_user()? };
        postgres.give(folder.path())?;
        Ok(postgres)
    }

    /// Creates a server's data in a folder.
    pub(super) fn create(folder: &TempDir) -> Result<Self, String> {
        let postgres = Self::find(folder)?;
        let password = folder.file("password");
        fs::write(&password, PASSWORD).map_err(|error| error.to_string())?;
        let mut initdb = postgres.command("initdb");
        initdb.args(["--username=klamm", "--auth=password", "--encoding=UTF8", "--locale=C", "--no-sync"]);
        initdb.arg(format!("--pwfile={}", password.display())).arg("-D").arg(folder.file("data"));
        run(&mut initdb)?;
        Ok(postgres)
    }

    /// Hands a file to the server's user.
    fn give(&self, path: &Path) -> Result<(), String> {
        let Some((user, group)) = self.runs_as else { return Ok(()) };
        chown(path, Some(user), Some(group)).map_err(|error| format!("chown {}: {error}", path.display()))
    }

    /// One of its programs, or any by its absolute path. The process that is started becomes the program.
    pub(super) fn command(&self, name: impl AsRef<Path>) -> Command {
        let program = self.programs.join(name);
        let Some((user, group)) = self.runs_as else { return command(program) };
        let mut setpriv = command("setpriv");
        setpriv.args([format!("--reuid={user}"), format!("--regid={group}"), "--clear-groups".to_owned()]);
        // The folder of the test may be closed to that user.
        setpriv.arg(program).current_dir("/");
        setpriv
    }
}

impl Program for Postgres {
    fn serve(&self, data: &Path, port: u16) -> Result<Command, String> {
        let mut postgres = self.command("postgres");
        postgres.args([
            "-clisten_addresses=127.0.0.1",
            "-cunix_socket_directories=",
            "-p",
            &port.to_string(),
        ]);
        postgres.arg("-D").arg(data);
        Ok(postgres)
    }

    fn probe(&self, port: u16, _: bool) -> Command {
        let mut ready = Command::new(self.programs.join("pg_isready"));
        ready.args(["-h", "127.0.0.1", "-p", &port.to_string()]);
        ready
    }

    fn secure(&self, _: u16, certificate: &Path, key: &Path) -> Result<Vec<String>, String> {
        self.give(key)?;
        let files = [("ssl_cert_file", certificate), ("ssl_key_file", key)];
        let files = files.map(|(name, file)| format!("-c{name}={}", file.display()));
        Ok(["-cssl=on".to_owned()].into_iter().chain(files).collect())
    }

    fn url(&self, port: u16, _: bool) -> String {
        format!("postgres://klamm:{PASSWORD}@127.0.0.1:{port}/postgres")
    }
}

/// The folder of the programs: that of Debian's newest server, or else the one on `PATH` that has a server.
fn programs() -> Result<PathBuf, String> {
    let versions = fs::read_dir(VERSIONS).into_iter().flatten().flatten();
    let number = |path: &Path| path.file_name()?.to_str()?.parse::<u32>().ok();
    let servers = versions.map(|version| version.path()).filter(|path| path.join("bin/postgres").exists());
    let newest = servers.max_by_key(|path| number(path)).map(|version| version.join("bin"));
    newest
        .or_else(|| Some(find_program("postgres")?.parent()?.to_owned()))
        .ok_or_else(|| "PostgreSQL is not installed (testing/conformance/setup postgres)".to_owned())
}

fn other_user() -> Result<Option<(u32, u32)>, String> {
    if !getuid().is_root() {
        return Ok(None);
    }
    let id = |option: &str| {
        let of = |user: &str| run(Command::new("id").args([option, user]));
        let id = of("postgres").or_else(|_| of("nobody"))?;
        id.parse::<u32>().map_err(|error| format!("id {option}: {error}"))
    };
    Ok(Some((id("-u")?, id("-g")?)))
}
