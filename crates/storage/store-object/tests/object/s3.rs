//! Runs the shared backend tests for S3 against MinIO.

#[path = "../../../store-remote/tests/shared/faults.rs"]
mod faults;
#[path = "../../../store-remote/tests/shared/mod.rs"]
mod shared;

use klamm_testing::servers::Server;

use super::{large_values_go_in_parts, open, started};

const SURVIVES_KILL: bool = true;

fn server(_: &[&str]) -> Option<Server> {
    started(Server::s3)
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn large_values() {
    let Some(server) = server(&[]) else { return };
    large_values_go_in_parts(&*open(&server.url()).unwrap()).await;
}

#[tokio::test]
#[ignore = "needs an object store: ./test main"]
async fn put_after_a_rejected_put_has_a_known_outcome() {
    let Some(server) = server(&[]) else { return };
    let driver = open(&server.url()).unwrap().driver(crate::SHARD);
    let name = klamm_store::Name::Head(klamm_model::Slot(0));
    for attempt in 0..200 {
        let put = driver.put(name, vec!["marker".into()], klamm_store::Written::ignore()).await;
        assert!(
            matches!((attempt, &put), (0, Ok(())) | (1.., Err(klamm_store::PutError::Exists))),
            "{put:?}"
        );
    }
}
