//! `klamm doctor`: checks that this machine meets a broker's needs, and prints advice for each problem.

use std::{fmt, io::IoSlice, path::Path, process::Stdio, time::Duration};

use clap::Args;
use klamm_client::{Client, Options};
use klamm_env::{BLOCK_BYTES, OpenMode};
use klamm_node::{
    Config, Env,
    config::{Door, Fit},
    storage,
};
use tokio::time::timeout;

use super::{CliError, ConnectionArgs, ServeArgs, listing::print, say::plural};

/// The arguments of `klamm doctor`: the configuration of the broker to check for.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm doctor                                check for the default configuration
  klamm doctor --config klamm.toml            check for `klamm serve --config klamm.toml`

The broker may be running. If it runs on an object store, the command also shows what a put budget would save.
The exit code is 1 if a check fails.")]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    serve: ServeArgs,
}

/// The severity of a finding, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Good,
    Advice,
    Bad,
}

/// The result of one check.
struct Finding {
    subject: String,
    severity: Severity,
    /// The observed state, and the remedy if one is needed.
    message: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.severity {
            Severity::Good => "ok",
            Severity::Advice => "advice",
            Severity::Bad => "BAD",
        };
        writeln!(f, "{state:<7} {}: {}", self.subject, self.message)
    }
}

/// The timeout of one check. A later response counts as none.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of sequential synced writes that measure the disk's latency.
const SYNC_LATENCY_SAMPLES: usize = 20;
/// A sync latency above this makes every `acks=all` response slow.
const SYNC_LATENCY_MAX: Duration = Duration::from_millis(15);
/// The lowest advisable limit of open files. Client connections and topics both use file descriptors.
const OPEN_FILES_MIN: u64 = 4096;
const GIB: u64 = 1 << 30;
const SECONDS_PER_DAY: i64 = 86_400;

/// Runs `klamm doctor`.
pub(super) async fn run(args: &DoctorArgs, remote: &ConnectionArgs) -> Result<(), CliError> {
    let env = Env::os();
    let (config, fit) = args.serve.configure(&*env.disk).await?;
    let mut worst = Severity::Good;
    let mut report = |finding: Finding| {
        worst = worst.max(finding.severity);
        print(&finding.to_string())
    };
    report(Finding {
        subject: "configuration".to_owned(),
        severity: Severity::Good,
        message: "it is good".to_owned(),
    })?;
    for listener_config in config.listeners()? {
        report(check_listener(&env, &listener_config).await)?;
        if let Some(address) = &listener_config.advertised {
            report(check_advertised(&env, address).await)?;
        }
    }
    let other_listeners = [
        ("http", &config.http),
        ("registry", &config.registry),
        ("grpc", &config.grpc),
        ("postgres", &config.postgres),
        ("peer.listen", &config.peer_listen),
    ];
    for (key, address) in other_listeners.into_iter().filter(|(_, address)| !address.is_empty()) {
        let (severity, message) = match env.net.listen(address).await {
            Ok(_) => (Severity::Good, "the port is free".to_owned()),
            Err(error) => {
                (Severity::Advice, format!("{error}; choose another address, unless this broker runs there"))
            }
        };
        report(Finding { subject: format!("{key} {address}"), severity, message })?;
    }
    report(check_open_files(&fit))?;
    if let Some(folder) = storage::folder(&config).map_err(CliError::failed)? {
        for finding in check_disk(&env, &folder).await {
            report(finding)?;
        }
    }
    for finding in check_certificates(&env, &config).await {
        report(finding)?;
    }
    for reached in storage::reach(&config, &env).await.map_err(CliError::failed)? {
        let (severity, message) = match reached.took {
            Ok(took) => (Severity::Good, format!("it answers in {}", format_ms(took))),
            Err(reason) => (Severity::Bad, reason),
        };
        report(Finding { subject: format!("store {}", reached.url), severity, message })?;
    }
    if remote.names_cluster() || storage::has_object_store(&config) {
        let mut remote = remote.clone();
        if !remote.names_cluster() {
            remote.bootstrap = config.listeners()?.into_iter().next().map(|listener| listener.address);
        }
        report(Box::pin(check_cost(&remote)).await)?;
    }
    report(check_clock().await)?;
    match worst {
        Severity::Bad => Err(CliError::failed("some checks failed; see the lines marked BAD")),
        _ => Ok(()),
    }
}

fn format_ms(took: Duration) -> String {
    format!("{:.1} ms", took.as_secs_f64() * 1000.0)
}

/// Checks that a broker can listen on the address, or that one already does.
async fn check_listener(env: &Env, config: &Door) -> Finding {
    let subject = format!("listener {}", config.address);
    let error = match env.net.listen(&config.address).await {
        Ok(_) => {
            return Finding { subject, severity: Severity::Good, message: "the port is free".to_owned() };
        }
        Err(error) => error,
    };
    let options =
        Options { bootstrap: vec![config.address.clone()], timeout: CHECK_TIMEOUT, ..Options::default() };
    let client = Client::new(env.clone(), options);
    let runs = !config.protocol.has_tls() && client.serves(klamm_client::ApiKey::Metadata).await.is_ok();
    let (severity, message) = match runs {
        true => (Severity::Good, "a broker runs there".to_owned()),
        false => (Severity::Advice, format!("{error}; end what listens there, unless it is this broker")),
    };
    Finding { subject, severity, message }
}

/// Checks that the advertised address is reachable from this machine. The result may differ on other machines.
async fn check_advertised(env: &Env, address: &str) -> Finding {
    let (severity, message) = match timeout(CHECK_TIMEOUT, env.net.connect(address)).await {
        Ok(Ok(_)) => (Severity::Good, "something answers there".to_owned()),
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => (
            Severity::Good,
            "the machine is there; the port is closed, which is fine while no broker runs".to_owned(),
        ),
        Ok(Err(error)) => (
            Severity::Advice,
            format!("{error}; clients are sent there, so the name must lead to this broker"),
        ),
        Err(_) => {
            (Severity::Advice, "no answer; look for a firewall between clients and this address".to_owned())
        }
    };
    Finding { subject: format!("advertised address {address}"), severity, message }
}

fn check_open_files(fit: &Fit) -> Finding {
    let limit = klamm_env::raise_open_files_limit();
    let (severity, message) = match (fit, limit) {
        (Fit::Short(reason), _) => (Severity::Bad, reason.clone()),
        (_, Some(limit)) if limit < OPEN_FILES_MIN => (
            Severity::Advice,
            format!("{limit}; raise it with `ulimit -n`, or LimitNOFILE= in systemd's unit"),
        ),
        (_, Some(limit)) => (Severity::Good, limit.to_string()),
        (_, None) => (Severity::Good, "no limit".to_owned()),
    };
    Finding { subject: "open files".to_owned(), severity, message }
}

/// Checks the data directory's free space and sync latency.
async fn check_disk(env: &Env, folder: &Path) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut report = |label: &str, severity, message| {
        findings.push(Finding { subject: format!("{label} {}", folder.display()), severity, message });
    };
    if let Err(error) = env.disk.create_folder(folder).await {
        report("data in", Severity::Bad, format!("{error}; choose another folder with --data"));
        return findings;
    }
    if let Ok(space) = env.disk.space(folder).await {
        let free = format!("{:.0} GiB of {:.0} are free", to_gib(space.usable), to_gib(space.total));
        match space.usable < space.total / 10 || space.usable < GIB {
            true => report(
                "space in",
                Severity::Advice,
                format!("{free}; a broker stops writing when the disk is full"),
            ),
            false => report("space in", Severity::Good, free),
        }
    }
    match measure_sync_latency(env, folder).await {
        Ok(took) if took > SYNC_LATENCY_MAX => {
            let advice_text = "each response to acks=all waits for it; a local SSD takes 0.1 to 5 ms";
            report("a synced write in", Severity::Advice, format!("{}; {advice_text}", format_ms(took)));
        }
        Ok(took) => report("a synced write in", Severity::Good, format_ms(took)),
        Err(error) => report("data in", Severity::Bad, format!("can't write there: {error}")),
    }
    findings
}

fn to_gib(bytes: u64) -> f64 {
    bytes as f64 / GIB as f64
}

/// Measures the median latency of a synced write in the directory.
async fn measure_sync_latency(env: &Env, folder: &Path) -> std::io::Result<Duration> {
    let path = folder.join("doctor.tmp");
    let file = env.disk.open(&path, OpenMode::Create).await?;
    let mut times = Vec::new();
    let measured = async {
        for index in 0..SYNC_LATENCY_SAMPLES as u64 {
            let started_at = env.clock.monotonic();
            file.write_at(index * BLOCK_BYTES as u64, &mut [IoSlice::new(&[7; BLOCK_BYTES])])?;
            file.sync_data().await?;
            times.push(env.clock.monotonic() - started_at);
        }
        Ok(())
    };
    let done = measured.await;
    env.disk.remove(&path).await?;
    times.sort_unstable();
    done.map(|()| times[times.len() / 2])
}

/// Checks the expiry dates of the configured certificates.
async fn check_certificates(env: &Env, config: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (file, expires) in klamm_node::certificate_expiries(env, config).await {
        let (severity, message) =
            match expires.map(|at_s| (at_s - env.clock.wall_ms() / 1000).div_euclid(SECONDS_PER_DAY)) {
                Err(error) => (Severity::Bad, error.cause().to_owned()),
                Ok(days) if days < 0 => (Severity::Bad, "it has expired; put a new one there".to_owned()),
                Ok(days) if days < 30 => (
                    Severity::Advice,
                    format!("it expires in {}; put a new one there", plural(days as usize, "day")),
                ),
                Ok(days) => (Severity::Good, format!("it expires in {} days", days)),
            };
        findings.push(Finding { subject: format!("certificate {file}"), severity, message });
    }
    findings
}

/// Checks whether a put budget would lower the running cluster's cost, or limits a client. The finding is never [`Severity::Bad`].
async fn check_cost(remote: &ConnectionArgs) -> Finding {
    let finding =
        |severity: Severity, message: String| Finding { subject: "cost".to_owned(), severity, message };
    let request =
        Box::pin(async { storage::estimate_cost(&remote.client().await?).await.map_err(CliError::failed) });
    let estimate = match timeout(CHECK_TIMEOUT, request).await {
        Ok(Ok(estimate)) => estimate,
        Ok(Err(CliError::Failed(reason))) => {
            return finding(Severity::Good, format!("not estimated: {reason}"));
        }
        _ => return finding(Severity::Good, "not estimated: no broker responds".to_owned()),
    };
    let (dollars, window_s) = (estimate.monthly_dollars, estimate.window_ms / 1000);
    let mut total = format!("${dollars:.2} a month at the rates of the last {window_s} s");
    if !estimate.warnings.is_empty() {
        total += &format!(" (incomplete: {})", estimate.warnings.join("; "));
    }
    if !estimate.limited_clients.is_empty() {
        return finding(Severity::Advice, format!("{total}; {}", estimate.limited_clients.join("; ")));
    }
    let Some(advice) = estimate.put_budget else { return finding(Severity::Good, total) };
    let (saved, interval_ms) = (advice.monthly_dollars_saved, advice.interval_ms);
    let message = format!(
        "{total}; a put budget would save about ${saved:.2} a month, but writes would wait for a put every {interval_ms} ms; \
         run `klamm config set klamm.put.interval.ms={interval_ms}`"
    );
    finding(Severity::Advice, message)
}

/// Checks that the system clock is synchronized, because timestamps and retention depend on it.
async fn check_clock() -> Finding {
    let mut command = tokio::process::Command::new("timedatectl");
    command.args(["show", "--property=NTPSynchronized", "--value"]).stdin(Stdio::null()).kill_on_drop(true);
    let response = timeout(CHECK_TIMEOUT, command.output()).await;
    let response = response.ok().and_then(Result::ok).map(|output| output.stdout);
    let (severity, message) = match response.as_deref() {
        Some(b"yes\n") => (Severity::Good, "it is synchronized"),
        Some(b"no\n") => (Severity::Advice, "it is not synchronized; timestamps and retention go by it"),
        _ => (
            Severity::Good,
            "nobody here knows whether it is synchronized; timestamps and retention go by it",
        ),
    };
    Finding { subject: "clock".to_owned(), severity, message: message.to_owned() }
}
