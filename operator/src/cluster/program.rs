//! Runs the `klamm` CLI for operations that the REST API lacks: cluster membership and the format level.
//!
//! Secrets are passed in environment variables, never in arguments. Every command is safe to interrupt and retry.
//!
//! The operator acts only on the exit status and JSON output, and passes error text on to the user. The binary comes from the operator's
//! own image, so its flags do not depend on the brokers' release.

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

/// The time that a pass waits for a command. After a timeout, the cluster continues any operation that the command started.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

pub struct KlammCli<'a> {
    pub names: &'a ClusterNames,
    pub secrets: &'a Secrets,
    /// The brokers that membership commands contact.
    pub seeds: Vec<BrokerId>,
}

impl KlammCli<'_> {
    /// Bootstraps a cluster once the given number of brokers respond, unless one of them already belongs to a cluster.
    pub async fn init(&self, brokers: i32) -> Result<(), CliError> {
        self.run_on_peer_port("init", &["--expect", &brokers.to_string(), "--if-not-exists"]).await
    }

    /// Removes a broker from the cluster. Succeeds once all of its replicas have moved to other brokers.
    pub async fn remove(&self, id: BrokerId) -> Result<(), CliError> {
        self.run_on_peer_port("remove", &[&id.to_string(), "--if-exists"]).await
    }

    /// Declares a broker's disk lost, if the cluster has one registered. The cluster rejects this while the broker with that disk still
    /// responds.
    pub async fn retire_disk(&self, id: BrokerId) -> Result<(), CliError> {
        self.run_on_peer_port("replace-disk", &[&id.to_string(), "--no-wait", "--if-exists"]).await
    }

    pub async fn levels(&self) -> Result<FormatLevels, CliError> {
        // Ignore the exit status: if an upgrade would be rejected, the dry run fails but still prints the levels.
        let output = self.run("upgrade", self.upgrade_command(&["--dry-run", "-o", "json"])).await?;
        serde_json::from_slice(&output.stdout).map_err(|_| command_error("upgrade", &output))
    }

    pub async fn upgrade(&self, level: i32, unregister: &[BrokerId]) -> Result<(), CliError> {
        let mut command = self.upgrade_command(&["--level", &level.to_string()]);
        command.args(unregister.iter().map(|id| format!("--unregister={id}")));
        self.run_checked("upgrade", command).await
    }

    async fn run_on_peer_port(&self, name: &'static str, arguments: &[&str]) -> Result<(), CliError> {
        let mut command = command(name, arguments);
        command.args(["--seeds", &self.names.seed_addresses(self.seeds.iter().copied())]);
        command.env("KLAMM_CLUSTER_SECRET", &self.secrets.cluster);
        if let Some(tls) = &self.secrets.tls {
            command.env("KLAMM_PEER_SSL", "true");
            command.env("KLAMM_SSL_KEYSTORE_CERTIFICATE_CHAIN", &tls.certificate);
            command.env("KLAMM_SSL_KEYSTORE_KEY", &tls.key);
            command.env("KLAMM_SSL_TRUSTSTORE_CERTIFICATES", &tls.ca);
        }
        self.run_checked(name, command).await
    }

    fn upgrade_command(&self, arguments: &[&str]) -> Command {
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

    async fn run_checked(&self, name: &'static str, command: Command) -> Result<(), CliError> {
        let output = self.run(name, command).await?;
        if output.status.success() { Ok(()) } else { Err(command_error(name, &output)) }
    }

    /// Runs a command with the CA certificate on its standard input, so that the operator does not have to write a file.
    async fn run(&self, name: &'static str, mut command: Command) -> Result<std::process::Output, CliError> {
        let run = async {
            let mut child = command.spawn()?;
            if let (Some(mut input), Some(tls)) = (child.stdin.take(), &self.secrets.tls) {
                // Ignore write errors, because commands that use the peer port do not read their standard input.
                let _ = input.write_all(tls.ca.as_bytes()).await;
            }
            child.wait_with_output().await
        };
        let output =
            tokio::time::timeout(COMMAND_TIMEOUT, run).await.map_err(|_| CliError::TimedOut(name))?;
        output.map_err(|error| CliError::Failed(name, format!("can't run the program of KLAMM_BIN: {error}")))
    }
}

fn command(name: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("KLAMM_BIN").unwrap_or_else(|| "klamm".into()));
    command.args(["cluster", name]).args(arguments);
    // Remove inherited `KLAMM_*` variables, which the CLI would read as its configuration.
    for (variable, _) in
        std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"KLAMM_"))
    {
        command.env_remove(variable);
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

fn command_error(name: &'static str, output: &std::process::Output) -> CliError {
    let text = String::from_utf8_lossy(&output.stderr);
    let line = text.trim().lines().next_back().map(|line| line.trim_start_matches("klamm: ").to_owned());
    CliError::Failed(name, line.unwrap_or_else(|| output.status.to_string()))
}
