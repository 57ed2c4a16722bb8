//! Forks and mirrors have only the rights of the user who started them. `testing/conformance/iceberg` tests the exports.

use super::{LOGINS, assert_refused, create_teams, run_as, try_as};
use crate::upgrading::{Site, wait_for_text};

#[test]
fn a_readers_fork_gets_its_own_copy_and_does_not_stop_compaction() {
    let site = Site::new(&format!("{LOGINS} -c log.cleaner.backoff.ms=100"));
    let broker = site.start(1, "");
    create_teams(&broker);
    run_as(
        &broker,
        "bob",
        "klamm topic create staff.people && printf 'p1:private\\np2:other\\n' | klamm produce staff.people -K :",
    );
    run_as(&broker, "admin", "klamm acl allow Role:shop read topic:staff.people");
    run_as(
        &broker,
        "alice",
        "klamm topic fork staff.people shop.copy && klamm topic fork shop.copy shop.second",
    );
    for line in [
        "klamm topic alter shop.copy -c klamm.fork.owner=x",
        "klamm topic create shop.x -c klamm.iceberg.owner=x",
    ] {
        assert_refused(&broker, "alice", line, "Unknown topic config");
    }
    assert!(!run_as(&broker, "alice", "klamm topic describe shop.copy").contains("klamm.fork"));

    run_as(
        &broker,
        "bob",
        "klamm topic alter staff.people -c cleanup.policy=compact -c max.compaction.lag.ms=100",
    );
    run_as(&broker, "bob", "echo p1: | klamm produce staff.people -K : -Z");
    wait_for_text("false", || {
        run_as(&broker, "bob", "klamm consume staff.people -e").contains("private").to_string()
    });
    assert_eq!(
        run_as(&broker, "alice", "klamm consume shop.copy -e && klamm consume shop.second -e"),
        "private\nother\n".repeat(2)
    );
}

#[test]
fn a_mirror_pauses_while_its_owner_lacks_the_right_to_start_it() {
    let (sites, grant) = ([Site::new(""), Site::new(LOGINS)], "alice alter cluster");
    let [source, broker] = sites.each_ref().map(|site| site.start(1, ""));
    let start = format!("klamm mirror start --from {} --sync-interval 100ms", source.address);
    let copied = || try_as(&broker, "admin", "klamm consume orders -e");
    source.run("echo pen | klamm produce orders -q");
    run_as(&broker, "admin", &format!("klamm acl allow {grant}"));
    run_as(&broker, "alice", &start);
    wait_for_text("pen", copied);

    run_as(&broker, "admin", &format!("klamm acl deny {grant}"));
    wait_for_text("its owner User:alice lacks the right Alter", || {
        try_as(&broker, "admin", "klamm mirror status")
    });
    let metrics = format!("curl -su admin:pw {}/metrics | grep ^klamm_mirror_stalled", broker.http);
    wait_for_text("topic=\"orders\"} 1", || try_as(&broker, "admin", &metrics));
    source.run("echo ink | klamm produce orders -q");
    assert!(!copied().contains("ink"));
    run_as(&broker, "admin", &start);
    wait_for_text("ink", copied);
}

#[test]
fn a_fork_that_does_not_fit_into_memory_does_not_stop_compaction() {
    let site = Site::new(&format!("{LOGINS} -c log.cleaner.backoff.ms=100 -c klamm.memory.state.bytes=2MiB"));
    let broker = site.start(1, "");
    create_teams(&broker);
    let fill = "(echo p1:private; head -c 6000000 /dev/urandom | base64 -w 10000 | nl -s :) | klamm produce staff.people -K : -q";
    run_as(&broker, "bob", &format!("klamm topic create staff.people -p 1 && {fill}"));
    run_as(&broker, "admin", "klamm acl allow Role:shop read topic:staff.people");
    run_as(
        &broker,
        "alice",
        "for n in 1 2 3; do klamm topic create shop.copy$n -c klamm.fork=staff.people -c klamm.storage.class=memory; done",
    );
    run_as(
        &broker,
        "bob",
        "klamm topic alter staff.people -c cleanup.policy=compact -c max.compaction.lag.ms=100",
    );
    run_as(&broker, "bob", "echo p1: | klamm produce staff.people -K : -Z");
    wait_for_text("false", || {
        run_as(&broker, "bob", "klamm consume staff.people -e").contains("private\n").to_string()
    });
    assert!(run_as(&broker, "alice", "klamm consume shop.copy3 -e").starts_with("private\n"));
}

#[test]
fn a_mirrored_export_keeps_its_owner() {
    let sites = [Site::new(LOGINS), Site::new(LOGINS)];
    let [source, standby] = sites.each_ref().map(|site| site.start(1, ""));
    create_teams(&source);
    run_as(
        &source,
        "alice",
        "klamm topic create shop.orders -c klamm.iceberg.mode=append && echo pen | klamm produce shop.orders",
    );
    run_as(
        &standby,
        "admin",
        &format!("KLAMM_MIRROR_PASSWORD=pw klamm mirror start --from {} --from-user admin", source.address),
    );
    wait_for_text("pen", || try_as(&standby, "alice", "klamm consume shop.orders -e"));
    run_as(&standby, "admin", "klamm user revoke alice");
    let tables = format!("curl -su admin:pw {}/api/v1/iceberg/tables", standby.http);
    wait_for_text("its owner User:alice was revoked", || try_as(&standby, "admin", &tables));
}
