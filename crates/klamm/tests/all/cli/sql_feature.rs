//! A binary either supports SQL, or explains how to build one that does.

use std::net::TcpStream;

use klamm_testing::free_address;

use super::*;

const HAS_SQL: bool = cfg!(feature = "sql");
const REMEDY: &str = "--features sql";

#[test]
fn sql_runs_or_names_the_missing_feature() {
    let http = free_address();
    let broker = Broker::with(&["--http", &http, "-c", "sql.priority=normal"]);
    let with_address = format!("-b|{}|sql|-o|csv|-c|SELECT 1", broker.address);
    for line in ["sql", "sql|--help", "sql|-h", with_address.as_str()] {
        let (_, stderr, succeeded) = broker.run(line, b"");
        assert_eq!((succeeded, stderr.contains(REMEDY)), (HAS_SQL, !HAS_SQL), "{line}: {stderr}");
    }

    let body = r#"{"sql":"SELECT 1"}"#;
    let request = format!(
        "POST /api/v1/sql HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let (mut stream, mut response) = (TcpStream::connect(&http).unwrap(), String::new());
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with(if HAS_SQL { "HTTP/1.1 200" } else { "HTTP/1.1 404" }), "{response}");
    assert_eq!(response.contains(REMEDY), !HAS_SQL, "{response}");
}
