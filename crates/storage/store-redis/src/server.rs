//! The connections. Invariant: a connection on which no answer came is not used again, and each new one is asked first whether
//! the server keeps what it acknowledges.

use std::{collections::HashMap, error::Error, io, sync::Arc};

use klamm_store_remote::{Failure, SharedConnection, RoundRobinPool, with_deadline};
use redis::{
    AsyncConnectionConfig, Client, ErrorKind, RedisError, RedisResult, ServerErrorKind,
    aio::MultiplexedConnection, cmd,
};

use crate::{address::Address, safety};

/// The server reads 16 KB of a connection at a time and syncs after a round over all: small appends need several.
const APPEND_LINES: usize = 4;
const OTHER_LINES: usize = 2;
/// How long WAIT may block a connection.
const WAIT_MS_MAX: u32 = 1000;

/// One server. Answers come in the order of the questions, and appends must not wait behind large reads: they have their own lines.
pub(crate) struct Server {
    client: Client,
    relaxed: bool,
    replicas: u16,
    place: String,
    pub(crate) prefix: String,
    appends: RoundRobinPool<MultiplexedConnection>,
    others: RoundRobinPool<MultiplexedConnection>,
}

/// What a connection is for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Use {
    Appends,
    Others,
}

impl Server {
    pub(crate) fn new(address: Address) -> Self {
        let Address { client, prefix, relaxed, replicas, place } = address;
        let [appends, others] = [APPEND_LINES, OTHER_LINES].map(RoundRobinPool::new);
        Self { client, relaxed, replicas, place, prefix, appends, others }
    }

    /// Whether the server can be used now.
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        self.connect().await.map(drop)
    }

    async fn connect(&self) -> Result<MultiplexedConnection, Failure> {
        // Deadlines are ours.
        let config = AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
        let asked = with_deadline(0, async {
            let mut connection = self.client.get_multiplexed_async_connection_with_config(&config).await?;
            let mut info: String = cmd("INFO").query_async(&mut connection).await?;
            // An error where there is no cluster.
            let cluster = cmd("CLUSTER").arg("INFO").query_async::<String>(&mut connection).await;
            info += &cluster.unwrap_or_default();
            let names = safety::SETTINGS.map(|(name, _)| name);
            let settings = cmd("CONFIG").arg("GET").arg(&names).query_async(&mut connection).await;
            let settings: Option<HashMap<String, String>> = match settings {
                Err(error) if error.is_io_error() => return Err(error),
                settings => settings.ok(),
            };
            Ok((connection, safety::refusal(&info, settings.as_ref(), self.relaxed)))
        });
        match asked.await {
            Some(Ok((connection, None))) => Ok(connection),
            Some(Ok((_, Some(why)))) => {
                Err(Failure { text: format!("{}: {why}", self.place), refused: true })
            }
            Some(Err(error)) => Err(self.failure(&error)),
            None => Err(self.late()),
        }
    }

    /// A connection for a use.
    pub(crate) async fn line(&self, of: Use) -> Result<SharedConnection<MultiplexedConnection>, Failure> {
        let lines = match of {
            Use::Appends => &self.appends,
            Use::Others => &self.others,
        };
        lines.next(|| self.late(), || self.connect()).await
    }

    /// Waits until the replicas have the writes that were made on this connection: WAIT knows no others.
    pub(crate) async fn replicated(&self, line: &mut SharedConnection<MultiplexedConnection>) -> Result<(), Failure> {
        if self.replicas == 0 {
            return Ok(());
        }
        let mut wait = cmd("WAIT");
        wait.arg(self.replicas).arg(WAIT_MS_MAX);
        let answer = with_deadline(0, wait.query_async(&mut line.connection)).await;
        let reached: u16 = self.done(line, answer)?;
        if reached >= self.replicas {
            return Ok(());
        }
        // The replicas may follow a new master, to which the name in the URL leads.
        line.mark_broken();
        let (place, wanted) = (&self.place, self.replicas);
        let text = format!(
            "{place}: {reached} of {wanted} replicas have the write; start them, or lower replicas in the URL"
        );
        Err(Failure { text, refused: false })
    }

    /// What came of a call.
    pub(crate) fn done<T>(
        &self,
        line: &SharedConnection<MultiplexedConnection>,
        answer: Option<RedisResult<T>>,
    ) -> Result<T, Failure> {
        let Some(answer) = answer else {
            line.mark_broken();
            return Err(self.late());
        };
        answer.map_err(|error| {
            // A server that became a replica has a successor, to which the name in the URL may lead.
            if error.is_io_error() || error.kind() == ErrorKind::Server(ServerErrorKind::ReadOnly) {
                line.mark_broken();
            }
            self.failure(&error)
        })
    }

    fn failure(&self, error: &RedisError) -> Failure {
        let (refused, advice) = explain(error);
        let what = error.to_string().replace(['\r', '\n'], " ");
        let stop = if advice.is_empty() { "" } else { "; " };
        Failure { text: format!("{}: {}{stop}{advice}", self.place, what.trim_end_matches('.')), refused }
    }

    fn late(&self) -> Failure {
        let text = format!("{}: no response in time; check the server's load and the network", self.place);
        Failure { text, refused: false }
    }
}

/// Whether the server has reached `maxclients`. Redis reports this with the generic code `ERR`, so only the text identifies it.
fn is_at_client_limit(error: &RedisError) -> bool {
    error.to_string().contains("max number of clients")
}

/// Whether the server will say the same again, and what to do.
fn explain(error: &RedisError) -> (bool, &'static str) {
    match (error.kind(), error.code()) {
        _ if is_at_client_limit(error) => (false, "raise maxclients"),
        (ErrorKind::AuthenticationFailed, _) | (_, Some("NOAUTH" | "WRONGPASS")) => {
            (true, "set the right user and password in the URL")
        }
        (_, Some("NOPERM")) => (true, "give the user its rights by ACL SETUSER"),
        (_, Some("OOM")) => (false, "raise maxmemory, or delete topics"),
        (_, Some("MISCONF")) => (false, "free space on the server's disk"),
        (_, Some("MOVED" | "CROSSSLOT")) => {
            (true, "the server is one of a cluster; name one that has all keys")
        }
        (_, Some("ERR" | "WRONGTYPE")) => (true, ""),
        (ErrorKind::InvalidClientConfig, _) => (true, "correct the URL"),
        _ if is_distrust(error) => {
            (true, "name the server's CA file as SSL_CERT_FILE, or correct its certificate")
        }
        _ if error.is_connection_refusal() => (false, "start the server, or correct the URL"),
        _ => (false, ""),
    }
}

/// Whether the server's certificate was not accepted.
fn is_distrust(error: &RedisError) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<Arc<dyn Error + Send + Sync>>());
    let cause = cause.and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::InvalidData)
}
