//! The connections to a Redis server. Invariant: a connection on which a call got no response is never reused, and each new connection
//! first checks that the server makes acknowledged writes durable.

use std::{
    collections::HashMap,
    error::Error,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU16, Ordering::Relaxed},
    },
};

use klamm_store_remote::{Failure, RoundRobinPool, SharedConnection, read_password, with_deadline};
use redis::{AsyncConnectionConfig, ErrorKind, RedisError, RedisResult, aio::MultiplexedConnection, cmd};

use crate::{address::ConnectionSettings, master::Master, safety};

/// The number of connections for appends. The server reads 16 KB from each connection per round and syncs after each round, so small
/// appends need several connections.
const APPEND_CONNECTIONS: usize = 4;
const OTHER_CONNECTIONS: usize = 2;
/// The longest time that WAIT may block a connection.
const REPLICA_WAIT_MS_MAX: u32 = 1000;

/// The connections to one server. Responses arrive in request order, so appends have dedicated connections and never wait behind large
/// reads.
pub(crate) struct Server {
    master: Master,
    relaxed: bool,
    /// The number of replicas to wait for, if the URL has one.
    replicas: Option<u16>,
    /// The number of replicas that kept up with the master at the last connection.
    live_replicas: AtomicU16,
    /// Whether a connection has succeeded, so that the URL is known to be right.
    was_connected: AtomicBool,
    display_url: String,
    pub(crate) prefix: String,
    /// Present while the server is full.
    pub(crate) overdraft: parking_lot::Mutex<Option<Overdraft>>,
    appends: RoundRobinPool<MultiplexedConnection>,
    others: RoundRobinPool<MultiplexedConnection>,
}

/// The memory beyond `maxmemory` that writes may still use.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Overdraft {
    pub(crate) remaining_bytes: u64,
    /// Whether a task measures the server.
    pub(crate) is_watched: bool,
}

/// The kind of traffic that a connection carries.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TrafficKind {
    Appends,
    Other,
}

impl Server {
    pub(crate) fn new(address: ConnectionSettings) -> Self {
        let ConnectionSettings { master, prefix, relaxed, replicas, display_url } = address;
        let [appends, others] = [APPEND_CONNECTIONS, OTHER_CONNECTIONS].map(RoundRobinPool::new);
        Self {
            master,
            relaxed,
            replicas,
            live_replicas: AtomicU16::new(0),
            was_connected: AtomicBool::new(false),
            display_url,
            prefix,
            appends,
            others,
            overdraft: Default::default(),
        }
    }

    /// Checks that the server is reachable and safe to use.
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        self.connect().await.map(drop)
    }

    async fn connect(&self) -> Result<MultiplexedConnection, Failure> {
        // Disable the library's timeouts, because Klamm applies its own deadlines.
        let config = AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
        let password = match &self.master.password_file {
            Some(file) => Some(read_password(&self.display_url, file).await?),
            None => None,
        };
        let handshake = with_deadline(0, async {
            let client = Box::pin(self.master.client(password)).await?;
            let mut connection = client.get_multiplexed_async_connection_with_config(&config).await?;
            let mut info: String = cmd("INFO").query_async(&mut connection).await?;
            // CLUSTER INFO fails if the server is not in cluster mode.
            let cluster = cmd("CLUSTER").arg("INFO").query_async::<String>(&mut connection).await;
            info += &cluster.unwrap_or_default();
            let names = safety::DURABILITY_SETTINGS.map(|(name, _)| name);
            let settings = cmd("CONFIG").arg("GET").arg(&names).query_async(&mut connection).await;
            let settings: Option<HashMap<String, String>> = match settings {
                Err(error) if error.is_io_error() => return Err(error),
                settings => settings.ok(),
            };
            Ok((connection, safety::rejection_reason(&info, settings.as_ref(), self.relaxed), info))
        });
        match handshake.await {
            Some(Ok((connection, None, info))) => {
                self.live_replicas.store(safety::live_replicas(&info), Relaxed);
                self.was_connected.store(true, Relaxed);
                Ok(connection)
            }
            Some(Ok((_, Some(reason), info))) => {
                // A name follows a failover with some delay.
                let is_failover = safety::is_replica(&info) && self.was_connected.load(Relaxed);
                Err(Failure { text: format!("{}: {reason}", self.display_url), refused: !is_failover })
            }
            Some(Err(error)) => Err(self.failure(&error)),
            None => Err(self.timeout_error()),
        }
    }

    /// Returns a connection for the given kind of traffic.
    pub(crate) async fn connection_for(
        &self,
        traffic: TrafficKind,
    ) -> Result<SharedConnection<MultiplexedConnection>, Failure> {
        let pool = match traffic {
            TrafficKind::Appends => &self.appends,
            TrafficKind::Other => &self.others,
        };
        pool.next(|| self.timeout_error(), || self.connect()).await
    }

    fn required_replicas(&self) -> u16 {
        // A master that the sentinels have replaced has no replicas left, and may not know it yet.
        let least = u16::from(self.master.sentinels.is_some());
        self.replicas.unwrap_or(if self.relaxed { 0 } else { self.live_replicas.load(Relaxed).max(least) })
    }

    /// Waits until the replicas have the writes that were made on this connection. WAIT does not cover other connections' writes.
    pub(crate) async fn wait_for_replicas(
        &self,
        connection: &mut SharedConnection<MultiplexedConnection>,
    ) -> Result<(), Failure> {
        let required = self.required_replicas();
        if required == 0 {
            return Ok(());
        }
        let mut wait = cmd("WAIT");
        wait.arg(required).arg(REPLICA_WAIT_MS_MAX);
        let response = with_deadline(0, wait.query_async(&mut connection.connection)).await;
        let reached: u16 = self.convert_response(connection, response)?;
        if reached >= required {
            return Ok(());
        }
        // Reconnect, because the replicas may be fewer, or follow a new master.
        connection.mark_broken();
        let url = &self.display_url;
        let text = format!(
            "{url}: {reached} of {required} replicas have the write; start them, or lower replicas in the URL"
        );
        Err(Failure { text, refused: false })
    }

    /// Converts the result of a call, which is None after a timeout. Discards the connection if it is no longer usable.
    pub(crate) fn convert_response<T>(
        &self,
        connection: &SharedConnection<MultiplexedConnection>,
        response: Option<RedisResult<T>>,
    ) -> Result<T, Failure> {
        let Some(response) = response else {
            connection.mark_broken();
            return Err(self.timeout_error());
        };
        response.map_err(|error| {
            // Reconnect if the server has become a replica, because the URL's host name may now resolve to the new master.
            if error.is_io_error() || is_demoted(&error) {
                connection.mark_broken();
            }
            if is_out_of_memory(&error) {
                self.overdraft.lock().get_or_insert_default();
            }
            self.failure(&error)
        })
    }

    fn failure(&self, error: &RedisError) -> Failure {
        let (refused, advice) = classify_error(error);
        let message = error.to_string().replace(['\r', '\n'], " ");
        let separator = if advice.is_empty() { "" } else { "; " };
        Failure {
            text: format!("{}: {}{separator}{advice}", self.display_url, message.trim_end_matches('.')),
            refused,
        }
    }

    fn timeout_error(&self) -> Failure {
        let text =
            format!("{}: no response in time; check the server's load and the network", self.display_url);
        Failure { text, refused: false }
    }
}

/// Returns whether the server has become a replica. In a transaction or a WAIT, only the text has the code.
fn is_demoted(error: &RedisError) -> bool {
    let text = error.to_string();
    matches!(error.code(), Some("READONLY" | "MOVED" | "UNBLOCKED"))
        || ["ReadOnly", "Moved", "with replica instances"].iter().any(|words| text.contains(words))
}

/// Returns whether the server has reached `maxclients`. Redis reports this with the generic code `ERR`, so only the text identifies it.
fn is_at_client_limit(error: &RedisError) -> bool {
    error.to_string().contains("max number of clients")
}

/// Returns whether the server has reached `maxmemory`. In a transaction, only the text has that code.
fn is_out_of_memory(error: &RedisError) -> bool {
    error.code() == Some("OOM") || error.to_string().contains("'maxmemory'")
}

/// Returns whether an error is permanent, and advice for the user.
fn classify_error(error: &RedisError) -> (bool, &'static str) {
    match (error.kind(), error.code()) {
        _ if is_at_client_limit(error) => (false, "raise maxclients"),
        (ErrorKind::AuthenticationFailed, _) | (_, Some("NOAUTH" | "WRONGPASS")) => {
            (true, "set the right user and password in the URL")
        }
        (_, Some("NOPERM")) => (true, "grant the user its permissions with ACL SETUSER"),
        _ if is_out_of_memory(error) => (false, "raise maxmemory, or delete topics"),
        (_, Some("MISCONF")) => (false, "free space on the server's disk"),
        _ if is_demoted(error) => (false, ""),
        (_, Some("CROSSSLOT")) => (true, "the server is one of a cluster; name one that has all keys"),
        (_, Some("ERR" | "WRONGTYPE")) => (true, ""),
        (ErrorKind::MasterNameNotFoundBySentinel, _) => {
            (false, "correct master in the URL, unless a failover is under way")
        }
        (ErrorKind::InvalidClientConfig, _) => (true, "correct the URL"),
        _ if is_untrusted_certificate(error) => {
            (true, "name the server's CA file as SSL_CERT_FILE, or correct its certificate")
        }
        _ if error.is_connection_refusal() => (false, "start the server, or correct the URL"),
        _ => (false, ""),
    }
}

/// Returns whether the TLS handshake rejected the server's certificate.
fn is_untrusted_certificate(error: &RedisError) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<Arc<dyn Error + Send + Sync>>());
    let cause = cause.and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::InvalidData)
}
