//! Panics during a run are faults of the run, and are attributed to the simulator or the broker.

use std::{
    backtrace::Backtrace,
    cell::RefCell,
    panic::{self, PanicHookInfo},
    path::{self, Path},
    sync::Once,
};

use crate::Log;

thread_local! {
    /// The log of the run on this thread.
    pub(crate) static RUNNING: RefCell<Option<Log>> = const { RefCell::new(None) };
}

/// Where our own code is, from the workspace on.
const OURS: [&str; 2] = ["crates/", "testing/sim/"];
/// The text before the name of the function that called a library that panicked.
const CALLED_BY: &str = "called by ";

/// A panic on a thread with a run is a fault of the run, whoever catches it.
pub(crate) fn watch_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let running = RUNNING.with(|running| running.borrow().clone());
            match running {
                Some(log) => log.fault(describe(info)),
                None => usual(info),
            }
        }));
    });
}

/// Returns the panic's message. For a library's panic, it also names the function of ours that called the library.
fn describe(info: &PanicHookInfo<'_>) -> String {
    let is_ours = |file: &str| OURS.iter().any(|ours| file.starts_with(ours));
    if info.location().is_none_or(|at| is_ours(at.file())) {
        return info.to_string();
    }
    match caller(&Backtrace::force_capture().to_string()) {
        Some(caller) => format!("{info}\n{CALLED_BY}{caller}"),
        None => info.to_string(),
    }
}

/// The innermost of our functions in a backtrace, beyond what a panic itself calls. Line tables may name a function without its
/// module; then its file says whose it is.
fn caller(trace: &str) -> Option<String> {
    let panicked = trace.rfind("core::panicking::").unwrap_or(0);
    let lines: Vec<_> = trace[panicked..].lines().map(str::trim).chain([""]).collect();
    lines.windows(2).find_map(|frame| {
        let (_, function) = frame[0].split_once(": ")?;
        let file = frame[1].strip_prefix("at ").and_then(|file| path::absolute(file).ok());
        // By its folders, since another clone may have built this program.
        match file.as_deref().and_then(Path::to_str) {
            Some(file) if file.contains("/testing/sim/") && !function.starts_with("klamm_sim::") => {
                Some(format!("klamm_sim::{function}"))
            }
            Some(file) if file.contains("/library/") => None,
            Some(file) => {
                (file.contains("/crates/") || file.contains("/testing/")).then(|| function.to_owned())
            }
            None => function.contains("klamm_").then(|| function.to_owned()),
        }
    })
}

/// Whether a panic is the simulator's own.
pub(crate) fn is_own(problem: &str) -> bool {
    let caller = problem.rsplit_once(CALLED_BY).map(|(_, caller)| caller.trim_start_matches('<'));
    problem.starts_with("panicked at ")
        && caller.map_or(problem.starts_with("panicked at testing/sim/"), |caller| {
            caller.starts_with("klamm_sim::")
        })
}

#[cfg(test)]
mod tests {
    use std::panic::{UnwindSafe, catch_unwind};

    use super::*;
    use crate::Time;

    /// Returns a run's report of a panic.
    fn output(panics: impl FnOnce() + UnwindSafe) -> String {
        watch_panics();
        let log = Log::new(Time::default());
        RUNNING.with(|running| running.replace(Some(log.clone())));
        catch_unwind(panics).unwrap_err();
        RUNNING.with(|running| running.replace(None));
        log.first_fault().unwrap()
    }

    #[test]
    fn a_panic_in_a_library_names_its_caller() {
        let output = output(|| drop(bytes::Bytes::from_static(b"x").slice(0..2)));
        assert!(output.contains("called by klamm_sim::"), "{output}");
        assert!(is_own(&output));
    }

    #[test]
    fn simulator_panics_are_distinguished_from_broker_panics() {
        assert!(is_own(&output(|| panic!("here"))));
        let library = "panicked at /registry/bytes.rs:1:1:\nno\ncalled by ";
        assert!(is_own(&format!("{library}<klamm_sim::a::B as klamm_store::C>::d")));
        assert!(!is_own(&format!("{library}<klamm_shard::A<klamm_sim::b::C> as D>::e")));
        assert!(!is_own("panicked at crates/machines/shard/src/view.rs:1:1:\nno"));
        assert!(!is_own("broker0: ERROR: panicked"));
    }
}
