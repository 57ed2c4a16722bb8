//! Compares the evaluation of seeded random ACLs with that of Kafka's `StandardAuthorizer`. No connection is made, so any address will do.

use std::{fs, process::Command};

use klamm_conformance::TempDir;
use klamm_security::{Acl, Acls, Operation, Pattern, Permission, PrincipalAndHost, ResourceType, Verdict};

const SEEDS: u64 = 300;
/// Kafka compares a single IPv6 address as text, so these have Java's spelling.
const ADDRESSES: [&str; 8] = [
    "10.0.0.0",
    "10.0.0.255",
    "10.0.129.7",
    "192.168.1.1",
    "0:0:0:0:0:0:0:1",
    "fd00:0:0:0:0:0:0:0",
    "fd00:0:0:0:0:0:ffff:ffff",
    "fd00:0:80:0:0:0:0:1",
];
const TOPICS: [&str; 6] = ["a", "ab", "abc", "ac", "b", "*"];

/// A linear congruential generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % end
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    fn acl(&mut self) -> Acl {
        let address = self.pick(&ADDRESSES);
        let host = match self.below(6) {
            0 => "*".to_owned(),
            1 => address.to_owned(),
            _ => format!("{address}/{}", self.below(if address.contains(':') { 129 } else { 33 })),
        };
        Acl {
            resource: ResourceType::Topic,
            pattern: self.pick(&[Pattern::Literal, Pattern::Prefixed]),
            name: self.pick(&TOPICS).to_owned(),
            principal: self.pick(&["User:a", "User:b", "User:*"]).to_owned(),
            host,
            operation: self.pick(&[ResourceType::Topic.operations(), &[Operation::All; 8]].concat()),
            permission: self.pick(&[Permission::Allow, Permission::Allow, Permission::Deny]),
        }
    }
}

#[test]
#[ignore = "needs Apache Kafka: testing/conformance/oracle/kafka with cargo test ... -- --include-ignored"]
fn decisions_agree() {
    let (mut script, mut ours) = (Vec::new(), Vec::new());
    for seed in 0..SEEDS {
        let (mut rng, mut acls, allows_everyone) = (Rng(seed), Acls::default(), seed % 2 == 0);
        (0..seed % 40).for_each(|_| acls.add(rng.acl()));
        script.push(format!("reset {allows_everyone}"));
        for Acl { principal, host, operation, name, pattern, permission, .. } in acls.iter() {
            script.push(format!(
                "rule {principal} {host} {} {name} {} {}",
                operation.code(),
                pattern.code(),
                permission.code()
            ));
        }
        for _ in 0..100 {
            let (user, host, topic) = (rng.pick(&["a", "b"]), rng.pick(&ADDRESSES), rng.pick(&TOPICS[..5]));
            let (principal, operation) =
                (&format!("User:{user}"), rng.pick(ResourceType::Topic.operations()));
            let verdict =
                acls.decide(PrincipalAndHost { principal, host }, operation, ResourceType::Topic, topic);
            let is_allowed = verdict == Verdict::Allowed || verdict == Verdict::NoAcls && allows_everyone;
            ours.push((seed, script.len(), if is_allowed { "ALLOWED" } else { "DENIED" }));
            script.push(format!("check {user} {host} {} {topic}", operation.code()));
        }
    }
    let (folder, oracle) = (TempDir::new(), klamm_testing::in_repository("testing/conformance/oracle"));
    fs::write(folder.file("script"), script.join("\n")).expect("space");
    let mut java = Command::new(oracle.join("kafka"));
    let output = java
        .arg("tool")
        .arg(oracle.join("Authorize.java"))
        .arg(folder.file("script"))
        .output()
        .expect("Java starts");
    let theirs = String::from_utf8_lossy(&output.stdout);
    assert_eq!(theirs.lines().count(), ours.len(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(theirs.matches("ALLOWED").count() > ours.len() / 10, "too few rules match");
    for ((seed, line, ours), theirs) in ours.into_iter().zip(theirs.lines()) {
        assert_eq!(ours, theirs, "seed {seed}: {}", script[line]);
    }
}
