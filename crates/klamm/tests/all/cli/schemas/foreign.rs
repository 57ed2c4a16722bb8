//! Tests the registry client against a mock registry that has a path prefix, requires a login, lacks contexts and paging, and injects
//! faults.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    sync::{Arc, Mutex},
};

use klamm::Env;
use klamm_registry_client::{Error, RegistryClient};
use klamm_schema::SchemaId;
use serde_json::{Value, json};

/// The paths that the mock registry has received.
type Requests = Arc<Mutex<Vec<String>>>;

/// The expected authorization header, with `ann:a/b@c` in Base64.
const LOGIN: &str = "authorization: Basic YW5uOmEvYkBj";

fn respond(path: &str, is_first: bool) -> (u16, Value) {
    let referring = |subject: &str| {
        let references = json!([{"name": "Next", "subject": subject, "version": 1}]);
        json!({"subject": "s", "version": 1, "id": 2, "schema": "\"int\"", "references": references})
    };
    match path {
        "/sr/schemas/ids/1" if is_first => (503, json!("busy")),
        "/sr/schemas/ids/1" => (200, json!({"schema": "\"long\"", "references": null})),
        "/sr/schemas/ids/2" | "/sr/subjects/b/versions/1" => (200, referring("a")),
        "/sr/subjects/a/versions/1" => (200, referring("b")),
        "/sr/schemas" => (200, json!([{"subject": "s", "version": 1, "id": 1, "schema": "\"long\""}])),
        "/sr/subjects" => (200, json!(["s"])),
        _ if path.starts_with("/sr/schemas/ids/") => {
            (404, json!({"error_code": 40403, "message": "no such id"}))
        }
        _ => (404, json!({"detail": "no such route"})),
    }
}

/// Starts the mock registry, which serves only GET, and returns its address.
fn serve(requests: Requests) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let Some(path) = head.first().and_then(|line| line.split([' ', '?']).nth(1)) else { continue };
            let mut requests = requests.lock().unwrap();
            let is_authenticated = head.iter().any(|line| line == LOGIN);
            let (status, body) =
                if is_authenticated { respond(path, requests.is_empty()) } else { (401, Value::Null) };
            requests.push(path.to_owned());
            let body = body.to_string();
            let _ = write!(
                client,
                "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
    address
}

/// A frozen clock, so that no cache entry expires however slow the test is.
struct FrozenClock;

impl klamm_env::Clock for FrozenClock {
    fn wall_ms(&self) -> i64 {
        0
    }

    fn monotonic(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }
}

#[tokio::test]
async fn limits_requests_to_an_external_registry() {
    let requests = Requests::default();
    let (address, env) = (serve(Arc::clone(&requests)), Env { clock: Arc::new(FrozenClock), ..Env::os() });
    let registry = RegistryClient::at_url(&format!("http://ann:a/b%40c@{address}/sr/"), &env).unwrap();
    let count = || requests.lock().unwrap().len();
    for _ in 0..3 {
        assert_eq!(registry.decode("t-value", &[0, 0, 0, 0, 1, 14], None, None).await.unwrap(), "7");
        assert!(matches!(registry.schema("t-value", SchemaId::Id(9)).await, Err(Error::Record(_))));
    }
    assert_eq!(count(), 3, "a retry, a hit and a miss");
    let cycle = registry.schema("t-value", SchemaId::Id(2)).await.unwrap_err();
    assert!(cycle.to_string().contains("cycle"), "{cycle}");
    assert_eq!(registry.api().subjects(true).await.unwrap(), ["s"]);

    for id in 1000..3000 {
        assert!(matches!(registry.schema("t-value", SchemaId::Id(id)).await, Err(Error::Record(_))));
    }
    assert!(count() < 100, "{} requests", count());

    let unauthorized = RegistryClient::at_url(&format!("http://bob:wonderland@{address}/sr"), &env).unwrap();
    let message = format!("{unauthorized:?} {}", unauthorized.latest("s").await.unwrap_err());
    assert!(message.contains("401") && !message.contains("wonderland"), "{message}");
}
