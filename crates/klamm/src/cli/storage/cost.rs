//! `klamm storage cost`: measures the requests that records cause in an object store, and their price.

use std::{
    cell::RefCell,
    io::{IsTerminal as _, Write as _},
    pin::pin,
    time::Duration,
};

use clap::Args;
use klamm_node::{
    Config, Env,
    config::Kind,
    storage::{
        cost::{BYTES_MAX, Costs, Load, Part, Step, measure},
        prices::PRICES,
    },
};
use klamm_store::Request;
use serde_json::{Number, json};
use tokio::sync::oneshot;

use crate::cli::{
    CliError, InvalidValue,
    listing::{OutputArgs, OutputFormat, OutputTable, print, print_json},
    log,
    say::print_stderr,
    signals::Signals,
    units::{number, rate},
};

const GIB: f64 = (1_u64 << 30) as f64;
const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);

/// The arguments of `klamm storage cost`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm storage cost --cluster                                 the monthly cost of the running cluster
  klamm storage cost                                           without a store: one is simulated in memory
  klamm storage cost --store s3://bucket/prefix --rate 2MB/s
  klamm storage cost --rate 100kB/s --for 5min -o json
  klamm storage cost --rate 100kB/s --journal                  without the price of the database itself

With --cluster it extrapolates the cluster's last five minutes to 30 days, at the prices in the keys klamm.price.*.

Otherwise it runs a broker for a few minutes, writes records at this rate, reads them back, and counts the requests. With a store it uses a
directory of its own under the prefix, and removes it at the end, also after Ctrl-C. It writes 512 MiB at most.
Prices are list prices in US dollars, without tax, discounts and traffic between regions.")]
pub(crate) struct CostArgs {
    /// Estimate the monthly cost of the running cluster: requests, stored bytes and traffic between zones
    #[arg(long, conflicts_with_all = ["store", "rate", "time", "record_bytes", "journal"])]
    pub(super) cluster: bool,
    /// The object store, such as s3://BUCKET/PREFIX [default: simulated in memory, with the latency of S3]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Measure with a journal store in front of the object store. One is simulated, and --for defaults to 5min
    #[arg(long)]
    journal: bool,
    /// The write rate
    #[arg(long, default_value = "10MB/s", value_parser = rate)]
    rate: u64,
    /// How long to write
    #[arg(long = "for", value_name = "TIME", default_value = "1min", default_value_if("journal", "true", "5min"), value_parser = parse_load_duration)]
    time: Duration,
    /// The size of a record
    #[arg(long, value_name = "BYTES", default_value = "1000", value_parser = parse_record_bytes)]
    record_bytes: usize,
    #[command(flatten)]
    pub(super) list: OutputArgs,
}

fn parse_load_duration(text: &str) -> Result<Duration, InvalidValue> {
    let millis = number(Kind::Millis { min: 1000, max: 86_400_000 }, text);
    millis.map(Duration::from_millis).ok_or(InvalidValue::LoadDuration)
}

fn parse_record_bytes(text: &str) -> Result<usize, InvalidValue> {
    let bytes = number(Kind::Bytes { min: 1, max: 500_000 }, text);
    bytes.map(|bytes| bytes as usize).ok_or(InvalidValue::RecordSize)
}

/// Runs `klamm storage cost`.
pub(super) async fn run(args: CostArgs) -> Result<(), CliError> {
    let CostArgs { store, rate: bytes_per_s, time, record_bytes, journal, list, .. } = args;
    log::start(&Config { klamm_log: "error".to_owned(), ..Config::default() }).map_err(CliError::failed)?;
    let load = Load { store, bytes_per_s, time, record_bytes };
    let (env, progress, mut signals) = (Env::os(), Progress::new(), Signals::new()?);
    let (stop, stopped) = oneshot::channel::<()>();
    let mut stop = Some(stop);
    let stopped = async { drop(stopped.await) };
    let mut measured = pin!(measure(&load, journal, &env, |step| progress.report(&step), stopped));
    let costs = loop {
        tokio::select! { biased;
            _ = signals.next() => {
                if stop.take().is_none() {
                    return Err(CliError::failed("aborted without cleanup; remove the test data manually"));
                }
            }
            measured = &mut measured => break measured,
        }
    };
    progress.clear();
    print_costs(&costs.map_err(CliError::failed)?, &list)
}

/// Scales a value to 1 GiB of records, and rounds it to `digits` decimal places.
fn per_gib(value: f64, part: &Part, digits: i32) -> Option<Number> {
    rounded(value * GIB / part.bytes.max(1) as f64, digits)
}

fn rounded(value: f64, digits: i32) -> Option<Number> {
    let scale = 10_f64.powi(digits);
    let value = (value * scale).round() / scale;
    if digits == 0 { Some((value as u64).into()) } else { Number::from_f64(value) }
}

fn print_costs(Costs { written, read }: &Costs, list: &OutputArgs) -> Result<(), CliError> {
    let mut requests =
        OutputTable::new(&["request", "writing 1 GiB", "MiB sent", "reading 1 GiB", "MiB read"]);
    for (at, request) in Request::ALL.into_iter().enumerate() {
        let [(writes, sent), (reads, got)] = [written, read].map(|part| {
            let count = part.counts[at];
            let mib = count.bytes as f64 / f64::from(1 << 20);
            (per_gib(count.requests as f64, part, 0), per_gib(mib, part, 0))
        });
        requests.push(vec![json!(request.name()), json!(writes), json!(sent), json!(reads), json!(got)]);
    }
    let mut prices = OutputTable::new(&[
        "store",
        "writing 1 GiB",
        "reading 1 GiB",
        "keeping 1 GiB a month",
        "writing for a month",
        "prices of",
    ]);
    let (seconds, bytes) = (written.time.as_secs_f64().max(0.001), written.bytes as f64);
    for price in &PRICES {
        let [write, read] = [written, read].map(|part| per_gib(price.of(&part.counts), part, 5));
        let month = rounded(price.of(&written.counts) * MONTH.as_secs_f64() / seconds, 2);
        prices.push(vec![
            json!(price.store),
            json!(write),
            json!(read),
            json!(price.month),
            json!(month),
            json!(price.date),
        ]);
    }
    if list.output == OutputFormat::Json {
        return print_json(&json!({"requests": requests.json(), "prices": prices.json()}));
    }
    requests.print(list)?;
    print("\n")?;
    prices.print(list)?;
    print_stderr(format_args!(
        "\nUS dollars, without tax, discounts and traffic. A month means writing {:.0} kB/s continuously.",
        bytes / 1000.0 / seconds
    ));
    Ok(())
}

/// Shows the progress on standard error: one updating line on a terminal, and otherwise a line for each step.
struct Progress {
    is_terminal: bool,
    shown: RefCell<String>,
}

impl Progress {
    fn new() -> Self {
        Self { is_terminal: std::io::stderr().is_terminal(), shown: RefCell::default() }
    }

    fn report(&self, step: &Step) {
        let (label, bytes) = match step {
            Step::Begun(location) => {
                return print_stderr(format_args!("measuring in {location}"));
            }
            Step::Writing(bytes) => ("writing", Some(bytes)),
            Step::Sealing(wait) if wait.as_secs() > 90 => {
                ("waiting for the last segment, a few minutes", None)
            }
            Step::Sealing(_) => ("waiting for the last segment, about a minute", None),
            Step::Reading(bytes) => ("reading", Some(bytes)),
            Step::Removing => ("removing what was written", None),
        };
        let line = match bytes {
            Some(bytes) if self.is_terminal => format!("{label}: {} of {} MiB", bytes >> 20, BYTES_MAX >> 20),
            _ => label.to_owned(),
        };
        if *self.shown.borrow() != line {
            if self.is_terminal {
                let _ = write!(std::io::stderr(), "\r{line}\x1b[K");
            } else {
                print_stderr(&line);
            }
            self.shown.replace(line);
        }
    }

    fn clear(&self) {
        if self.is_terminal {
            let _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_rates() {
        for (text, expected) in [
            ("50MB/s", Some(50_000_000)),
            ("500 kB", Some(500_000)),
            ("1GB/s", Some(1_000_000_000)),
            ("2MiB/s", Some(2 << 20)),
            ("100", Some(100)),
            ("0MB", None),
            ("-1kB/s", None),
            ("fast", None),
        ] {
            assert_eq!(rate(text).ok(), expected, "{text}");
        }
    }
}
