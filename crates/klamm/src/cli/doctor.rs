//! `klamm doctor`: looks at what a broker needs of its machine, and says what to do about it.

use std::{fmt, io::IoSlice, path::Path, process::Stdio, time::Duration};

use clap::Args;
use klamm::{
    Config, Env,
    config::{Door, Fit},
    storage,
};
use klamm_client::{Client, Options};
use klamm_env::{BLOCK_BYTES, OpenMode};
use tokio::time::timeout;

use super::{ServeArgs, Stop, listing::print, say::plural};

/// For which broker.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm doctor                                check for the default configuration
  klamm doctor --config klamm.toml            check for `klamm serve --config klamm.toml`

The broker may be running. The exit code is 1 if a check fails.")]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    serve: ServeArgs,
}

/// How things are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Good,
    Advice,
    Bad,
}

/// Something that was looked at.
struct Finding {
    what: String,
    state: State,
    /// How it is, and what to do.
    told: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.state {
            State::Good => "ok",
            State::Advice => "advice",
            State::Bad => "BAD",
        };
        writeln!(f, "{state:<7} {}: {}", self.what, self.told)
    }
}

/// Longer waits are as good as no answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// So many writes are synced, one after the other.
const SYNCS: usize = 20;
/// Above this, each `acks=all` answer is slow.
const SYNC_SLOW: Duration = Duration::from_millis(15);
/// Clients have connections, and topics have files.
const FILES_MIN: u64 = 4096;
const GIB: u64 = 1 << 30;
const DAY_S: i64 = 86_400;

/// Runs it.
pub(super) async fn run(args: &DoctorArgs) -> Result<(), Stop> {
    let env = Env::os();
    let (config, fit) = args.serve.configure(&*env.disk).await?;
    let mut worst = State::Good;
    let mut tell = |finding: Finding| {
        worst = worst.max(finding.state);
        print(&finding.to_string())
    };
    tell(Finding { what: "configuration".to_owned(), state: State::Good, told: "it is good".to_owned() })?;
    for door in config.listeners()? {
        tell(listener(&env, &door).await)?;
        if let Some(address) = &door.advertised {
            tell(advertised(&env, address).await)?;
        }
    }
    let others = [
        ("http", &config.http),
        ("registry", &config.registry),
        ("grpc", &config.grpc),
        ("postgres", &config.postgres),
        ("peer.listen", &config.peer_listen),
    ];
    for (key, address) in others.into_iter().filter(|(_, address)| !address.is_empty()) {
        let (state, told) = match env.net.listen(address).await {
            Ok(_) => (State::Good, "the port is free".to_owned()),
            Err(error) => {
                (State::Advice, format!("{error}; choose another address, unless this broker runs there"))
            }
        };
        tell(Finding { what: format!("{key} {address}"), state, told })?;
    }
    tell(open_files(&fit))?;
    if let Some(folder) = storage::folder(&config).map_err(Stop::failed)? {
        for finding in disk(&env, &folder).await {
            tell(finding)?;
        }
    }
    for finding in certificates(&env, &config).await {
        tell(finding)?;
    }
    if !config.sasl_oauthbearer_jwks_endpoint_url.is_empty() {
        tell(token_audience(&config.sasl_oauthbearer_expected_audience))?;
    }
    for reached in storage::reach(&config, &env).await.map_err(Stop::failed)? {
        let (state, told) = match reached.took {
            Ok(took) => (State::Good, format!("it answers in {}", shown(took))),
            Err(why) => (State::Bad, why),
        };
        tell(Finding { what: format!("store {}", reached.url), state, told })?;
    }
    tell(clock().await)?;
    match worst {
        State::Bad => Err(Stop::failed("some checks failed; see the lines marked BAD")),
        _ => Ok(()),
    }
}

fn shown(took: Duration) -> String {
    format!("{:.1} ms", took.as_secs_f64() * 1000.0)
}

/// Whether a broker can listen there, or does already.
async fn listener(env: &Env, door: &Door) -> Finding {
    let what = format!("listener {}", door.address);
    let error = match env.net.listen(&door.address).await {
        Ok(_) => return Finding { what, state: State::Good, told: "the port is free".to_owned() },
        Err(error) => error,
    };
    let options = Options { bootstrap: vec![door.address.clone()], timeout: PATIENCE, ..Options::default() };
    let client = Client::new(env.clone(), options);
    let runs = !door.protocol.has_tls() && client.serves(klamm_client::ApiKey::Metadata).await.is_ok();
    let (state, told) = match runs {
        true => (State::Good, "a broker runs there".to_owned()),
        false => (State::Advice, format!("{error}; end what listens there, unless it is this broker")),
    };
    Finding { what, state, told }
}

/// Whether clients on this machine would get there. Others may not, or only others may.
async fn advertised(env: &Env, address: &str) -> Finding {
    let (state, told) = match timeout(PATIENCE, env.net.connect(address)).await {
        Ok(Ok(_)) => (State::Good, "something answers there".to_owned()),
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => (
            State::Good,
            "the machine is there; the port is closed, which is fine while no broker runs".to_owned(),
        ),
        Ok(Err(error)) => {
            (State::Advice, format!("{error}; clients are sent there, so the name must lead to this broker"))
        }
        Err(_) => {
            (State::Advice, "no answer; look for a firewall between clients and this address".to_owned())
        }
    };
    Finding { what: format!("advertised address {address}"), state, told }
}

fn open_files(fit: &Fit) -> Finding {
    let limit = klamm_env::raise_open_files();
    let (state, told) = match (fit, limit) {
        (Fit::Short(why), _) => (State::Bad, why.clone()),
        (_, Some(limit)) if limit < FILES_MIN => {
            (State::Advice, format!("{limit}; raise it with `ulimit -n`, or LimitNOFILE= in systemd's unit"))
        }
        (_, Some(limit)) => (State::Good, limit.to_string()),
        (_, None) => (State::Good, "no limit".to_owned()),
    };
    Finding { what: "open files".to_owned(), state, told }
}

/// Space, and how long a durable write takes.
async fn disk(env: &Env, folder: &Path) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut tell = |what: &str, state, told| {
        findings.push(Finding { what: format!("{what} {}", folder.display()), state, told });
    };
    if let Err(error) = env.disk.create_folder(folder).await {
        tell("data in", State::Bad, format!("{error}; choose another folder with --data"));
        return findings;
    }
    // The broker closes an empty directory when it starts.
    let has_data =
        env.disk.list(folder).await.is_ok_and(|names| names.iter().any(|name| name != "lost+found"));
    if has_data && env.disk.is_public(folder).await.unwrap_or(false) {
        let advice = "other accounts can read its records and secrets; close it with `chmod 700`";
        tell("access to", State::Advice, advice.to_owned());
    }
    if let Ok(space) = env.disk.space(folder).await {
        let free = format!("{:.0} GiB of {:.0} are free", ratio(space.usable), ratio(space.total));
        match space.usable < space.total / 10 || space.usable < GIB {
            true => tell(
                "space in",
                State::Advice,
                format!("{free}; a broker stops writing when the disk is full"),
            ),
            false => tell("space in", State::Good, free),
        }
    }
    match sync_time(env, folder).await {
        Ok(took) if took > SYNC_SLOW => {
            let why = "each answer to acks=all waits for it; a local SSD takes 0.1 to 5 ms";
            tell("a synced write in", State::Advice, format!("{}; {why}", shown(took)));
        }
        Ok(took) => tell("a synced write in", State::Good, shown(took)),
        Err(error) => tell("data in", State::Bad, format!("can't write there: {error}")),
    }
    findings
}

fn ratio(bytes: u64) -> f64 {
    bytes as f64 / GIB as f64
}

/// The median of some writes.
async fn sync_time(env: &Env, folder: &Path) -> std::io::Result<Duration> {
    let path = folder.join("doctor.tmp");
    let file = env.disk.open(&path, OpenMode::Create).await?;
    let mut times = Vec::new();
    let measured = async {
        for index in 0..SYNCS as u64 {
            let began = env.clock.monotonic();
            file.write_at(index * BLOCK_BYTES as u64, &mut [IoSlice::new(&[7; BLOCK_BYTES])])?;
            file.sync_data().await?;
            times.push(env.clock.monotonic() - began);
        }
        Ok(())
    };
    let done = measured.await;
    env.disk.remove(&path).await?;
    times.sort_unstable();
    done.map(|()| times[times.len() / 2])
}

/// When certificates expire.
async fn certificates(env: &Env, config: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (file, expires) in klamm::certificate_expiries(env, config).await {
        let (state, told) = match expires.map(|at_s| (at_s - env.clock.wall_ms() / 1000).div_euclid(DAY_S)) {
            Err(error) => (State::Bad, error.cause().to_owned()),
            Ok(days) if days < 0 => (State::Bad, "it has expired; put a new one there".to_owned()),
            Ok(days) if days < 30 => (
                State::Advice,
                format!("it expires in {}; put a new one there", plural(days as usize, "day")),
            ),
            Ok(days) => (State::Good, format!("it expires in {} days", days)),
        };
        findings.push(Finding { what: format!("certificate {file}"), state, told });
    }
    findings
}

/// Whether tokens that were issued for other services can log in.
fn token_audience(expected: &str) -> Finding {
    let mut audiences = expected.split(',').map(str::trim);
    let (state, told) = if audiences.clone().all(str::is_empty) {
        let told = "none is expected, so a cluster from before the audience check accepts tokens for any service, \
            and a newer one refuses all tokens with an audience; set sasl.oauthbearer.expected.audience";
        (State::Advice, told)
    } else if audiences.any(|audience| audience == klamm_bearer::ANY_AUDIENCE) {
        (State::Good, "not checked, as configured")
    } else {
        (State::Good, expected)
    };
    Finding { what: "token audience".to_owned(), state, told: told.to_owned() }
}

/// Whether the system keeps its clock right: timestamps and retention go by it.
async fn clock() -> Finding {
    let mut ask = tokio::process::Command::new("timedatectl");
    ask.args(["show", "--property=NTPSynchronized", "--value"]).stdin(Stdio::null()).kill_on_drop(true);
    let answer = timeout(PATIENCE, ask.output()).await;
    let answer = answer.ok().and_then(Result::ok).map(|output| output.stdout);
    let (state, told) = match answer.as_deref() {
        Some(b"yes\n") => (State::Good, "it is synchronized"),
        Some(b"no\n") => (State::Advice, "it is not synchronized; timestamps and retention go by it"),
        _ => (State::Good, "nobody here knows whether it is synchronized; timestamps and retention go by it"),
    };
    Finding { what: "clock".to_owned(), state, told: told.to_owned() }
}
