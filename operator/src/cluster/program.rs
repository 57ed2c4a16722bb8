//! Runs the `klamm` program for what the REST API lacks: the members of a cluster, and its format level.
//!
//! Secrets go into its environment and never into arguments. Every command may be interrupted and repeated.
//!
//! Only the exit status and JSON output decide; the text of an error is passed on to the user. The program comes from the operator's own
//! image, so its flags do not depend on the brokers' release.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::connection::ADMIN_USER;
use super::error::CliError;
use super::names::ClusterNames;
use super::observed::FormatLevels;
use super::secrets::Secrets;
use super::spec::BrokerId;

/// A pass waits this long for a command. The cluster goes on with what the command began.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Program<'a> {
    pub names: &'a ClusterNames,
    pub secrets: &'a Secrets,
    /// The brokers to ask.
    pub seeds: Vec<BrokerId>,
}

impl Program<'_> {
    /// Begins a cluster once so many brokers answer, unless one of them belongs to a cluster.
    pub async fn init(&self, brokers: i32) -> Result<(), CliError> {
        self.on_peers("init", &["--expect", &brokers.to_string(), "--if-not-exists"]).await
    }

    /// Returns when other brokers have all replicas of this one.
    pub async fn remove(&self, id: BrokerId) -> Result<(), CliError> {
        self.on_peers("remove", &[&id.to_string(), "--if-exists"]).await
    }

    /// Declares a broker's disk lost, if the cluster knows one. The cluster refuses while that disk answers.
    pub async fn retire_disk(&self, id: BrokerId) -> Result<(), CliError> {
        self.on_peers("replace-disk", &[&id.to_string(), "--no-wait", "--if-exists"]).await
    }

    pub async fn levels(&self) -> Result<FormatLevels, CliError> {
        // A raise that would be refused is an error to the command, which still prints the levels.
        let output = self.run("upgrade", self.as_client(&["--dry-run", "-o", "json"])).await?;
        serde_json::from_slice(&output.stdout).map_err(|_| failure("upgrade", &output))
    }

    pub async fn upgrade(&self, level: i32, unregister: &[BrokerId]) -> Result<(), CliError> {
        let mut command = self.as_client(&["--level", &level.to_string()]);
        command.args(unregister.iter().map(|id| format!("--unregister={id}")));
        self.succeed("upgrade", command).await
    }

    async fn on_peers(&self, name: &'static str, arguments: &[&str]) -> Result<(), CliError> {
        let mut command = command(name, arguments);
        command.args(["--seeds", &self.names.seeds(self.seeds.iter().copied())]);
        command.env("KLAMM_CLUSTER_SECRET", &self.secrets.cluster);
        if let Some(tls) = &self.secrets.tls {
            command.env("KLAMM_PEER_SSL", "true");
            command.env("KLAMM_SSL_KEYSTORE_CERTIFICATE_CHAIN", &tls.certificate);
            command.env("KLAMM_SSL_KEYSTORE_KEY", &tls.key);
            command.env("KLAMM_SSL_TRUSTSTORE_CERTIFICATES", &tls.ca);
        }
        self.succeed(name, command).await
    }

    fn as_client(&self, arguments: &[&str]) -> Command {
        let mut command = command("upgrade", arguments);
        command.env("KLAMM_BOOTSTRAP", self.names.bootstrap_address());
        if let Some(password) = &self.secrets.admin_password {
            command.env("KLAMM_USER", format!("{ADMIN_USER}:{password}"));
        }
        if self.secrets.tls.is_some() {
            command.env("KLAMM_TLS_CA", "/dev/stdin");
        }
        command
    }

    async fn succeed(&self, name: &'static str, command: Command) -> Result<(), CliError> {
        let output = self.run(name, command).await?;
        if output.status.success() { Ok(()) } else { Err(failure(name, &output)) }
    }

    /// Runs a command with the authority's certificate as its input, so that the operator writes no file.
    async fn run(
        &self,
        name: &'static str,
        mut command: Command,
    ) -> Result<std::process::Output, CliError> {
        let run = async {
            let mut child = command.spawn()?;
            if let (Some(mut input), Some(tls)) = (child.stdin.take(), &self.secrets.tls) {
                // Commands for the peer port do not read it.
                let _ = input.write_all(tls.ca.as_bytes()).await;
            }
            child.wait_with_output().await
        };
        let output =
            tokio::time::timeout(COMMAND_TIMEOUT, run).await.map_err(|_| CliError::TimedOut(name))?;
        output.map_err(|error| {
            CliError::Failed(name, format!("can't run the program of KLAMM_BIN: {error}"))
        })
    }
}

fn command(name: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("KLAMM_BIN").unwrap_or_else(|| "klamm".into()));
    command.args(["cluster", name]).args(arguments);
    // The program would read them as its configuration.
    for (variable, _) in
        std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"KLAMM_"))
    {
        command.env_remove(variable);
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

fn failure(name: &'static str, output: &std::process::Output) -> CliError {
    let text = String::from_utf8_lossy(&output.stderr);
    let line = text.trim().lines().next_back().map(|line| line.trim_start_matches("klamm: ").to_owned());
    CliError::Failed(name, line.unwrap_or_else(|| output.status.to_string()))
}
