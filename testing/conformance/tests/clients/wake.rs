//! A fetch that waits at the end returns when a record arrives, not when its 10 s are over.

use klamm_conformance::{Tool, unique};
use serde_json::json;

use crate::pair;

const MS_MAX: i64 = 6000; // Processes share two cores here; without a wake-up it would be 8,500.

with_each_client!(check);

fn check(tool: Tool) {
    let (_broker, mut client) = pair(tool);
    let response = client.call(json!({"do": "wake", "topic": unique("wake")}));
    let ms = response["ms"].as_i64().expect("milliseconds");
    println!("{tool:?}: {ms} ms from send to receipt");
    assert!((0..MS_MAX).contains(&ms), "{ms} ms from send to receipt");
}
