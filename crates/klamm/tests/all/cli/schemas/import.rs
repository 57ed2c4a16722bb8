//! `klamm schema import`, from one Klamm into another.

use serde_json::json;

use super::{Broker, MONEY, MONEY_REFERENCE, ORDER, ORDER_WITH_NOTE, PAYMENT, with_http};

#[test]
fn an_import_can_be_repeated() {
    let ((source, http), target) = (with_http(&[]), Broker::start());
    let import = format!("schema|import|http://{http}");
    let counts = |flags: &str| {
        let report = target.json(&format!("{import}|{flags}"));
        ["copied", "deleted", "configs", "present"].map(|name| report[name].as_u64().unwrap())
    };
    // The referring subject sorts before the subject that it references.
    source.run_ok("schema|register|shop/money.proto|-|-t|protobuf", MONEY);
    source.run_ok(&format!("schema|register|payments-value|-|-t|protobuf|{MONEY_REFERENCE}"), PAYMENT);
    source.run_ok("schema|register|orders-value|-|-t|avro", ORDER);
    source.run_ok("schema|register|orders-value|-|-t|avro", ORDER_WITH_NOTE);
    source.run_ok("schema|delete|orders-value|--version|1", "");
    source.run_ok("schema|config|orders-value|--compatibility|full", "");
    let with_metadata = json!({"schema": "\"int\"", "metadata": {"properties": {"owner": "ann"}}});
    let url = format!("http://{http}/subjects/:.east:counts/versions");
    assert_eq!(source.curl(&url, &with_metadata.to_string()).0, 200);
    target.run_ok("schema|mode|payments-value|--set|readonly", "");

    assert_eq!(counts("--dry-run"), [5, 1, 1, 0]);
    assert_eq!(counts(""), [5, 1, 1, 0]);
    for line in ["schema|list|--deleted", "schema|show|:.east:counts", "schema|config|orders-value"] {
        assert_eq!(target.json(line), source.json(line), "{line}");
    }
    assert_eq!(target.json("schema|mode|payments-value")[0]["mode"], "READONLY");

    // Simulate the mode that a killed import leaves behind.
    target.run_ok("schema|mode|orders-value|--set|import|--force", "");
    source.run_ok("schema|register|new|-|-t|avro", "\"long\"");
    assert_eq!(counts(""), [1, 0, 0, 5]);
    assert_eq!(target.json("schema|mode|orders-value")[0]["inherited"], true);
    assert_eq!(counts(""), [0, 0, 0, 6]);

    target.run_ok("schema|register|here|-|-t|avro", "\"float\"");
    source.run_ok("schema|register|there|-|-t|avro", "\"double\"");
    source.run_ok("schema|register|harmless|-|-t|avro", "\"boolean\"");
    let stderr = target.run_err(&import);
    assert!(
        stderr.contains("id 6 is version 1 of subject there") && stderr.contains("nothing was changed"),
        "{stderr}"
    );
    assert!(target.run_err("schema|show|harmless").contains("there is no subject"));
}
