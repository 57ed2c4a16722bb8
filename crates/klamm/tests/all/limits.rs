//! Memory and the caps of teams refuse new state with a clear error, and background work has only its owner's rights.

mod owners;
mod state;
mod teams;

use klamm_testing::Broker;

use crate::upgrading::wait_for_text;

const LOGINS: &str = "-c listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT -c sasl.first.user=admin:pw -c sasl.initial.users=alice:pw,bob:pw";

/// Runs a shell line with the login of a user, or without one if `user` is empty.
fn run_as(broker: &Broker, user: &str, line: &str) -> String {
    let login = if user.is_empty() { String::new() } else { format!("export KLAMM_USER={user}:pw; ") };
    broker.run(&(login + line))
}

/// Runs a shell line as a user, and returns its output with its errors. The output ends with `accepted` if it succeeded.
fn try_as(broker: &Broker, user: &str, line: &str) -> String {
    run_as(broker, user, &format!("({line}) 2>&1 && echo accepted || true"))
}

#[track_caller]
fn assert_refused(broker: &Broker, user: &str, line: &str, message: &str) {
    let output = try_as(broker, user, line);
    assert!(output.contains(message) && !output.ends_with("accepted\n"), "{line}: {output}");
}

/// Creates the teams `shop` of alice and `staff` of bob.
fn create_teams(broker: &Broker) {
    wait_for_text("accepted", || try_as(broker, "admin", "klamm team create shop --member alice"));
    run_as(broker, "admin", "klamm team create staff --member bob");
}
