//! Tests of `klamm apply`, `diff` and `export`. The suite `mirror` runs them against Kafka.

use super::{Broker, utf16};

const ACLS: &[&str] = &["-c", "authorization=acls", "-c", "super.users=User:ANONYMOUS"];

fn resource(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: klamm.io/v1alpha1\nkind: Klamm{kind}\nmetadata: {{ name: {name} }}\nspec: {{ {spec} }}\n"
    )
}

fn all_kinds() -> String {
    let acls = "acls: [{ resource: Topic, name: orders, operations: [Read, Write] }]";
    let order = r#"schema: '{"type":"record","name":"Order","fields":[{"name":"id","type":"Id"}]}'"#;
    [
        resource(
            "Topic",
            "orders",
            "partitions: 2, config: { retention.ms: 1000000 }, deletionPolicy: Delete",
        ),
        resource(
            "User",
            "shop",
            &format!("authentication: External, quotas: {{ producerByteRate: 5000 }}, {acls}"),
        ),
        resource("Role", "readers", &format!("members: ['User:ann', 'Group:finance'], {acls}")),
        resource("Team", "billing", "members: ['User:bob'], caps: { partitions: 10 }"),
        resource("Acl", "everyone", &format!("principal: 'User:*', {acls}")),
        resource("Quota", "batch", "clientId: batch, quotas: { consumerByteRate: 7000 }"),
        resource(
            "Schema",
            "a-order",
            &format!("{order}, references: [{{ name: Id, subject: z-id }}], deletionPolicy: Delete"),
        ),
        resource(
            "Schema",
            "z-id",
            r#"schema: '{"type":"fixed","name":"Id","size":4}', compatibility: FULL, deletionPolicy: Delete"#,
        ),
    ]
    .concat()
}

/// Returns the standard error of an apply that must fail and change nothing.
fn refusal(broker: &Broker, flags: &str, yaml: &str) -> String {
    let before = broker.run_ok("export", "");
    let (_, err, succeeded) = broker.run(&format!("apply|-|{flags}"), yaml.as_bytes());
    assert!(!succeeded, "{yaml}");
    assert_eq!(broker.run_ok("export", ""), before, "{err}");
    err
}

#[test]
fn all_kinds_are_applied_exported_and_pruned() {
    let (broker, other) = (Broker::with(ACLS), Broker::with(ACLS));
    let empty = broker.run_ok("export", "");
    assert!(broker.shell("klamm diff - > /dev/null; [ $? = 2 ]", all_kinds().as_bytes()).2);
    assert!(broker.run_ok("apply|-|--set|s", all_kinds()).ends_with("8 changes made\n"));
    assert_eq!(
        broker.run_ok("apply|-|--set|s", utf16(&all_kinds().replace('\n', "\r\n"))),
        "0 changes made\n"
    );
    broker.run_ok("acl|check|ann|write|topic:orders", "");
    broker.run_ok("acl|check|bob|write|topic:billing.bills", "");
    assert!(broker.run_ok("quota|list", "").contains("7000"));

    let exported = broker.run_ok("export", "");
    assert!(other.run_ok("apply|-", &exported).ends_with("8 changes made\n"));
    assert_eq!(other.run_ok("export", ""), exported);
    assert_eq!(other.run_ok("diff|-", all_kinds()), "0 changes to make\n");

    assert!(refusal(&broker, "--set|s|--prune|--allow-data-loss", "").contains("--allow-empty"));
    assert!(refusal(&broker, "--set|s|--prune|--allow-empty", "").contains("--allow-data-loss"));
    broker.run_ok("apply|-|--set|s|--prune|--allow-empty|--allow-data-loss", "");
    assert_eq!(broker.run_ok("export", ""), empty);
}

#[test]
fn pruning_spares_what_the_set_has_not_created() {
    let broker = Broker::start();
    let topic = |name| resource("Topic", name, "deletionPolicy: Delete");
    broker.run_ok("topic|create|adopted", "");
    broker.run_ok(
        "apply|-|--set|s",
        ["adopted", "moved", "own", "replaced"].map(topic).concat() + &resource("Topic", "retained", ""),
    );
    broker.run_ok("apply|-|--set|other", ["foreign", "moved"].map(topic).concat());
    broker.run_ok("topic|delete|replaced", "");
    broker.run_ok("topic|create|replaced", "");
    assert_eq!(broker.run_ok("apply|-|--set|s", topic("adopted")), "0 changes made\n");
    let pruned = broker.run_ok("apply|-|--set|s|--prune|--allow-empty|--allow-data-loss", "");
    assert!(pruned.starts_with("- topic own\n") && pruned.ends_with("1 change made\n"), "{pruned}");
}

#[test]
fn pruning_spares_the_rules_and_quotas_of_others() {
    let broker = Broker::with(ACLS);
    broker.run_ok("apply|-|--set|s", all_kinds());
    for line in
        ["acl|allow|shop|read|topic:theirs", "role|add|readers|cat", "quota|set|--client|batch|--fetch|9000"]
    {
        broker.run_ok(line, "");
    }
    broker.run_ok("apply|-|--set|s|--prune|--allow-empty|--allow-data-loss", "");
    let rest = broker.run_ok("export", "");
    assert!(["theirs", "User:cat", "9000"].iter().all(|word| rest.contains(word)), "{rest}");
    assert!(["orders", "User:ann", "5000"].iter().all(|word| !rest.contains(word)), "{rest}");
}

#[test]
fn a_bad_or_dangerous_resource_stops_all_changes() {
    let broker = Broker::with(ACLS);
    broker.run_ok("apply|-", all_kinds());
    for (second, message) in [
        (resource("Topic", "orders", "partitions: 3"), "--allow-key-remap"),
        (resource("Topic", "orders", "config: { retention.ms: 5 }"), "--allow-data-loss"),
        (resource("Topic", "orders", "partitions: 1"), "line 10"),
        (resource("Topic", "new", "config: { retention.mss: 5 }"), "line 10"),
        (resource("Topic", "new", "replicas: 3"), "line 10"),
        (
            resource("Team", "t", "caps: { partitions: 1 }") + &resource("Topic", "t.a", "partitions: 2"),
            "line 15",
        ),
        (resource("Schema", "new", "schema: '{'"), "line"),
        (resource("Schema", "z-id", r#"schema: '"string"'"#), "compatible"),
    ] {
        let err = refusal(&broker, "", &(resource("Topic", "first", "") + &second));
        assert!(err.contains(message), "{second}: {err}");
    }
}

#[test]
fn a_caller_does_not_lock_itself_out_by_accident() {
    let broker = Broker::with(&["-c", "authorization=acls", "-c", "allow.everyone.if.no.acl.found=true"]);
    let admin = |name| {
        resource("User", name, "authentication: External, acls: [{ resource: Cluster, operations: [All] }]")
    };
    assert!(refusal(&broker, "", &admin("ann")).contains("--allow-lockout"));
    broker.run_ok("apply|-", admin("ann") + &admin("ANONYMOUS"));
    let resignation = resource("User", "ANONYMOUS", "authentication: External");
    assert!(refusal(&broker, "", &resignation).contains("--allow-lockout"));
    broker.run_ok("apply|-|--allow-lockout", &resignation);
    broker.run_err("acl|list");
}

#[test]
fn a_set_that_a_team_may_write_prunes_only_what_the_team_could_delete() {
    let broker = Broker::with(ACLS);
    broker.run_ok("team|create|shop|--member|ann", "");
    let topic = |name| resource("Topic", name, "deletionPolicy: Delete");
    broker.run_ok("apply|-|--set|shop.app", ["shop.a", "shop.b", "payroll"].map(topic).concat());
    assert!(
        refusal(&broker, "--set|shop.app|--prune|--allow-data-loss", &topic("shop.a"))
            .contains("Role:shop may write")
    );
    assert!(
        broker
            .run_ok("apply|-|--set|shop.app|--prune|--allow-data-loss", topic("payroll"))
            .ends_with("2 changes made\n")
    );
}

#[test]
fn schemas_keep_their_references_and_lose_a_removed_level() {
    let (broker, other) = (Broker::start(), Broker::start());
    let id = |size, more| {
        resource("Schema", "id", &format!(r#"schema: '{{"type":"fixed","name":"Id","size":{size}}}'{more}"#))
    };
    let ids = resource(
        "Schema",
        "ids",
        r#"schema: '{"type":"array","items":"Id"}', references: [{ name: Id, subject: id }]"#,
    );
    broker.run_ok("apply|-", id(4, "") + &ids);
    broker.run_ok("apply|-|--set|s", id(8, ", compatibility: NONE"));
    assert!(refusal(&other, "", &broker.run_ok("export", "")).contains("subject id"));
    assert!(refusal(&broker, "--set|s", &id(9, "")).contains("incompatible"));
    assert!(broker.run_ok("apply|-|--set|s", id(8, "")).contains("reset compatibility"));
}

#[test]
fn diff_shows_what_a_later_prune_depends_on() {
    let (broker, folder) = (Broker::start(), klamm_testing::TempDir::new());
    let quota = resource("Quota", "q", "address: '0:0:0:0:0:0:0:1', connectionCreationRate: 50");
    broker.run_ok("apply|-|--set|s", resource("Topic", "t", "deletionPolicy: Delete") + &quota);
    let retained = resource("Topic", "t", "") + &quota;
    for (set, detail) in [("s", "deletionPolicy=Retain\n1 change"), ("other", "add it to the set\n2 changes")]
    {
        assert!(broker.run(&format!("diff|-|--set|{set}"), retained.as_bytes()).0.contains(detail));
        broker.run_ok(&format!("apply|-|--set|{set}"), &retained);
        broker.run_ok(&format!("diff|-|--set|{set}"), &retained);
    }
    std::fs::write(folder.file("a.yaml"), quota).unwrap();
    std::os::unix::fs::symlink("missing", folder.file("shared")).unwrap();
    assert!(broker.run_err(&format!("apply|{}|--set|s|--prune", folder.path().display())).contains("shared"));
}
