//! An accept loop for protocols other than Kafka's. The caller provides the connection handler.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use klamm_env::{Backoff, Connection, Listener};
use tokio::{sync::Semaphore, task::JoinSet, time::sleep};

/// The delay after `accept` fails.
const ACCEPT_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));

/// Serves each connection of a listener, at most `count_max` at a time; further ones wait to be accepted. `failed` is called with each
/// error from `accept`. The future never completes, and dropping it closes all connections.
pub async fn serve_connections<F: Future<Output = ()> + Send + 'static>(
    listener: Box<dyn Listener>,
    count_max: usize,
    serve: impl Fn(Box<dyn Connection>, SocketAddr) -> F,
    failed: impl Fn(io::Error),
) {
    let (mut connections, permits) = (JoinSet::new(), Arc::new(Semaphore::new(count_max)));
    loop {
        while connections.try_join_next().is_some() {}
        let permit = Arc::clone(&permits).acquire_owned().await.expect("it is never closed");
        match listener.accept().await {
            Ok(connection) => {
                // A connection without a peer address is already closed.
                let Ok(peer) = connection.peer_address() else { continue };
                let served = serve(connection, peer);
                connections.spawn(async move {
                    served.await;
                    drop(permit);
                });
            }
            Err(error) => {
                failed(error);
                sleep(ACCEPT_BACKOFF.initial()).await;
            }
        }
    }
}
