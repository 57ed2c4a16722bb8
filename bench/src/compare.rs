//! `klamm-bench compare` measures nothing itself: it forwards to the nearest rows of `bench/run compare-brokers`.

use std::process::Command;

/// Each family of workloads, with its nearest rows.
const NEAREST_ROWS: [(&str, &str); 8] = [
    ("produce", "produce-*-x1"),
    ("raw-produce", "produce-*-x1"),
    ("small", "small-*-x1"),
    ("tail", "read-*-x1"),
    ("raw-tail", "read-*-x1"),
    ("cold", "cold-x1"),
    ("raw-cold", "cold-x1"),
    ("paced", "latency-librdkafka-*-x1"),
];

/// The options. The hidden ones have no counterpart.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Three short rounds.
    #[arg(long)]
    quick: bool,
    /// The nearest rows to these workloads: produce, small, tail, cold or paced [default: all].
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    workloads: Vec<String>,
    /// Becomes --only.
    #[arg(long, value_name = "SUBJECTS", value_delimiter = ',', default_value = "klamm,kafka,kafka-flush")]
    subjects: Vec<String>,
    /// Becomes --rounds-max.
    #[arg(long)]
    rounds: Option<String>,
    /// The bound on a round's producing time.
    #[arg(long)]
    seconds: Option<String>,
    /// Leave out scale-2000-x1, the row with many connections and partitions.
    #[arg(long)]
    no_once: bool,
    /// List all rows.
    #[arg(long)]
    list: bool,
    /// Becomes --binary.
    #[arg(long, value_name = "FILE")]
    klamm: Option<String>,
    /// Where the brokers' data goes.
    #[arg(long, value_name = "DIR")]
    folder: Option<String>,
    /// Write the figures of every round.
    #[arg(long, value_name = "FILE")]
    json: Option<String>,
    /// Write the table.
    #[arg(long, value_name = "FILE")]
    markdown: Option<String>,
    #[arg(long, hide = true)]
    plot: Option<String>,
    #[arg(long, hide = true, alias = "load-core")]
    server_core: Vec<String>,
}

/// An option or a value that `bench/run compare-brokers` does not have.
#[derive(Debug, PartialEq)]
pub(crate) enum NoCounterpart {
    Plot,
    Cores,
    Floor,
    Workload(String),
}

impl std::fmt::Display for NoCounterpart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (option, replacement) = match self {
            Self::Plot => ("--plot", "`bench/run compare-brokers --json FILE` writes the figures"),
            Self::Cores => (
                "--server-core or --load-core",
                "`taskset -c CORES bench/run compare-brokers` pins the whole run",
            ),
            Self::Floor => ("--subjects floor", "use `bench/run floor least` or `bench/run floor paced`"),
            Self::Workload(name) => (
                name.as_str(),
                "`bench/run compare-brokers --list` has the rows, and `bench/run load --acks 1` sends acks=1",
            ),
        };
        write!(f, "{option} has no counterpart: {replacement}")
    }
}

impl Args {
    /// The command that runs the nearest rows.
    pub(crate) fn command(&self) -> Result<Command, NoCounterpart> {
        if self.plot.is_some() {
            return Err(NoCounterpart::Plot);
        }
        if !self.server_core.is_empty() {
            return Err(NoCounterpart::Cores);
        }
        if self.subjects.iter().any(|subject| subject == "floor") {
            return Err(NoCounterpart::Floor);
        }
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/run"));
        command.arg("compare-brokers");
        if self.list {
            command.arg("--list");
            return Ok(command);
        }
        command.args(["--rows", &self.rows()?.join(","), "--only", &self.subjects.join(",")]);
        command.args(self.quick.then_some("--quick"));
        let options = [
            ("--rounds-max", &self.rounds),
            ("--seconds", &self.seconds),
            ("--binary", &self.klamm),
            ("--folder", &self.folder),
            ("--json", &self.json),
            ("--markdown", &self.markdown),
        ];
        for (option, value) in options {
            command.args(value.iter().flat_map(|value| [option, value]));
        }
        Ok(command)
    }

    /// A name selects the families that begin with it, or the one that it begins with.
    fn rows(&self) -> Result<Vec<&'static str>, NoCounterpart> {
        let selects = |name: &str, family: &str| {
            !name.ends_with("acks1") && (name.starts_with(family) || family.starts_with(name))
        };
        let is_unknown = |name: &&String| !NEAREST_ROWS.iter().any(|(family, _)| selects(name, family));
        if let Some(name) = self.workloads.iter().find(is_unknown) {
            return Err(NoCounterpart::Workload(name.clone()));
        }
        let is_chosen =
            |family| self.workloads.is_empty() || self.workloads.iter().any(|name| selects(name, family));
        let mut rows: Vec<_> =
            NEAREST_ROWS.into_iter().filter(|(family, _)| is_chosen(*family)).map(|(_, rows)| rows).collect();
        rows.dedup();
        rows.extend((!self.no_once).then_some("scale-2000-x1"));
        Ok(rows)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn forwarded(line: &str) -> Result<String, NoCounterpart> {
        let command = Cli::parse_from(line.split(' ')).args.command()?;
        Ok(command.get_args().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn forwards_to_the_nearest_rows() {
        assert_eq!(forwarded("compare --list").unwrap(), "compare-brokers --list");
        assert_eq!(
            forwarded("compare --workloads small-50c,tail --rounds 5 --subjects klamm --no-once").unwrap(),
            "compare-brokers --rows small-*-x1,read-*-x1 --only klamm --rounds-max 5"
        );
    }

    #[test]
    fn refuses_options_without_a_counterpart() {
        assert_eq!(forwarded("compare --plot out.svg"), Err(NoCounterpart::Plot));
        assert_eq!(forwarded("compare --server-core 0 --load-core 1"), Err(NoCounterpart::Cores));
        assert_eq!(forwarded("compare --subjects klamm,floor"), Err(NoCounterpart::Floor));
        for name in ["slow-small-50c", "small-50c-acks1"] {
            let refused = forwarded(&format!("compare --workloads {name}"));
            assert_eq!(refused, Err(NoCounterpart::Workload(name.to_owned())));
        }
    }
}
