//! Project tasks. `cargo run -p xtask -- protocol [--check]` writes (or compares) the generated protocol code;
//! `… layers` checks that imports point down only; `… cycles`, that no modules import each other;
//! `… coverage [SEEDS]` says what of the recovery code the simulator's
//! seeds (200 unless told) reach.

use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let result = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["protocol"] => xtask::protocol::write(&xtask::root()),
        ["protocol", "--check"] => xtask::protocol::check(&xtask::root()),
        ["layers"] => xtask::layers::run(&xtask::root()),
        ["cycles"] => xtask::cycles::run(&xtask::root()),
        ["coverage"] => xtask::coverage::run(&xtask::root(), 200),
        ["coverage", seeds] if seeds.parse::<u64>().is_ok_and(|seeds| seeds > 0) => {
            xtask::coverage::run(&xtask::root(), seeds.parse().expect("just tried"))
        }
        _ => Err("usage: cargo run -p xtask -- (protocol [--check] | layers | cycles | coverage [SEEDS])"
            .to_owned()),
    };
    match result {
        Ok(said) => {
            println!("{said}");
            ExitCode::SUCCESS
        }
        Err(said) => {
            eprintln!("{said}");
            ExitCode::FAILURE
        }
    }
}
