//! Errors that are detected before anything changes: a target that is not new, missing permissions, and brokers without the backup API.

use std::{
    io::Write as _,
    net::{TcpListener, TcpStream},
    thread,
};

use klamm_node::protocol::{
    ApiKey, ApiVersionsResponse, Decoder, MetadataResponse, api_versions::ApiVersion, decode_request_header,
    encode_response_frame, metadata::MetadataResponseBroker,
};
use klamm_testing::command;

use super::{BackupFixture, assert_noted, fails, in_memory, json, read_frame};
use crate::KLAMM;

const SASL: &str = "--listen SASL_PLAINTEXT://127.0.0.1:0 -c sasl.first.user=admin";

#[test]
fn restores_only_into_a_new_cluster() {
    let fixture = BackupFixture::new();
    let (source, target) = (fixture.broker("source", ""), in_memory());
    let restore = format!("klamm restore {}", fixture.archive);
    fails(&target, &restore, &[fixture.archive.as_str()]);
    source.run("seq 10 | klamm produce numbers -q");
    fixture.back_up(&source);
    source.run("klamm topic delete numbers");
    fails(&source, &restore, &["this very cluster"]);

    target.run("echo mine | klamm produce notes -q");
    fails(&target, &restore, &["not empty", "notes"]);
    assert_eq!(target.run("klamm consume notes -e 2> /dev/null"), "mine\n");
    target.run("klamm topic delete notes");
    fails(&target, &format!("{restore} --backup 7"), &["there is no backup 7"]);
    target.run(&restore);
    fails(&target, &restore, &["not empty", "completely"]);
}

#[test]
fn a_batch_over_the_request_limit_is_rejected_before_any_change() {
    let fixture = BackupFixture::new();
    let (source, target) =
        (fixture.broker("source", ""), fixture.broker("target", "-c socket.request.max.bytes=16MiB"));
    source.run("klamm topic create large -c max.message.bytes=20000000");
    source.run("head -c 17000000 /dev/zero | tr '\\0' x | klamm produce large -q");
    fixture.back_up(&source);
    fails(&target, &format!("klamm restore {}", fixture.archive), &["socket.request.max.bytes of 18"]);
    target.run("klamm topic create still-open");
}

#[test]
fn permissions_are_required_and_passwords_are_restored() {
    let fixture = BackupFixture::new();
    let source = fixture.broker("source", &format!("{SASL}:old"));
    let as_admin = |line: &str| source.run(&format!("set -e; export KLAMM_USER=admin:old; {line}"));
    as_admin("seq 10 | klamm produce orders -q; klamm user set keeper --password k");
    as_admin("klamm group reset billing --topic orders --to earliest --execute");
    let create = format!("klamm backup create {} --as keeper:k", fixture.archive);
    for (missing_permission, grant) in [
        ("Alter on cluster", "clusteraction cluster"),
        ("Read on topic:orders", "read 'topic:*'"),
        ("Describe on group:billing", "describe 'group:*'"),
    ] {
        fails(&source, &create, &[missing_permission]);
        as_admin(&format!("klamm acl allow keeper {grant}"));
    }
    assert!(fixture.files("manifests").is_empty());
    as_admin("klamm acl deny mover alter cluster");
    source.run(&create);
    let restore = format!("klamm restore {} --topic orders=copy --as keeper:k", fixture.archive);
    for (missing_permission, grant) in [
        ("Alter on cluster", "alter cluster"),
        ("Write on topic:copy", "write topic:copy"),
        ("Create on topic:copy", "create topic:copy"),
    ] {
        fails(&source, &restore, &[missing_permission]);
        as_admin(&format!("klamm acl allow keeper {grant}"));
    }
    source.run(&restore);

    let target = fixture.broker("target", &format!("{SASL}:new"));
    let as_admin = |line: &str| target.run(&format!("set -e; export KLAMM_USER=admin:new; {line}"));
    as_admin("klamm user set mover --password m; klamm acl allow mover clusteraction cluster");
    let restore = format!("klamm restore {} --as mover:m", fixture.archive);
    for (missing_permission, grant) in [
        ("Alter on cluster", "alter,alterconfigs,create cluster"),
        ("Write on topic:orders", "write 'topic:*'"),
        ("Read on group:billing", "read 'group:*'"),
    ] {
        fails(&target, &restore, &[missing_permission]);
        as_admin(&format!("klamm acl allow mover {grant}"));
    }
    let report = json(&target, &restore);
    assert_noted(&report, "user admin keeps the password");
    assert_noted(&report, "User:mover may not alter the cluster any more");
    assert!(as_admin("klamm acl list").contains("User:keeper"));
    assert_eq!(target.run("klamm consume orders -e --as keeper:k 2> /dev/null").lines().count(), 10);
}

/// Responds to ApiVersions and Metadata as a broker without the private API.
fn serve_old(mut stream: TcpStream) {
    let port = i32::from(stream.local_addr().unwrap().port());
    while let Some(frame) = read_frame(&mut stream) {
        let header = decode_request_header(&mut Decoder::new(&frame)).unwrap();
        let (version, id) = (header.api_version, header.correlation_id);
        let response = if header.api_key == ApiKey::ApiVersions.key() {
            let api_keys =
                vec![ApiVersion { api_key: ApiKey::Metadata.key(), min_version: 0, max_version: 12 }];
            encode_response_frame(version, id, &ApiVersionsResponse { api_keys, ..Default::default() })
        } else {
            let brokers =
                vec![MetadataResponseBroker { node_id: 4, host: "127.0.0.1".into(), port, rack: None }];
            encode_response_frame(
                version,
                id,
                &MetadataResponse { brokers, controller_id: 4, ..Default::default() },
            )
        };
        stream.write_all(&response.unwrap().0.concat()).unwrap();
    }
}

#[test]
fn a_broker_without_the_api_is_named() {
    let (fixture, listener) = (BackupFixture::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || serve_old(stream));
        }
    });
    let output = command(KLAMM)
        .args(["backup", "create", fixture.archive.as_str(), "-b", address.as_str()])
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains("broker 4 does not serve backups"), "{stderr}");
}
