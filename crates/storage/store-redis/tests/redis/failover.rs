//! Tests that a store goes on, without a loss, when its server loses a replica, is replaced, or gets another password.
#![allow(clippy::disallowed_methods, reason = "it writes files and starts a sentinel")]

use std::{
    fs,
    process::{Child, Command, Stdio},
    time::Duration,
};

use klamm_model::{Epoch, Slot};
use klamm_store::{Key, Name, PutError, Written, suite};
use klamm_testing::{
    TempDir,
    servers::{PASSWORD, Server, free_port},
    wait_until,
};
use tokio::time::sleep;

use crate::{refusals::run, server, shared::open_ready};

fn master_and_replica(settings: impl Fn() -> Vec<String>) -> Option<[Server; 2]> {
    let start = || {
        let own = [format!("--masterauth={PASSWORD}"), "--repl-diskless-sync-delay=0".to_owned()];
        server(&Vec::from_iter(own.iter().chain(&settings()).map(String::as_str)))
    };
    Some([start()?, start()?])
}

fn replicated() -> Option<[Server; 2]> {
    let [master, replica] = master_and_replica(Vec::new)?;
    run(&replica, &["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
    wait_for_replica(&master);
    Some([master, replica])
}

fn wait_for_replica(master: &Server) {
    wait_until("the replica is online", || run(master, &["INFO", "replication"]).contains("state=online"));
}

async fn wait_for_promotion(replica: &Server) {
    while !run(replica, &["INFO", "replication"]).contains("role:master") {
        sleep(Duration::from_millis(100)).await;
    }
}

/// A sentinel that is killed with this value.
struct Sentinel(Child);

impl Drop for Sentinel {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn writes_wait_for_the_replicas_that_keep_up() {
    let Some([master, replica]) = replicated() else { return };
    let driver = open_ready(&master.url()).await.driver(suite::SHARD);
    let other = open_ready(&format!("{}?prefix=other", master.url())).await.driver(suite::SHARD);
    let put = async |slot| {
        other
            .put(
                Name::Entry(Key { epoch: Epoch(1), slot: Slot(slot) }),
                vec!["entry".into()],
                Written::ignore(),
            )
            .await
    };
    put(1).await.unwrap();
    suite::appends_during(&driver, async {
        replica.freeze();
        assert!(matches!(put(2).await, Err(PutError::Unknown(reason)) if reason.contains("0 of 1 replicas")));
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn sentinels_lead_to_the_new_master() {
    for password in [String::new(), format!("requirepass {PASSWORD}\n")] {
        let (Some([master, replica]), folder, port) = (replicated(), TempDir::new(), free_port()) else {
            return;
        };
        let monitor = format!(
            "sentinel monitor main 127.0.0.1 {} 1\nsentinel auth-pass main {PASSWORD}\n",
            master.port()
        );
        fs::write(folder.file("sentinel.conf"), format!("bind 127.0.0.1\nport {port}\n{password}{monitor}"))
            .unwrap();
        let program = ["redis-server", "valkey-server"].into_iter().find_map(|program| {
            Command::new(program)
                .arg(folder.file("sentinel.conf"))
                .arg("--sentinel")
                .stdout(Stdio::null())
                .spawn()
                .ok()
        });
        let _sentinel = Sentinel(program.unwrap());
        // The first sentinel is down.
        let url = format!("{}?master=main&sentinels=127.0.0.1:{port}", master.url_at(free_port()));
        let fail_over = || {
            let mut command = Command::new("redis-cli");
            command
                .args(["-p", &port.to_string(), "SENTINEL", "FAILOVER", "main"])
                .env("REDISCLI_AUTH", PASSWORD);
            command.output().unwrap().stdout.starts_with(b"OK")
        };
        wait_until("the sentinel listens", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
        let driver = open_ready(&url).await.driver(suite::SHARD);
        suite::appends_during(&driver, async {
            while !fail_over() {
                sleep(Duration::from_millis(100)).await;
            }
            wait_for_promotion(&replica).await;
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn the_demoted_master_of_a_cluster_is_left() {
    let cluster = || vec!["--cluster-enabled=yes".to_owned(), format!("--cluster-port={}", free_port())];
    let Some([first, second]) = master_and_replica(cluster) else { return };
    let bus = run(&first, &["CONFIG", "GET", "cluster-port"]);
    run(&first, &["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    run(&second, &["CLUSTER", "MEET", "127.0.0.1", &first.port().to_string(), bus.lines().last().unwrap()]);
    let id = run(&first, &["CLUSTER", "MYID"]);
    wait_until("the servers know each other", || run(&second, &["CLUSTER", "NODES"]).contains(id.trim()));
    run(&second, &["CLUSTER", "REPLICATE", id.trim()]);
    wait_for_replica(&first);
    let is_ready = |server| {
        run(server, &["CLUSTER", "INFO"]).contains("cluster_state:ok")
            && run(server, &["CLUSTER", "NODES"]).contains("slave")
    };
    wait_until("the cluster is ready", || is_ready(&first) && is_ready(&second));
    let driver = open_ready(&first.url()).await.driver(suite::SHARD);
    // The URL's name leads to a replica for a while, and then to the master again.
    suite::appends_during(&driver, async {
        for server in [&second, &first] {
            sleep(Duration::from_millis(500)).await;
            while !run(server, &["INFO", "replication"]).contains("master_link_status:up") {
                sleep(Duration::from_millis(100)).await;
            }
            run(server, &["CLUSTER", "FAILOVER"]);
            wait_for_promotion(server).await;
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis: ./test main"]
async fn a_new_connection_reads_the_password_again() {
    let (Some(server), folder) = (server(&[]), TempDir::new()) else { return };
    let file = folder.file("password");
    let url = format!("redis://guest@127.0.0.1:{}?password_file={}", server.port(), file.display());
    let rotate = |password: &str| {
        run(&server, &["ACL", "SETUSER", "guest", "on", "resetpass", &format!(">{password}"), "~*", "+@all"]);
        fs::write(&file, format!("{password}\n")).unwrap();
        run(&server, &["CLIENT", "KILL", "USER", "guest"]);
    };
    rotate("first");
    let blobs = open_ready(&url).await.blobs();
    blobs.put("a/b", vec!["blob".into()]).await.unwrap();
    rotate("second");
    blobs.put("a/c", vec!["blob".into()]).await.unwrap();
}
