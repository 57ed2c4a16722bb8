//! The databases start, keep their data when they are killed, and are cleaned up.

use std::process::Command;

use klamm_testing::{not_run, servers::Server};

/// Returns the output of a server's own client.
fn say(server: &Server, words: &[&str]) -> String {
    let url = server.url();
    let mut client = match url.starts_with("postgres") {
        true => Command::new("psql"),
        false => Command::new("redis-cli"),
    };
    if url.starts_with("redis") {
        client.args(["--no-auth-warning", "--insecure", "-u"]);
    }
    let output = client.arg(url).args(words).output().unwrap();
    let texts =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).trim().to_owned());
    texts.concat()
}

/// It has the value 5, also after it was killed; the value 6 is gone when the backup is back.
fn comes_back(mut server: Server, set: &[[&str; 3]; 2], get: &[&str]) {
    say(&server, &set[0]);
    server.kill();
    assert!(say(&server, get).contains("Connection refused"));
    server.start_again().unwrap();
    assert_eq!(say(&server, get), "5");
    server.back_up().unwrap();
    say(&server, &set[1]);
    assert_eq!(say(&server, get), "6");
    server.restore().unwrap();
    assert_eq!(say(&server, get), "5");
    let certificate = server.secure().unwrap();
    assert_eq!(say(&server, get), "5");
    server.freeze();
    drop(server);
    assert!(!certificate.exists(), "its folder goes with it");
}

#[test]
#[ignore = "needs PostgreSQL: ./test main"]
fn postgres() {
    match Server::postgres(&["wal_level=minimal", "max_wal_senders=0"]) {
        Err(why) => not_run(&why),
        Ok(server) => {
            assert_eq!(say(&server, &["-Atqc", "SHOW wal_level"]), "minimal");
            let set =
                [["-Atq", "-c", "CREATE TABLE t AS SELECT 5 AS a"], ["-Atq", "-c", "UPDATE t SET a = 6"]];
            comes_back(server, &set, &["-Atqc", "SELECT a FROM t"]);
        }
    }
}

#[test]
#[ignore = "needs Redis: ./test main"]
fn redis() {
    match Server::redis(&["--databases=3"]) {
        Err(why) => not_run(&why),
        Ok(server) => {
            assert_eq!(say(&server, &["config", "get", "databases"]), "databases\n3");
            comes_back(server, &[["set", "a", "5"], ["set", "a", "6"]], &["get", "a"]);
        }
    }
}
