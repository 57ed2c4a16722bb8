//! Two servers with their own secrets on one port.

use super::*;
use crate::NOBODY;

#[tokio::test]
async fn each_call_reaches_the_server_that_it_names() {
    let (env, first, second) = (Env::os(), Handler::default(), Handler::default());
    let other = |id| Member { secret: Secret::new([8; 32]), ..tolerant(id) };
    let listener = env.net.listen("127.0.0.1:0").await.unwrap();
    let (server, port) = PeerServer::start_shared(&env, listener, other(NOBODY), first.clone()).unwrap();
    let address = server.local_address().to_string();
    let net = port.bound_at(address.clone(), Arc::clone(&env.net));
    let listener = net.listen(&address).await.unwrap();
    let guest = PeerServer::start(&env, listener, tolerant(2), second.clone()).unwrap();
    assert_eq!(guest.local_address(), server.local_address());

    for (me, id, is_answered) in [
        (other(NOBODY), NOBODY, true),
        (tolerant(1), 2, true),
        (tolerant(NOBODY), 2, true),
        (other(1), 2, false),
        (tolerant(1), NOBODY, false),
        (tolerant(1), 3, false),
    ] {
        let (peers, to) = (Peers::new(env.clone(), me), PeerAddress { id, address: address.clone() });
        let result = peers.call(&to, ECHO, Bytes::new(), LONG).await;
        assert_eq!(result.is_ok(), is_answered, "{to}: {result:?}");
    }
    assert_eq!((first.begun.load(SeqCst), second.begun.load(SeqCst)), (1, 2));

    server.stop().await;
    env.net.listen(&address).await.expect("the port closes with the first server");
}

#[tokio::test]
async fn a_call_fails_at_once_while_the_second_server_does_not_listen() {
    let (env, handler) = (Env::os(), Handler::default());
    let listener = env.net.listen("127.0.0.1:0").await.unwrap();
    let (server, port) = PeerServer::start_shared(&env, listener, member(NOBODY), handler).unwrap();
    let address = server.local_address().to_string();
    let net = port.bound_at(address.clone(), Arc::clone(&env.net));
    let to = PeerAddress { id: 2, address };
    let patient = Member { limits: Limits { connect_max: 10 * LONG, ..Limits::default() }, ..member(1) };
    for when in ["before it listens", "after it has listened"] {
        let peers = Peers::new(env.clone(), patient.clone());
        let result = tokio::time::timeout(LONG, peers.call(&to, ECHO, Bytes::new(), 10 * LONG)).await;
        assert!(matches!(result, Ok(Err(PeerError::NotSent(_)))), "{when}: {result:?}");
        drop(net.listen(&to.address).await.unwrap());
    }
}
