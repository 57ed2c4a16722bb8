//! Imports from a mock registry that is large, slow or rate-limited, with `klamm schema import` and with a mirror.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::Broker;

/// The number of items after which the mock ends a page, whatever limit the request has.
const PAGE_ITEMS_MAX: usize = 7;

/// A registry whose subjects `sNN` have two versions each. Like older registries, it does not flag soft-deleted versions.
#[derive(Default)]
struct MockRegistry {
    subjects: usize,
    /// True if the registry has the route `/schemas`.
    has_listing: bool,
    /// Requests whose path starts with this prefix get status 429.
    refused_prefix: Option<&'static str>,
    /// The number of refusals after which the registry accepts all requests. Zero stands for no limit.
    refusals_max: usize,
    /// The path, status and time of each request.
    requests: Vec<(String, u16, Instant)>,
}

impl MockRegistry {
    /// Starts the registry, and returns its URL and its state.
    fn serve(self) -> (String, Arc<Mutex<Self>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (url, shared) =
            (format!("http://{}", listener.local_addr().unwrap()), Arc::new(Mutex::new(self)));
        let registry = Arc::clone(&shared);
        std::thread::spawn(move || {
            for mut client in listener.incoming().map_while(Result::ok) {
                let lines = BufReader::new(&client).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let Some(target) = head.first().and_then(|line| line.split(' ').nth(1)) else { continue };
                let (path, query) = target.split_once('?').unwrap_or((target, ""));
                let mut registry = registry.lock().unwrap();
                let (status, body) = registry.respond(path, query);
                registry.requests.push((path.to_owned(), status, Instant::now()));
                let body = body.to_string();
                let _ = write!(
                    client,
                    "HTTP/1.1 {status} X\r\nretry-after: 1\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
            }
        });
        (url, shared)
    }

    fn respond(&self, path: &str, query: &str) -> (u16, Value) {
        let refusals = self.requests.iter().filter(|request| request.1 == 429).count();
        if self.refused_prefix.is_some_and(|prefix| path.starts_with(prefix))
            && (self.refusals_max == 0 || refusals < self.refusals_max)
        {
            return (429, json!({"error_code": 429, "message": "Too Many Requests"}));
        }
        let offset: usize = query.split_once("offset=").map_or(0, |(_, offset)| offset.parse().unwrap());
        let page =
            |items: Vec<Value>| json!(Vec::from_iter(items.into_iter().skip(offset).take(PAGE_ITEMS_MAX)));
        // Version 1 of the first subject is soft-deleted.
        let numbers =
            |subject: usize| if subject == 0 && !query.contains("deleted=true") { 2..3_usize } else { 1..3 };
        let version = |subject: usize, number: usize| {
            let id = 100 + 2 * subject + number;
            let schema = json!({"type": "record", "name": format!("R{id}"), "fields": []}).to_string();
            json!({"subject": format!("s{subject:02}"), "version": number, "id": id, "schema": schema})
        };
        let index = |subject: &str| subject[1..].parse::<usize>().unwrap();
        let segments: Vec<&str> = path[1..].split('/').collect();
        let body = match segments[..] {
            ["subjects"] => page((0..self.subjects).map(|subject| json!(format!("s{subject:02}"))).collect()),
            ["schemas"] if self.has_listing => {
                let all = (0..self.subjects)
                    .flat_map(|subject| numbers(subject).map(move |number| (subject, number)));
                page(all.map(|(subject, number)| version(subject, number)).collect())
            }
            ["subjects", subject, "versions"] => json!(Vec::from_iter(numbers(index(subject)))),
            ["subjects", subject, "versions", number] => version(index(subject), number.parse().unwrap()),
            ["config", "s01"] => json!({"compatibilityLevel": "NONE"}),
            _ => return (404, json!({"error_code": 40408, "message": "not found"})),
        };
        (200, body)
    }

    fn count_requests(&self, prefix: &str) -> usize {
        self.requests.iter().filter(|request| request.0.starts_with(prefix)).count()
    }
}

fn import_counts(target: &Broker, url: &str) -> [u64; 3] {
    let report = target.json(&format!("schema|import|{url}|--source-rate|200"));
    ["copied", "deleted", "configs"].map(|name| report[name].as_u64().unwrap())
}

#[test]
fn import_reads_versions_in_pages() {
    let (url, registry) = MockRegistry { subjects: 20, has_listing: true, ..MockRegistry::default() }.serve();
    assert_eq!(import_counts(&Broker::start(), &url), [40, 1, 1]);
    assert_eq!(
        registry.lock().unwrap().count_requests("/subjects/"),
        2,
        "only the deletion is confirmed by subject"
    );
}

#[test]
fn import_outlasts_refusals_and_obeys_retry_after() {
    let registry = MockRegistry {
        subjects: 1,
        refused_prefix: Some("/subjects/"),
        refusals_max: 4,
        ..MockRegistry::default()
    };
    let (url, registry) = registry.serve();
    assert_eq!(import_counts(&Broker::start(), &url), [2, 1, 0]);
    // These are lower bounds, which hold however slow the machine is.
    for pair in registry.lock().unwrap().requests.windows(2).filter(|pair| pair[0].1 == 429) {
        assert!(pair[1].2 - pair[0].2 >= Duration::from_secs(1), "{pair:?}");
    }
}

#[test]
fn unfinished_import_blocks_the_cut_over_of_a_mirror() {
    let registry = MockRegistry {
        subjects: 2,
        has_listing: true,
        refused_prefix: Some("/config/"),
        ..MockRegistry::default()
    };
    let ((url, registry), source, target) = (registry.serve(), Broker::start(), Broker::start());
    source.run_ok("topic|create|orders", "");
    let start = format!("mirror|start|--from|{}|--sync-interval|200ms|--registry|{url}", source.address);
    assert_eq!(target.json(&start)["schemas"], 4);
    let is_reported = |_| {
        let (_, error) = target.fails("mirror|status|--wait|1s", "");
        error.contains("the import of schemas has not finished (reading configurations: 0 of 2")
    };
    assert!((0..60).any(is_reported));
    let (output, error) = target.fails("mirror|promote", "");
    assert!(format!("{output}{error}").contains("the import of schemas has not finished"), "{output}{error}");

    registry.lock().unwrap().refused_prefix = None;
    // Another spelling of the URL starts a new import, so the test need not wait for the reduced rate to recover.
    target.run_ok(&format!("{start}/"), "");
    target.run_ok("mirror|status|--wait|2min", "");
    registry.lock().unwrap().subjects = 3;
    target.run_ok("mirror|promote|--wait|2min", "");
    target.run_ok("schema|show|s02", "");
    assert_eq!(target.json("schema|config|s01")[0]["compatibility"], "NONE");
}
