//! Connections that are not Kafka's: whoever calls knows what they speak.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use klamm_env::{Backoff, Connection, Listener};
use tokio::{sync::Semaphore, task::JoinSet, time::sleep};

/// The delay after `accept` fails.
const ACCEPT_BACKOFF: Backoff = Backoff::fixed(Duration::from_secs(1));

/// Serves each connection of a listener, `count_max` at a time; further ones wait. Never ends; dropping the future ends all connections. `failed` is
/// told why no connection can be accepted at the moment.
pub async fn serve_each<F: Future<Output = ()> + Send + 'static>(
    listener: Box<dyn Listener>,
    count_max: usize,
    serve: impl Fn(Box<dyn Connection>, SocketAddr) -> F,
    failed: impl Fn(io::Error),
) {
    let (mut connections, room) = (JoinSet::new(), Arc::new(Semaphore::new(count_max)));
    loop {
        while connections.try_join_next().is_some() {}
        let permit = Arc::clone(&room).acquire_owned().await.expect("it is never closed");
        match listener.accept().await {
            Ok(connection) => {
                // Without an address it is gone already.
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
