//! Refused certificates and tokens: the log names the cause and the remedy.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    thread,
};

use klamm_testing::{Issuer, TempDir, command, eventually};

use super::{Broker, KLAMM};

#[test]
#[ignore = "needs openssl: ./test main"]
fn refused_handshakes_are_logged_within_a_limit() {
    let folder = TempDir::new();
    let file = |name: &str| folder.file(name).display().to_string();
    for user in ["alice", "stranger"] {
        let output =
            command(KLAMM).args(["cert", "dev", "--user", user, "--out", &file(user)]).output().unwrap();
        assert!(output.status.success());
    }
    let mut broker =
        Broker { running: None, address: "SSL://127.0.0.1:0".to_owned(), folder: TempDir::new() };
    broker.launch(&[
        &format!("ssl.certificate.location={}", file("alice/broker.pem")),
        &format!("ssl.key.location={}", file("alice/broker.key")),
        &format!("ssl.ca.location={}", file("alice/ca.pem")),
        "ssl.client.auth=required",
    ]);
    for _ in 0..40 {
        let mut stream = TcpStream::connect(&broker.address).unwrap();
        stream.write_all(b"plain text").unwrap();
        let _ = stream.read_to_end(&mut Vec::new());
    }
    broker.wait_for_line(&[" WARN ", "TLS handshake refused", "security.protocol", "address=127.0.0.1:"]);
    assert!(broker.count("TLS handshake refused") <= 20);

    let connect = |options: &[&str]| {
        command("openssl")
            .args(["s_client", "-tls1_2", "-connect", &broker.address])
            .args(options)
            .output()
            .unwrap();
    };
    connect(&[]);
    broker.wait_for_line(&["TLS handshake refused", "give the client a certificate"]);
    connect(&["-cert", &file("stranger/client.pem"), "-key", &file("stranger/client.key")]);
    broker.wait_for_line(&["TLS handshake refused", "CN=stranger", "trusted"]);
}

/// Serves a JWKS key set behind a redirect, and returns the broker setting with its URL.
fn serve_keys(keys: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let (status, body) = match head.starts_with("GET /keys ") {
                true => ("200 OK", keys.as_str()),
                false => ("302 Found\r\nLocation: /keys", ""),
            };
            let _ = write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
    });
    format!("sasl.oauthbearer.jwks.endpoint.url=http://{address}/moved")
}

fn logs_in(broker: &Broker, token: &str) -> bool {
    let log = broker.log();
    let address = log.rsplit_once(" http=").unwrap().1.split(' ').next().unwrap();
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET /api/v1/topics HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\r\n")
        .unwrap();
    !BufReader::new(stream).lines().next().unwrap().unwrap().contains(" 401 ")
}

#[test]
fn a_cluster_refuses_unexpected_audiences_across_restarts() {
    let issuer = Issuer::default();
    let keys = serve_keys(issuer.keys());
    let unaddressed = issuer.token(r#"{"sub":"alice","exp":9000000000}"#);
    let for_mail = issuer.token(r#"{"sub":"alice","exp":9000000000,"aud":"mail"}"#);
    let mut broker = Broker { running: None, address: String::new(), folder: TempDir::new() };
    for (start, audience) in ["", "", "*"].into_iter().enumerate() {
        broker.address = "SASL_PLAINTEXT://127.0.0.1:0".to_owned();
        broker.launch(&[
            &keys,
            Issuer::SETTING,
            "http=127.0.0.1:0",
            "super.users=User:alice",
            &format!("sasl.oauthbearer.expected.audience={audience}"),
        ]);
        eventually(|| {
            let is_ready = broker.count("broker started") > start && logs_in(&broker, &unaddressed);
            if is_ready { Ok(()) } else { Err(broker.log()) }
        });
        assert_eq!(logs_in(&broker, &for_mail), audience == "*");
        broker.stop();
    }
    broker.wait_for_line(&["login failed", "set sasl.oauthbearer.expected.audience"]);
}
