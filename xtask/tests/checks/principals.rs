//! Lists the uses of the principal that has all rights. Work that a user starts needs an `Owner` instead (`docs/adr/0089`).
#![allow(clippy::disallowed_methods, reason = "a test that reads the source files")]

use std::fs;

use xtask::{root, tidy::sources};

/// Each use with its file below `crates/`, and the reason why it reveals or changes nothing that its caller may not.
const USES: &[(&str, &str)] = &[
    ("server/broker/src/auth/authorizer.rs", "the authorizer recognizes the principal"),
    ("server/broker/src/request/throttling.rs", "the export's reads are exempt from quotas"),
    ("server/broker/src/request/throttling.rs", "the embedding program is exempt from quotas"),
    (
        "server/http/src/api/topic_figures.rs",
        "only the figures of topics that the caller may describe are returned",
    ),
    (
        "server/http/src/api/topic_settings.rs",
        "only the sizes of a topic that the caller may describe are returned",
    ),
    ("server/mirror/src/service.rs", "a mirror runs only while its owner has Alter on the cluster"),
    (
        "server/node/src/iceberg.rs",
        "each round checks the export's owner first, and reads schemas with that owner's rights",
    ),
    ("server/node/src/node.rs", "the embedding program's own client"),
    ("server/node/src/node.rs", "the embedding program lists the brokers"),
    ("server/node/src/sql/served.rs", "the embedding program's own statements; a view runs as its creator"),
    ("server/node/src/watch.rs", "the broker's log names the largest topics on a full disk"),
];

#[test]
fn each_use_of_the_all_powerful_principal_has_a_reason() {
    let (crates, mut found) = (root().join("crates"), Vec::new());
    for source in sources(&crates).unwrap() {
        let path = source.strip_prefix(&crates).unwrap().to_str().unwrap().to_owned();
        let uses = fs::read_to_string(&source).unwrap().matches("Principal::program").count();
        found.extend(std::iter::repeat_n(path.clone(), if path.contains("/tests") { 0 } else { uses }));
    }
    found.sort();
    assert_eq!(found, Vec::from_iter(USES.iter().map(|(path, _)| *path)));
}
