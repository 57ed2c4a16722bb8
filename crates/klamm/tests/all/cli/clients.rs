//! Tests of the list of connections.

use std::{collections::BTreeSet, process::Stdio};

use klamm_testing::{Launched, Process, eventually};
use serde_json::{Value, json};

use super::klamm;
use crate::upgrading::{Site, wait_for_text};

#[test]
fn a_team_sees_only_its_own_connections_on_all_brokers() {
    let flags = "-c listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT -c authorization=acls -c super.users=User:admin \
        -c sasl.first.user=admin:pw -c sasl.initial.users=ann:pw,amy:pw,bob:pw -c klamm.fencing.timeout.ms=30s";
    let site = Site::replicated(3);
    let brokers = [1, 2, 3].map(|id| site.launch(id, flags)).map(Launched::ready);
    let run = |user: &str, line: &str| brokers[0].run(&format!("export KLAMM_USER={user}:pw; {line}"));
    wait_for_text("bob", || run("admin", "klamm user list 2>&1 || true"));
    run("admin", "klamm team create a --member ann --member amy; klamm team create b --member bob");
    run(
        "admin",
        "for topic in a.t b.t; do klamm topic create $topic -p 12; seq 99 | sed 's/$/:x/' | klamm produce $topic -K :; done",
    );
    let _consumers = [("amy", "a.t"), ("bob", "b.t")].map(|(user, topic)| {
        let login = format!("{user}:pw");
        Process::spawn(
            klamm().args(["consume", topic, "-b", &brokers[1].address, "--as", &login]).stderr(Stdio::null()),
        )
        .unwrap()
    });
    let values = |user: &str, flags: &str, field: &str| {
        let rows: Vec<Value> =
            serde_json::from_str(&run(user, &format!("klamm client list -o json {flags}"))).unwrap();
        Value::from_iter(BTreeSet::from_iter(rows.iter().map(|row| row[field].to_string().replace('"', ""))))
    };
    for flags in ["--user amy --topic a.t", "--user bob --topic b.t"] {
        eventually(|| match values("admin", flags, "broker") {
            found if found.as_array().unwrap().len() > 1 => Ok(()),
            found => Err(found),
        });
    }
    assert_eq!(values("admin", "--topic b.t --user amy", "user"), json!([]));
    assert_eq!(values("ann", "", "user"), json!(["User:amy", "User:ann"]));
    assert_eq!(values("ann", "--user amy --by-client", "fetches"), json!(["[a.t]"]));
    assert_eq!(values("ann", "--user bob", "user"), json!([]));
    let rest = run("bob", "curl -s --noproxy '*' -u bob:pw $HTTP/api/v1/clients");
    assert!(rest.contains("User:bob") && !rest.contains("User:amy"), "{rest}");
    run(
        "admin",
        "klamm topic alter a.t -c max.message.bytes=100 2>&1; klamm acl allow ann describe topic:b.t",
    );
    // The refusal closes the connection.
    wait_for_text("MESSAGE_TOO_LARGE", || {
        run("ann", "seq -s, 99 | klamm produce a.t --acks 0; klamm client list --user ann")
    });
    wait_for_text("b.t", || run("ann", "klamm topic list"));
    assert!(run("ann", "klamm topic delete a.t b.t 2>&1 || true").contains("no topic was deleted"));
    assert!(run("admin", "klamm top --once").contains("amy"));
}
