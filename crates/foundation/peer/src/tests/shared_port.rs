//! Two servers with their own secrets on one port.

use super::*;
use crate::UNASSIGNED_ID;

#[tokio::test]
async fn each_call_reaches_the_server_that_it_names() {
    let (env, first, second) = (Env::os(), Handler::default(), Handler::default());
    let other = |id| Member { secret: Secret::new([8; 32]), ..member_with_long_timeouts(id) };
    let listener = env.net.listen("127.0.0.1:0").await.unwrap();
    let (server, port) =
        PeerServer::start_with_shared_port(&env, listener, other(UNASSIGNED_ID), first.clone()).unwrap();
    let address = server.local_address().to_string();
    let net = port.wrap_net(address.clone(), Arc::clone(&env.net));
    let listener = net.listen(&address).await.unwrap();
    let guest = PeerServer::start(&env, listener, member_with_long_timeouts(2), second.clone()).unwrap();
    assert_eq!(guest.local_address(), server.local_address());

    for (me, id, succeeds) in [
        (other(UNASSIGNED_ID), UNASSIGNED_ID, true),
        (member_with_long_timeouts(1), 2, true),
        (member_with_long_timeouts(UNASSIGNED_ID), 2, true),
        (other(1), 2, false),
        (member_with_long_timeouts(1), UNASSIGNED_ID, false),
        (member_with_long_timeouts(1), 3, false),
    ] {
        let (peers, to) = (Peers::new(env.clone(), me), PeerAddress { id, address: address.clone() });
        let result = peers.call(&to, ECHO, Bytes::new(), LONG_TIMEOUT).await;
        assert_eq!(result.is_ok(), succeeds, "{to}: {result:?}");
    }
    assert_eq!((first.started.load(SeqCst), second.started.load(SeqCst)), (1, 2));

    server.stop().await;
    env.net.listen(&address).await.expect("the port closes with the first server");
}

#[tokio::test]
async fn a_call_fails_at_once_while_the_second_server_does_not_listen() {
    let (env, handler) = (Env::os(), Handler::default());
    let listener = env.net.listen("127.0.0.1:0").await.unwrap();
    let (server, port) =
        PeerServer::start_with_shared_port(&env, listener, member(UNASSIGNED_ID), handler).unwrap();
    let address = server.local_address().to_string();
    let net = port.wrap_net(address.clone(), Arc::clone(&env.net));
    let to = PeerAddress { id: 2, address };
    let patient =
        Member { limits: Limits { connect_max: 10 * LONG_TIMEOUT, ..Limits::default() }, ..member(1) };
    for when in ["before it listens", "after it has listened"] {
        let peers = Peers::new(env.clone(), patient.clone());
        let result =
            tokio::time::timeout(LONG_TIMEOUT, peers.call(&to, ECHO, Bytes::new(), 10 * LONG_TIMEOUT)).await;
        assert!(matches!(result, Ok(Err(PeerError::NotSent(_)))), "{when}: {result:?}");
        drop(net.listen(&to.address).await.unwrap());
    }
}
