//! A Prometheus server scrapes a broker, and has data for every query of the dashboard and of the alerts.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use klamm_conformance::{Client, Record, Server, TempDir, Tool, not_run, run_klamm};
use klamm_testing::{Process, eventually, servers::free_port};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(60);

/// The status and the body of a page.
fn get(port: u16, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

/// Returns Prometheus's response to a query; None if it does not serve yet.
fn query(port: u16, text: &str) -> Option<Value> {
    let encoded: String = text.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let (_, body) = get(port, &format!("/api/v1/query?query={encoded}"))?;
    // It may come in chunks.
    let (from, to) = (body.find('{')?, body.rfind('}')?);
    serde_json::from_str(&body[from..=to]).ok()
}

/// The metrics that a query names.
fn metrics(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("klamm_") || word.starts_with("kafka_")).map(str::to_owned).collect()
}

#[test]
#[ignore = "needs clients: ./test main"]
fn dashboard_and_alert_queries_return_data() {
    let root = klamm_testing::in_repository("");
    let installed = Command::new(root.join("testing/conformance/setup")).arg("prometheus").status();
    if !installed.is_ok_and(|status| status.success()) {
        return not_run("Prometheus can't be installed here");
    }
    let (http, prometheus) = (free_port(), free_port());
    let broker = Server::start(&["-c", &format!("http=127.0.0.1:{http}")]);
    assert_eq!(get(http, "/readyz").expect("it answers"), (200, "ok\n".to_owned()));
    let klamm = |words: &[&str]| {
        let done = run_klamm(&[words, &["-b", broker.addr()]].concat(), &[]);
        assert!(done.status.success(), "{}", done.stderr);
    };
    klamm(&["topic", "create", "watched"]);

    let folder = TempDir::new();
    let config = format!(
        "global: {{ scrape_interval: 1s }}\nrule_files: [{}]\nscrape_configs:\n  - job_name: klamm\n    \
         static_configs: [{{ targets: [\"127.0.0.1:{http}\"] }}]\n",
        root.join("deploy/grafana/alerts.yml").display()
    );
    fs::write(folder.file("prometheus.yml"), config).unwrap();
    let mut command = Command::new("prometheus");
    command.arg(format!("--config.file={}", folder.file("prometheus.yml").display()));
    command.arg(format!("--storage.tsdb.path={}", folder.file("data").display()));
    command.arg(format!("--web.listen-address=127.0.0.1:{prometheus}"));
    let _server = Process::spawn(command.stderr(fs::File::create(folder.file("log")).unwrap())).unwrap();

    let dashboard: Value =
        serde_json::from_str(&fs::read_to_string(root.join("deploy/grafana/klamm.json")).unwrap()).unwrap();
    let panels = dashboard["panels"].as_array().expect("panels");
    let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().expect("targets"));
    let queries: Vec<_> = targets.map(|target| target["expr"].as_str().expect("a query")).collect();
    // Repeat until each query has data: rates need several scrapes, and traffic between them.
    let deadline = Instant::now() + LIMIT;
    fs::write(folder.file("records"), "record\n".repeat(100)).unwrap();
    let mut records = 0;
    loop {
        klamm(&["produce", "watched", &folder.file("records").display().to_string()]);
        klamm(&["consume", "watched", "-o", &records.to_string(), "-e"]);
        records += 100;
        klamm(&["group", "reset", "watchers", "--topic", "watched", "--to", "latest", "--execute"]);
        let responses = queries.iter().map(|text| (text, query(prometheus, text)));
        let has_data = |response: &Option<Value>| {
            response.as_ref().is_some_and(|response| {
                response["data"]["result"].as_array().is_some_and(|all| !all.is_empty())
            })
        };
        let missing: Vec<_> = responses.filter(|(_, response)| !has_data(response)).collect();
        if missing.is_empty() {
            break;
        }
        assert!(
            Instant::now() < deadline,
            "{missing:?}\n{}",
            fs::read_to_string(folder.file("log")).unwrap()
        );
        thread::sleep(Duration::from_millis(500));
    }
    let rules = get(prometheus, "/api/v1/rules").expect("Prometheus answers").1;
    assert!(rules.contains("KlammIsDown") && !rules.contains("\"health\":\"err\""), "{rules}");

    // Whatever the pages name is there.
    let (_, reported) = get(http, "/metrics").expect("it answers");
    for way in ["produced", "fetched"] {
        assert!(
            reported.contains(&format!("klamm_topic_{way}_records_total{{topic=\"watched\"}} {records}\n")),
            "{reported}"
        );
    }
    for page in ["deploy/grafana/klamm.json", "deploy/grafana/alerts.yml", "docs/operate/monitoring.md"] {
        let text = fs::read_to_string(root.join(page)).unwrap();
        for name in metrics(&text).into_iter().filter(|name| name != "kafka_exporter" && name != "kafka_") {
            let family = name.trim_end_matches("_total"); // a family without members yet
            assert!(reported.contains(family), "{page} names {name}, and the broker does not");
        }
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn clients_push_their_metrics() {
    let http = free_port();
    let broker = Server::start(&["-c", &format!("http=127.0.0.1:{http}")]);
    let request = [
        "interval.ms=100",
        "metrics=org.apache.kafka.producer.record",
        "match=client_software_name=apache.*",
    ];
    let words = ["config", "set", "--client-metrics", "all", "-b", broker.addr()];
    let done = run_klamm(&[&words[..], &request].concat(), &[]);
    assert!(done.status.success(), "{}", done.stderr);
    let mut client = Client::start(Tool::Java, broker.addr());
    let deadline = Instant::now() + LIMIT;
    loop {
        client.produce("measured", &Record::rich(10, "measured"), json!({"acks": "all"}));
        let (_, text) = get(http, "/metrics").expect("it answers");
        let reported = |line: &str| {
            line.starts_with("klamm_client_metric{")
                && line.contains("org.apache.kafka.producer.record.send.total")
                && line.ends_with(" 10.0")
        };
        // Earlier pushes have fewer; the last one comes when the producer closes.
        if text.lines().any(reported) {
            return;
        }
        assert!(Instant::now() < deadline, "{text}");
    }
}

#[test]
#[ignore = "needs clients: ./test main"]
fn a_bad_certificate_is_counted_and_a_good_one_taken() {
    let (http, [old, new]) = (free_port(), [TempDir::new(), TempDir::new()]);
    let file = |folder: &TempDir, name: &str| folder.file(name).display().to_string();
    for folder in [&old, &new] {
        run_klamm(&["cert", "dev", "--out", &file(folder, "")], &[]).expect_success("cert");
    }
    let configs = [
        format!("-chttp=127.0.0.1:{http}"),
        format!("-cssl.certificate.location={}", file(&old, "broker.pem")),
        format!("-cssl.key.location={}", file(&old, "broker.key")),
    ];
    let broker = Server::start_on("SSL://127.0.0.1:0", &configs.each_ref().map(String::as_str));
    let trusts = |folder| {
        run_klamm(&["topic", "list", "-b", broker.addr(), "--tls-ca", &file(folder, "ca.pem")], &[])
            .status
            .success()
    };
    let replace = |name: &str, logged: &str| {
        fs::rename(new.file(name), old.file(name)).unwrap();
        Command::new("sh").args(["-c", &format!("kill -HUP {}", broker.pid())]).status().unwrap();
        eventually(|| if broker.whole_log().contains(logged) { Ok(()) } else { Err(broker.log()) });
    };
    replace("broker.pem", "the certificate stays as it was");
    let (_, reported) = get(http, "/metrics").expect("it answers");
    assert!(
        reported
            .lines()
            .any(|line| line.starts_with("klamm_certificate_reload_errors_total") && line.ends_with(" 1")),
        "{reported}"
    );
    assert!(trusts(&old));
    replace("broker.key", "new connections get the new certificate");
    assert!(trusts(&new) && !trusts(&old));
}
