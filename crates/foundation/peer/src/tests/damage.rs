//! Tests of frame checksums: bytes that are corrupted in transit never reach a handler.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

#[tokio::test]
async fn a_damaged_call_is_not_handled() {
    let (pair, env) = (Pair::new(Limits::default()).await, Env::os());
    let proxy = env.net.listen("127.0.0.1:0").await.unwrap();
    let through = PeerAddress { id: 2, address: proxy.local_address().unwrap().to_string() };
    let flip = async {
        let (mut calls, mut to_caller) = tokio::io::split(proxy.accept().await.unwrap());
        let (mut responses, mut to_server) =
            tokio::io::split(env.net.connect(&pair.two.address).await.unwrap());
        let forward = async {
            for at in 0..u32::MAX {
                let Ok(byte) = calls.read_u8().await else { return };
                to_server.write_u8(byte ^ u8::from(at == 150)).await.unwrap();
            }
        };
        let back = async {
            if let Ok(bytes) = tokio::io::copy(&mut responses, &mut to_caller).await {
                assert!(bytes > 0, "the handshake passes");
            }
        };
        tokio::select! { biased; _ = tokio::time::timeout(LONG_TIMEOUT, forward) => {} () = back => {} }
    };
    let (result, ()) = tokio::join!(pair.peers.call(&through, ECHO, vec![7; 100].into(), LONG_TIMEOUT), flip);
    assert!(matches!(result, Err(PeerError::NoResponse(_))), "{result:?}");
    assert_eq!(pair.handler.started.load(SeqCst), 0);
}
