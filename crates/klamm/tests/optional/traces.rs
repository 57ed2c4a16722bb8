//! Tests that a span for each request is exported to a trace collector. Only binaries with the `traces` feature export spans.

use std::{
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::Duration,
};

use klamm_testing::{Process, Signal, TempDir, command};

use crate::common::binary;

/// Acts as the collector for one connection: forwards the HTTP request to `exported`, and then responds with status 200.
fn serve(mut stream: TcpStream, exported: &mpsc::Sender<Vec<u8>>) {
    let (mut request, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let count = stream.read(&mut buffer).expect("a request");
        assert!(count > 0, "it ended early");
        request.extend_from_slice(&buffer[..count]);
        let text = String::from_utf8_lossy(&request).to_ascii_lowercase();
        let Some(head) = text.find("\r\n\r\n") else { continue };
        let length = text.lines().find_map(|line| line.strip_prefix("content-length: ")).expect("its length");
        if request.len() >= head + 4 + length.trim().parse::<usize>().expect("a number") {
            exported.send(request).expect("the test runs");
            stream
                .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
                .expect("it listens");
            return;
        }
    }
}

#[test]
fn requests_are_traced() {
    let collector = TcpListener::bind("127.0.0.1:0").expect("a port");
    let traces = format!("klamm.traces=http://{}", collector.local_addr().expect("an address"));
    // Spans arrive in several exports if the broker runs longer than the export interval.
    let (exported, exports) = mpsc::channel();
    thread::spawn(move || collector.incoming().flatten().for_each(|stream| serve(stream, &exported)));
    let folder = TempDir::new();
    let mut serve_command = command(binary());
    serve_command
        .args(["serve", "--listen", "127.0.0.1:0", "--http", "", "-c", &traces, "--data"])
        .arg(folder.path());
    let mut broker = Process::spawn(&mut serve_command).expect("it starts");
    let address = broker.ready(Duration::from_secs(30)).expect("it serves");
    let status =
        command(binary()).args(["topic", "create", "traced", "-b", &address]).status().expect("it starts");
    assert!(status.success());
    broker.signal(Signal::TERM).expect("it runs");
    assert!(broker.wait(Duration::from_secs(30)).expect("it ends").success());
    let received: Vec<u8> = exports.try_iter().flatten().collect();
    let has = |text: &str| received.windows(text.len()).any(|bytes| bytes == text.as_bytes());
    assert!(
        has("POST /v1/traces") && has("CreateTopics") && has("klamm"),
        "{}",
        String::from_utf8_lossy(&received)
    );
}
