//! A collector hears of each request. Only binaries with the feature `traces` tell it.

use std::{
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::Duration,
};

use klamm_testing::{Process, Signal, TempDir, command};

use crate::common::binary;

/// Passes a request on, and then responds to it.
fn serve(mut stream: TcpStream, exported: &mpsc::Sender<Vec<u8>>) {
    let (mut got, mut piece) = (Vec::new(), [0; 4096]);
    loop {
        let count = stream.read(&mut piece).expect("a request");
        assert!(count > 0, "it ended early");
        got.extend_from_slice(&piece[..count]);
        let text = String::from_utf8_lossy(&got).to_ascii_lowercase();
        let Some(head) = text.find("\r\n\r\n") else { continue };
        let length = text.lines().find_map(|line| line.strip_prefix("content-length: ")).expect("its length");
        if got.len() >= head + 4 + length.trim().parse::<usize>().expect("a number") {
            exported.send(got).expect("the test runs");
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
    // Spans come in several exports if the broker lives longer than their interval.
    let (exported, exports) = mpsc::channel();
    thread::spawn(move || collector.incoming().flatten().for_each(|stream| serve(stream, &exported)));
    let folder = TempDir::new();
    let mut serve_command = command(binary());
    serve_command
        .args(["serve", "--listen", "127.0.0.1:0", "--http", "", "-c", &traces, "--data"])
        .arg(folder.path());
    let mut broker = Process::spawn(&mut serve_command).expect("it starts");
    let address = broker.ready(Duration::from_secs(30)).expect("it serves");
    let made =
        command(binary()).args(["topic", "create", "traced", "-b", &address]).status().expect("it starts");
    assert!(made.success());
    broker.signal(Signal::TERM).expect("it runs");
    assert!(broker.wait(Duration::from_secs(30)).expect("it ends").success());
    let told: Vec<u8> = exports.try_iter().flatten().collect();
    let has = |text: &str| told.windows(text.len()).any(|bytes| bytes == text.as_bytes());
    assert!(
        has("POST /v1/traces") && has("CreateTopics") && has("klamm"),
        "{}",
        String::from_utf8_lossy(&told)
    );
}
