//! `check-history FILE`: judges a history in JSON lines. Prints each anomaly and a verdict; exits with 0 if there is none.

use std::{error::Error, process::ExitCode};

use klamm_checker::{Checker, jsonl};

fn is_clean() -> Result<bool, Box<dyn Error>> {
    let path = std::env::args().nth(1).ok_or("usage: check-history FILE")?;
    let text = std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    let mut checker = Checker::default();
    for event in jsonl::parse(&text) {
        checker.record(&event?);
    }
    let events = checker.events();
    let anomalies = checker.finish();
    for anomaly in &anomalies {
        println!("{anomaly}");
    }
    println!("{events} events, {} anomalies", anomalies.len());
    Ok(anomalies.is_empty())
}

fn main() -> ExitCode {
    match is_clean() {
        Ok(clean) => ExitCode::from(u8::from(!clean)),
        Err(error) => {
            eprintln!("check-history: {error}");
            ExitCode::from(2)
        }
    }
}
