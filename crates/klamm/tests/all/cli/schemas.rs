//! Tests of `klamm schema`, and of encoding and decoding records through the command line and REST.

mod filters;
mod foreign;
mod import;
mod large_source;

use std::fs;

use klamm_testing::{TempDir, free_address};
use serde_json::{Value, json};

use super::Broker;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"n","type":"long"}]}"#;
const ORDER_WITH_NOTE: &str = r#"{"type":"record","name":"Order","fields":[{"name":"n","type":"long"},{"name":"note","type":"string","default":""}]}"#;
const MONEY: &str = "syntax = \"proto3\";\nmessage Money { int32 cents = 1; }\n";
const PAYMENT: &str = "syntax = \"proto3\";\nimport \"shop/money.proto\";\nmessage Refund { string why = 1; }\nmessage Payment { Money sum = 1; }\n";
/// The flag that references `MONEY`. Its subject contains a slash, like the subjects that Protobuf's serializers register.
const MONEY_REFERENCE: &str = "--reference|shop/money.proto=shop/money.proto:1";

/// Starts a broker with these flags, and returns it with its HTTP address.
fn with_http(flags: &[&str]) -> (Broker, String) {
    let http = free_address();
    (Broker::with(&[&["--http", &http], flags].concat()), http)
}

impl Broker {
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run_ok(&format!("{line}|-o|json"), "")).unwrap()
    }

    /// Runs a command that must fail, and returns its standard output and standard error.
    fn fails(&self, line: &str, input: impl AsRef<[u8]>) -> (String, String) {
        let (out, err, succeeded) = self.run(line, input.as_ref());
        assert!(!succeeded, "{line}: {out}");
        (out, err)
    }

    /// Sends a GET, or a POST if `body` is not empty. Returns the response's status and body.
    fn curl(&self, url: &str, body: &str) -> (u16, String) {
        let post = if body.is_empty() { "" } else { "-H 'content-type: application/json' --data-binary @-" };
        let (out, ..) = self
            .shell(&format!("curl -s --noproxy '*' -w '\\n%{{http_code}}' {post} '{url}'"), body.as_bytes());
        let (body, status) = out.rsplit_once('\n').unwrap();
        (status.parse().unwrap(), body.to_owned())
    }
}

#[test]
fn schemas_are_managed() {
    let (broker, folder) = (Broker::start(), TempDir::new());
    let register = |name: &str, bytes: &[u8]| {
        fs::write(folder.file(name), bytes).unwrap();
        broker.run(&format!("schema|register|orders-value|{}", folder.file(name).display()), b"")
    };
    let from_windows = format!("\u{feff}{}\r\n", ORDER.replace(',', ",\r\n"));
    let utf16: Vec<u8> = from_windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, bytes) in
        [("a.avsc", ORDER.as_bytes()), ("b.JSON", from_windows.as_bytes()), ("c.avsc", &utf16)]
    {
        let (out, err, _) = register(name, bytes);
        assert_eq!(out, "subject orders-value has the schema as version 1, with id 1\n", "{name}: {err}");
    }
    assert!(register("d.avsc", &utf16[2..]).1.contains("UTF-16 without a byte order mark"));
    assert!(register("e.txt", ORDER.as_bytes()).1.contains("--type"));

    let without_default = ORDER_WITH_NOTE.replace(r#","default":"""#, "");
    let (_, err) = broker.fails("schema|check|orders-value|-|-t|avro", &without_default);
    assert!(err.contains("is not compatible") && err.contains("note"), "{err}");
    assert!(broker.run_ok("schema|check|orders-value|-|-t|avro", ORDER_WITH_NOTE).contains("is compatible"));
    assert!(broker.fails("schema|check|new|-|-t|avro", "{").1.contains("can't check standard input"));
    let level = |line: &str| broker.json(&format!("schema|config|orders-value|{line}"))[0].clone();
    assert_eq!(
        level("--compatibility|none"),
        json!({"subject": "orders-value", "compatibility": "NONE", "inherited": false})
    );
    broker.run_ok("schema|register|orders-value|-|-t|avro", &without_default);
    assert_eq!(
        level("--unset"),
        json!({"subject": "orders-value", "compatibility": "BACKWARD", "inherited": true})
    );

    assert_eq!(
        broker.json("schema|list"),
        json!([{"subject": "orders-value", "version": 2, "id": 2, "type": "AVRO"}])
    );
    assert_eq!(
        broker.run_ok("schema|show|--id|1", ""),
        broker.run_ok("schema|show|orders-value|--version|1", "")
    );
    broker.run_ok("schema|mode|--set|readonly", "");
    assert!(broker.run_err("schema|delete|orders-value").contains("can't delete subject orders-value"));
    assert_eq!(broker.json("schema|mode|--unset")[0]["mode"], "READWRITE");
    broker.run_ok("schema|delete|orders-value|--version|1", "");
    let all = broker.json("schema|list|--deleted");
    assert_eq!((&all[0]["deleted"], &all[1]["deleted"]), (&json!(true), &json!(false)));
    broker.run_ok("schema|delete|orders-value|--permanent", "");
    assert!(
        broker.run_err("schema|list|orders-value|--deleted").contains("there is no subject orders-value")
    );
}

#[test]
fn three_formats_are_produced_and_consumed() {
    let broker = Broker::start();
    let big = r#"{"n":9007199254740993}"#;
    broker.run_ok("schema|register|orders-key|-|-t|avro", r#""string""#);
    broker.run_ok("schema|register|orders-value|-|-t|avro", ORDER);
    broker.run_ok("schema|register|orders-value|-|-t|avro", ORDER_WITH_NOTE);
    let lines = format!("\u{feff}\"a\"={big}\r\n\r\n\"b\"={{\"n\":\"many\"}}\r\n");
    let (_, err) = broker.fails("produce|orders|-K|=|--encode|both|--schema-version|1", lines);
    assert!(err.contains("line 3: value: field n: ") && err.contains("1 record sent, 1 failed"), "{err}");
    assert_eq!(broker.run_ok("consume|orders|-e|-K|=|--decode|both", ""), format!("\"a\"={big}\n"));
    let copied = broker.run_ok("consume|orders|-e|--json|--decode|both", "");
    assert!(copied.contains(r#""key":"a","#) && copied.contains(&format!(r#""value":{big}"#)), "{copied}");

    broker.run_ok("produce|orders|--allow|plain", "plain\n");
    broker.run_ok("produce|orders|--json|--encode|both", format!("{copied}{{\"key\":\"gone\"}}"));
    let all = format!("{big}\n{}\nNULL\n", r#"{"n":9007199254740993,"note":""}"#);
    for reader in ["", "--group|g|--from-beginning"] {
        let (out, err) = broker.fails(&format!("consume|orders|-e|-Z|--decode|{reader}"), "");
        assert_eq!(out, all, "{err}");
        assert!(
            err.contains("orders[0], offset 1: can't decode the value") && err.contains("1 record could not"),
            "{err}"
        );
    }

    broker.run_ok("schema|register|shop/money.proto|-|-t|protobuf", MONEY);
    broker.run_ok(&format!("schema|register|payments-value|-|-t|protobuf|{MONEY_REFERENCE}"), PAYMENT);
    let payment = "{\"sum\":{\"cents\":250}}\n";
    broker.run_ok("produce|payments|--encode|--message|Payment", payment);
    assert_eq!(broker.run_ok("consume|payments|-e|--decode", ""), payment);
    assert!(broker.run_err("produce|payments|--encode|--message|Gift").contains("Gift"));

    broker.run_ok("schema|register|:.east:rates|-|-t|json", r#"{"type":"object","required":["rate"]}"#);
    let rate = "{\"rate\":0.12345678901234567890123}\n";
    broker.run_ok("produce|rates|--encode|--subject|:.east:rates", rate);
    assert_eq!(broker.run_ok("consume|rates|-e|--decode|--schema-context|east", ""), rate);
    assert!(broker.run_err("produce|rates|--encode").contains("there is no subject rates-value"));
    assert!(broker.run_err("produce|rates|--subject|rates").contains("need --encode"));
}

#[test]
fn rest_and_tools_use_the_own_registry_or_another() {
    let (first, first_http) = with_http(&[]);
    let (second, second_http) = with_http(&["-c", &format!("registry.url=http://{first_http}/")]);
    let by_url = format!("--registry-url|{first_http}");
    second.run_ok(&format!("schema|register|orders-value|-|-t|avro|{by_url}"), ORDER);
    assert_eq!(second.json("schema|list"), json!([]));
    let big = r#"{"n":9007199254740993}"#;
    for (broker, http) in [(&first, &first_http), (&second, &second_http)] {
        broker.run_ok("produce|orders|--allow|plain", "plain\n");
        let post = |choice: &str, value: &str| {
            let body = format!(
                r#"{{"encode":{{"value":{choice}}},"records":[{{"value":{big}}},{{"value":{value}}}]}}"#
            );
            broker.curl(&format!("http://{http}/api/v1/topics/orders/records"), &body)
        };
        let (status, message) = post("{}", r#"{"n":"many"}"#);
        assert!(status == 400 && message.contains("record 1: value: field n: "), "{status} {message}");
        assert_eq!(post(r#"{"version":2}"#, "null").0, 404);
        assert_eq!(post("[null,null,null]", "null").0, 400);
        assert_eq!(post("{}", "null"), (200, r#"{"written":2,"failed":[]}"#.to_owned()));

        let (_, text) =
            broker.curl(&format!("http://{http}/api/v1/topics/orders/partitions/0/records/decoded"), "");
        let page: Value = serde_json::from_str(&text).unwrap();
        assert!(text.contains(&format!(r#""value":{big}"#)), "{text}");
        assert_eq!((&page["undecoded"], &page["next"]), (&json!(1), &json!(3)), "{text}");
        assert_eq!(page["records"][0]["value_base64"], "cGxhaW4=");
        assert!(page["records"][0]["value_error"].is_string() && page["records"][2]["value"].is_null());
    }
    assert_eq!(second.run_ok(&format!("consume|orders|-o|1|-c|1|--decode|{by_url}"), ""), format!("{big}\n"));
    let (_, err) = second.fails("consume|orders|-o|1|-c|1|--decode", "");
    assert!(err.contains("offset 1") && err.contains("names schema 1"), "{err}");

    let (shown, ..) = second.run("config|print|-c|registry.url=http://ann:wonderland@127.0.0.1:1", b"");
    assert!(shown.contains("registry.url") && !shown.contains("wonderland"), "{shown}");
    let message = second.run_err("config|check|-c|registry.url=ftp://ann:wonderland@127.0.0.1:1");
    assert!(message.contains("registry.url") && !message.contains("wonderland"), "{message}");
}
