//! Tests of signals to a broker that is still starting.

use std::{
    fs::{self, File},
    net::{TcpListener, TcpStream},
    time::Duration,
};

use klamm_testing::{Process, Signal, TempDir, command, free_address, poll};

use crate::KLAMM;

const LIMIT: Duration = Duration::from_secs(60);

/// Signals a broker as soon as its port is open. Returns its exit code, which is `None` if the signal killed it, and its log.
fn signal_early(subcommand: &str, store: &str, signal: Signal) -> (Option<i32>, String) {
    let (folder, address) = (TempDir::new(), free_address());
    let mut klamm = command(KLAMM);
    klamm.args([subcommand, "--listen", &address, "--http", "127.0.0.1:0", "-c", &format!("store={store}")]);
    klamm.current_dir(folder.file("")).stderr(File::create(folder.file("log")).unwrap());
    let mut process = Process::spawn(&mut klamm).unwrap();
    let log = || fs::read_to_string(folder.file("log")).unwrap();
    let connected = poll(LIMIT, Duration::from_millis(1), || TcpStream::connect(&address).map(drop));
    assert!(connected.is_ok(), "{}", log());
    process.signal(signal).unwrap();
    (process.wait(LIMIT).expect("it ends").code(), log())
}

#[test]
fn sigterm_does_not_kill_a_broker_whose_port_is_open() {
    for subcommand in ["serve", "dev"] {
        let (code, log) = signal_early(subcommand, "memory:", Signal::TERM);
        // On a busy machine, startup may take longer than the grace period after the signal.
        assert!(code == Some(0) || log.contains("before it had started"), "{subcommand}: {code:?} {log}");
    }
}

#[test]
fn signal_aborts_a_startup_that_waits_for_its_store() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let store = format!("postgres://klamm@{}/klamm", silent.local_addr().unwrap());
    for signal in [Signal::TERM, Signal::INT] {
        let (code, log) = signal_early("serve", &store, signal);
        assert_eq!(code, Some(1), "{log}");
        assert!(log.contains("a signal ended the broker before it had started"), "{log}");
    }
}
