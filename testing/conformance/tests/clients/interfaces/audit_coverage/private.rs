//! The private APIs on the Kafka listeners, which the command line calls.

use klamm_conformance::{Server, TempDir, run_klamm};
use klamm_testing::wait_until;

use super::Class::{Change, Elsewhere, Read, Traffic};
use super::{DIRECT, Table, Trail, USER, start, start_empty};
use crate::interfaces::Fixture;

const BACKUP: Table = &[
    (
        Read,
        &[
            "Probe",
            "ReadGroups",
            "ReadLogEnds",
            "ReadBatches",
            "ListFiles",
            "ReadFile",
            "ExportRegistry",
            "Check",
        ],
    ),
    // ReleaseCommits ends a HoldCommits, and ImportBatches fills a topic. Both follow a call that has an event.
    (Traffic, &["ReleaseCommits", "ImportBatches"]),
    // WriteFile needs a binary with the feature `sql`.
    (Elsewhere, &["WriteFile"]),
    (Change(r#"backup or restore step="commits held""#), &["HoldCommits"]),
    (Change(r#"backup or restore step="metadata and credentials exported""#), &["ExportCatalog"]),
    (Change(r#"backup or restore step="restore begun""#), &["BeginRestore"]),
    (Change(r#"backup or restore step="schemas restored""#), &["ImportRegistry"]),
    (Change(r#"backup or restore step="topic restore begun""#), &["CreateClosedTopic"]),
    (Change(r#"backup or restore step="topic restored""#), &["CreateTopic", "OpenTopics"]),
    (Change(r#"backup or restore step="group offsets restored""#), &["CommitGroups"]),
    (Change(r#"backup or restore step="restore finished, with users, ACLs and quotas""#), &["FinishRestore"]),
];

const ACCESS: Table = &[
    (Read, &["ListRoles", "Check", "ListTeams", "ListConnections", "Identify", "Exemption"]),
    (Change("role changed"), &["AddMembers", "RemoveMembers", "DeleteRole", "SetCaps"]),
    (Change("user revoked"), &["Revoke"]),
];

const MIRRORS: Table = &[
    (Read, &["List", "Status", "Verify", "Verification"]),
    // The controller sends Peer to the other brokers while it serves one of the other calls.
    (Traffic, &["Peer"]),
    (Change("mirror changed"), &["Start", "Promote", "Stop"]),
];

const ICEBERG: Table = &[
    (Read, &["List", "Status", "Load", "Catalog"]),
    // Flush commits early what the export would commit anyway. The topic's deletion that follows has an event.
    (Traffic, &["Flush"]),
    (Change("Iceberg replay started"), &["Replay"]),
];

/// [`start`], with a password for [`USER`].
fn start_with_password() -> Fixture {
    let broker = start();
    set_password(&broker);
    broker
}

fn set_password(broker: &Fixture) {
    broker.admin(&format!(r#"PUT /api/v1/users/{USER} {{"password":"songs"}}"#));
}

/// Runs `klamm` as [`USER`], and waits for the audit lines of these calls.
fn run(trail: &mut Trail<'_>, words: &[&str], calls: &[&str]) {
    let login = format!("{USER}:songs");
    let arguments = [&["-b", trail.broker.server.addr(), "--as", login.as_str()][..], words].concat();
    run_klamm(&arguments, &[]).expect_success(&words.join(" "));
    trail.expect_all(calls);
}

/// The lines of `source` between `opening` and the next brace at the start of a line.
fn block<'a>(source: &'a str, opening: &str) -> std::str::Lines<'a> {
    let (_, rest) = source.split_once(opening).expect("the block exists");
    rest.split_once("\n}").expect("the block ends").0.lines()
}

/// The variants of `Request` in `source`.
fn variants(source: &str) -> Vec<String> {
    block(source, "pub enum Request {")
        .filter_map(|line| line.strip_prefix("    ")?.split([' ', '(', ',']).next())
        .filter(|name| name.starts_with(char::is_uppercase))
        .map(str::to_owned)
        .collect()
}

#[test]
#[ignore = "needs clients: ./test main"]
fn each_private_api_is_classified() {
    let session = include_str!("../../../../../../crates/server/broker/src/request/session.rs");
    let modules: Vec<_> =
        session.lines().filter_map(|line| line.trim().strip_suffix("::PRIVATE_API,")).collect();
    // `registry::wire` carries the registry's routes, which `registry` classifies. The only call of `snapshot::wire` reads metrics.
    // The only change of `operations` is a balance. It needs replicas, so klamm's `healing` tests check its event.
    assert_eq!(
        modules,
        [
            "backup",
            "registry::wire",
            "snapshot::wire",
            "mirror::wire",
            "access_api",
            "crate::iceberg",
            "crate::operations"
        ]
    );
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_replay_of_an_error_table_has_an_event() {
    let served = variants(include_str!("../../../../../../crates/clients/api/src/iceberg/messages.rs"));
    let broker = start_with_password();
    broker.cli("topic create lake -c klamm.iceberg.mode=append").expect_success("creating a topic");
    let mut trail = Trail::new(&broker, ICEBERG, &served, DIRECT);
    run(&mut trail, &["iceberg", "replay", "lake"], &["Replay"]);
    trail.finish();
}

#[test]
#[ignore = "needs clients: ./test main"]
fn each_change_of_a_backup_or_restore_has_an_event() {
    let served: Vec<String> =
        block(include_str!("../../../../../../crates/clients/api/src/backup.rs"), "\ncalls! {")
            .filter_map(|line| line.split_whitespace().nth(1))
            .map(str::to_owned)
            .collect();
    let folder = TempDir::new();
    let [first, second] = ["first", "second"].map(|name| folder.file(name).display().to_string());
    let source = Fixture::secured(&[]).with_orders();
    source.admin(r#"POST /subjects/orders-key/versions {"schema":"\"long\""}"#);
    source.cli(&format!("backup create {first}")).expect_success("the backup");

    let broker = start_empty();
    set_password(&broker);
    let mut trail = Trail::new(&broker, BACKUP, &served, DIRECT);
    let calls = ["BeginRestore", "ImportRegistry", "CreateTopic", "CommitGroups", "FinishRestore"];
    run(&mut trail, &["restore", &first], &calls);
    run(&mut trail, &["restore", &first, "--topic", "orders=copy"], &["CreateClosedTopic", "OpenTopics"]);
    run(&mut trail, &["backup", "create", &second], &["HoldCommits", "ExportCatalog"]);
    trail.finish();
}

#[test]
#[ignore = "needs clients: ./test main"]
fn each_change_of_a_role_has_an_event() {
    let served = variants(include_str!("../../../../../../crates/clients/api/src/access.rs"));
    let broker = start_with_password();
    let mut trail = Trail::new(&broker, ACCESS, &served, DIRECT);
    run(&mut trail, &["role", "add", "readers", "User:alice", "Group:finance"], &["AddMembers"]);
    run(&mut trail, &["role", "remove", "readers", "User:alice"], &["RemoveMembers"]);
    run(&mut trail, &["role", "delete", "readers"], &["DeleteRole"]);
    broker.admin(r#"POST /api/v1/acls [{"principal":"Role:shop","permission":"allow","operation":"all","resource":"topic:s-*"}]"#);
    run(&mut trail, &["team", "cap", "shop", "--groups", "3"], &["SetCaps"]);
    run(&mut trail, &["user", "revoke", "leaver"], &["Revoke"]);
    trail.finish();
}

#[test]
#[ignore = "needs clients: ./test main"]
fn each_change_of_a_mirror_has_an_event() {
    let served = variants(include_str!("../../../../../../crates/clients/api/src/mirror/request.rs"));
    let (broker, source) = (start_with_password(), Server::start(&[]));
    run_klamm(&["topic", "create", "payments", "-b", source.addr()], &[]).expect_success("creating a topic");
    let mut trail = Trail::new(&broker, MIRRORS, &served, DIRECT);
    run(&mut trail, &["mirror", "start", "--from", source.addr()], &["Start"]);
    wait_until("the mirror has created the topic", || {
        broker.http(&broker.token("admin"), "GET /api/v1/topics/payments").0 == 200
    });
    run(&mut trail, &["mirror", "promote", "--force"], &["Promote"]);
    run(&mut trail, &["mirror", "stop"], &["Stop"]);
    trail.finish();
}
