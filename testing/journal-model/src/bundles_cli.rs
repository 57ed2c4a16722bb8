//! The `bundles` subcommand. It has the same exit codes as the main command.

use std::process::ExitCode;

use klamm_journal_model::bundles::{Bounds, Outcome, Rule, Rules, search};

use crate::{bad, number};

const USAGE: &str = "\
Searches all runs of the bundle protocol within bounds and prints a shortest counterexample, if there is one.

Usage: klamm-journal-model bundles [OPTIONS]

  --appends-a N     entries that the writer appends to shard A, 0 to 3  [1]
  --appends-b N     entries that the writer appends to shard B, 0 to 3  [1]
  --in-flight N     unacknowledged entries per shard                    [3]
  --logs N          bundle logs, 1 to 3                                 [2]
  --candidates N    concurrent candidates, 0 to 2                       [1]
  --no-trims        no trims and no deletion of logs
  --sweeper         another broker seals and deletes logs
  --keep            readers may use cached entries and cached sealed logs
  --states-max N    give up beyond this many states                     [20000000]
  --without RULE    switch a rule off; may be repeated
  --help            this text

Rules, and what happens without them:
";

pub(crate) fn run(args: impl Iterator<Item = String>) -> ExitCode {
    match parse(args) {
        Ok(Some((rules, bounds))) => {
            let report = search(rules, bounds);
            println!("{report}");
            ExitCode::from(u8::from(matches!(report.outcome, Outcome::Violated { .. })))
        }
        Ok(None) => {
            print!("{USAGE}");
            for rule in Rule::ALL {
                println!("  {:<20} {}", rule.name(), rule.without());
            }
            ExitCode::SUCCESS
        }
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::from(2)
        }
    }
}

fn parse(mut args: impl Iterator<Item = String>) -> Result<Option<(Rules, Bounds)>, String> {
    let (mut rules, mut bounds) = (Rules::ALL, Bounds::DEFAULT);
    while let Some(flag) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{flag} needs a value; see bundles --help"));
        match flag.as_str() {
            "--help" | "-h" => return Ok(None),
            "--appends-a" => bounds.appends[0] = number(&flag, &value()?)?,
            "--appends-b" => bounds.appends[1] = number(&flag, &value()?)?,
            "--in-flight" => bounds.in_flight = number(&flag, &value()?)?,
            "--logs" => bounds.logs = number(&flag, &value()?)?,
            "--candidates" => bounds.candidates = number(&flag, &value()?)?,
            "--no-trims" => bounds.trims = false,
            "--sweeper" => bounds.sweeper = true,
            "--keep" => bounds.keep = true,
            "--states-max" => {
                let value = value()?;
                bounds.states_max = value.parse().map_err(|_| bad(&flag, &value))?;
            }
            "--without" => rules = rules.without(value()?.parse()?),
            _ => return Err(format!("{flag} is not known; see bundles --help")),
        }
    }
    bounds.validate()?;
    Ok(Some((rules, bounds)))
}
