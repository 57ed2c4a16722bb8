//! The routes of the schema registry. It has no OpenAPI description, so the table names the handlers of its router.

use super::Class::{Change, Read};
use super::{FORWARDED, Table, Trail, start};

/// The handlers of all methods but GET.
const HANDLERS: Table = &[
    // A context exists only through its subjects, so deleting one only checks that it is empty.
    (Read, &["subjects::look_up_schema", "compatibility::test", "contexts::delete"]),
    (Change("schema registry changed"), &["register::register", "delete::version", "delete::subject"]),
    (Change("schema registry changed"), &["settings::set_config", "settings::delete_config"]),
    (Change("schema registry changed"), &["settings::set_mode", "settings::delete_mode"]),
];

fn handlers() -> Vec<String> {
    let router = include_str!("../../../../../../crates/schemas/registry-api/src/routes.rs");
    let mut handlers = Vec::new();
    for arm in ["\"POST\" => ", "\"PUT\" => ", "\"PATCH\" => ", "\"DELETE\" => "] {
        let called = router.split(arm).skip(1).filter_map(|rest| rest.split('(').next());
        // `POST /` responds with a constant.
        handlers.extend(called.filter(|name| *name != "Ok").map(str::to_owned));
    }
    handlers
}

#[test]
#[ignore = "needs clients: ./test main"]
fn each_change_has_an_event() {
    let broker = start();
    let mut trail = Trail::new(&broker, HANDLERS, &handlers(), FORWARDED);
    for (handler, request) in [
        ("register::register", r#"POST /subjects/orders-key/versions {"schema":"\"long\""}"#),
        ("register::register", r#"POST /subjects/orders-value/versions {"schema":"\"string\""}"#),
        ("settings::set_config", r#"PUT /config {"compatibility":"NONE"}"#),
        ("settings::delete_config", "DELETE /config"),
        ("settings::set_mode", r#"PUT /mode/orders-value {"mode":"READONLY"}"#),
        ("settings::delete_mode", "DELETE /mode/orders-value"),
        ("delete::version", "DELETE /subjects/orders-key/versions/1"),
        ("delete::subject", "DELETE /subjects/orders-value"),
        ("delete::subject", "DELETE /subjects/orders-value?permanent=true"),
    ] {
        trail.http(handler, request);
    }
    trail.finish();
}
