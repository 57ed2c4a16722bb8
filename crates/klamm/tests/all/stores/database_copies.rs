//! No record is acknowledged into a database that was rolled back, or into a copy of one that is in use.

use klamm_testing::{not_run, servers::Server};

use super::accidents::refusal;
use crate::common::stores::{consume_numbers_from, start_over};

#[test]
#[ignore = "needs storage servers: ./test main"]
fn database_that_goes_back_acknowledges_nothing() {
    for server in [Server::redis(&[]), Server::postgres(&[])] {
        let Ok(mut server) = server.inspect_err(|reason| not_run(reason)) else { continue };
        let broker = start_over(&[(); 3].map(|()| server.url())).unwrap();
        broker.run("echo 1 | klamm produce numbers -q");
        server.back_up().unwrap();
        broker.run("echo 2 | klamm produce numbers -q");
        server.restore().unwrap();
        broker.run("! echo 3 | timeout 8 klamm produce numbers -q");
    }
}

fn in_schemas(server: &Server, schemas: [&str; 3]) -> [String; 3] {
    schemas.map(|schema| {
        format!("{}{}schema={schema}", server.url(), if server.url().contains('?') { '&' } else { '?' })
    })
}

fn copy_schema(server: &Server, from: &str) {
    let copy = |table| {
        format!(
            "CREATE TABLE copied.{table} (LIKE {from}.{table} INCLUDING ALL); INSERT INTO copied.{table} TABLE {from}.{table};"
        )
    };
    server.sql(&format!("CREATE SCHEMA copied; {} {}", copy("journal"), copy("blobs"))).unwrap();
}

#[test]
#[ignore = "needs PostgreSQL: ./test main"]
fn copy_of_the_records_is_refused_beside_the_original() {
    let Ok(server) = Server::postgres(&[]).inspect_err(|reason| not_run(reason)) else { return };
    let stores = in_schemas(&server, ["meta", "records", "meta"]);
    let first = start_over(&stores).unwrap();
    first.run("echo 1 | klamm produce numbers -q");
    copy_schema(&server, "records");
    first.run("echo 2 | klamm produce numbers -q");
    let refused = refusal(&in_schemas(&server, ["meta", "copied", "meta"]));
    assert!(refused.contains("store.log") && refused.contains("is a copy"), "{refused}");
    let at_other_address = start_over(&stores.map(|url| url.replace("127.0.0.1", "localhost"))).unwrap();
    assert_eq!(consume_numbers_from(&at_other_address, "numbers"), [1, 2]);
}

#[test]
#[ignore = "needs PostgreSQL: ./test main"]
fn controller_does_not_restart_on_a_copy_of_the_metadata() {
    let Ok(server) = Server::postgres(&[]).inspect_err(|reason| not_run(reason)) else { return };
    let [controller, other] = [(); 2].map(|()| start_over(&in_schemas(&server, ["klamm"; 3])).unwrap());
    controller.run("echo 1 | klamm produce numbers -q");
    copy_schema(&server, "klamm");
    controller.stop();
    assert!(refusal(&in_schemas(&server, ["copied"; 3])).contains("is a copy"));
    assert_eq!(consume_numbers_from(&other, "numbers"), [1]);
}

#[test]
#[ignore = "needs PostgreSQL: ./test main"]
fn tables_without_their_keys_are_refused() {
    let Ok(server) = Server::postgres(&[]).inspect_err(|reason| not_run(reason)) else { return };
    let stores = in_schemas(&server, ["klamm"; 3]);
    start_over(&stores).unwrap().stop();
    server.sql("ALTER TABLE klamm.journal DROP CONSTRAINT journal_pkey").unwrap();
    assert!(refusal(&stores).contains("no primary key"));
}
