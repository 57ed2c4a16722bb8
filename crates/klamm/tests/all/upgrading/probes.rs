//! Tests of `/livez`, `/startupz` and `/readyz` during a cluster's first start and a broker's restart.

use std::{
    io::{self, Read as _, Write as _},
    net::TcpStream,
};

use klamm_testing::Launched;

use super::{Site, files, wait_for_text};
use crate::common::stores::LIMIT;

const OK: &str = "200 ok\n";
const STARTING: &str = "503 the broker is starting\n";
const LAST_RECORD: &str = "the-last-record-of-all";

/// Sends a GET request. Returns the status and the body as one string, or the I/O error's text if there is no response.
pub(crate) fn get(address: &str, path: &str) -> String {
    let request = || -> io::Result<String> {
        let (mut stream, mut response) = (TcpStream::connect(address)?, String::new());
        stream.set_read_timeout(Some(LIMIT))?;
        stream.write_all(
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").as_bytes(),
        )?;
        stream.read_to_string(&mut response)?;
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        Ok(format!("{} {body}", head.split(' ').nth(1).unwrap_or_default()))
    };
    request().unwrap_or_else(|error| error.to_string())
}

#[test]
fn a_broker_is_live_while_it_starts_and_ready_when_it_has_caught_up() {
    let site = Site::replicated(3);
    // The first broker can't finish starting without its peers.
    let first = site.launch(1, "");
    wait_for_text(OK, || get(&first.http, "/livez"));
    for path in ["/startupz", "/readyz", "/metrics", "/api/v1/topics"] {
        assert_eq!(get(&first.http, path), STARTING, "{path}");
    }

    let brokers = [first, site.launch(2, ""), site.launch(3, "")].map(Launched::ready);
    for broker in &brokers {
        assert_eq!([get(&broker.http, "/livez"), get(&broker.http, "/startupz")], [OK; 2]);
        wait_for_text(OK, || get(&broker.http, "/readyz"));
    }
    let [one, two, three] = brokers;
    let description = get(&one.http, "/api/v1/openapi.json");
    assert!(["\"/livez\"", "\"/startupz\"", "\"/readyz\""].iter().all(|path| description.contains(path)));
    one.run("klamm topic create filler");

    // The other two brokers stay ready while broker 3 is down.
    three.stop();
    one.run("head -c 3000000 /dev/urandom | base64 -w 1000 | klamm produce filler -q");
    one.run(&format!("echo {LAST_RECORD} | klamm produce filler -q"));
    for broker in [&one, &two] {
        wait_for_text(OK, || get(&broker.http, "/readyz"));
    }

    let three = site.start(3, "");
    wait_for_text(OK, || get(&three.http, "/readyz"));
    three.stop();
    let has_record = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(LAST_RECORD);
    assert!(files(site.data(3)).iter().any(|(_, bytes)| has_record(bytes)), "it was ready too soon");
}
