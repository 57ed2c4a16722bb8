//! Tests `Driver::confirm` for carriers whose server can return a value that is not durable yet. Only the stored value may be confirmed.

use klamm_model::{Epoch, Slot};
use klamm_store::{Key, Name, Written, suite};

use super::{server, shared::open_ready};

#[tokio::test]
#[ignore = "needs a storage server: ./test main sql"]
async fn only_the_stored_value_is_confirmed() {
    let Some(server) = server(&[]) else { return };
    let driver = open_ready(&server.url()).await.driver(suite::SHARD);
    for name in [Name::Entry(Key { epoch: Epoch(1), slot: Slot(2) }), Name::Head(Slot(2))] {
        assert!(!driver.confirm(name, b"\0\xff").await.unwrap());
        driver.put(name, vec![b"\0\xffpayload".as_slice().into()], Written::ignore()).await.unwrap();
        assert!(driver.confirm(name, b"\0\xff").await.unwrap());
        assert!(!driver.confirm(name, b"\0\xfe").await.unwrap());
    }
}
