//! The messages about the connections of Kafka clients, and the merging of several brokers' lists.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The most rows in a list.
pub const CONNECTION_ROWS_MAX: usize = 20_000;
/// The most topics that a row names, for each direction.
pub const CONNECTION_TOPICS_MAX: usize = 32;

/// Selects and orders connections.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ConnectionQuery {
    /// Only the connections of this principal.
    pub user: Option<String>,
    /// Only those whose user, client id, software or address contains this text, ignoring case.
    pub search: Option<String>,
    /// Only those that have written or read records of this topic.
    pub topic: Option<String>,
    /// Whether one row sums up all connections with the same user, client id and software.
    pub by_client: bool,
    /// The figure by which the rows descend.
    pub sort: ConnectionSort,
    /// The most rows, up to [`CONNECTION_ROWS_MAX`].
    pub limit: usize,
}

/// A figure by which connections can be sorted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConnectionSort {
    /// The bytes per second in both directions.
    #[default]
    Bytes,
    /// The requests per second.
    Requests,
    /// The errors per second.
    Errors,
    /// The throttled share of the time.
    Throttled,
    /// The number of connections in a row.
    Connections,
}

/// The load that a client has caused in the last 5 to 10 seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = ClientRates)]
pub struct Rates {
    /// Requests per second.
    pub requests: f64,
    /// Responses with an error per second.
    pub errors: f64,
    /// Bytes of requests per second.
    pub bytes_in: f64,
    /// Bytes of responses per second.
    pub bytes_out: f64,
    /// Milliseconds per second for which quotas delay the client.
    pub throttled_ms: f64,
}

/// A connection, or all connections of a client.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = ClientConnection)]
pub struct Connection {
    /// The principal, such as `User:alice`. Null before the login.
    pub user: Option<String>,
    /// The `client.id` of the last request.
    pub client_id: String,
    /// The client library. It is empty if the library does not report it.
    pub software: String,
    /// The version of that library.
    pub software_version: String,
    /// The client's address and port. For several connections, it is that of one of them.
    pub address: String,
    /// The broker that the address is connected to.
    pub broker: i32,
    /// That broker's listener.
    pub listener: String,
    /// The number of open connections in this row. Closed ones stay listed while they count for the rates.
    pub connections: u64,
    /// The time since the oldest of them was opened.
    pub age_ms: u64,
    /// The topics that it has last written records to, at most 32.
    pub produces: BTreeSet<String>,
    /// The topics that it has last read records from, at most 32.
    pub fetches: BTreeSet<String>,
    /// The current load.
    pub rates: Rates,
    /// The number of responses with an error since the connections were opened.
    pub errors: u64,
    /// The name of the last such error.
    pub last_error: Option<String>,
}

/// A list of connections.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[schema(as = ClientConnections)]
pub struct Connections {
    /// The rows, in the requested order.
    pub rows: Vec<Connection>,
    /// The number of selected open connections, including those beyond the limit.
    pub total: u64,
    /// For each broker whose connections are missing, its id and the reason.
    pub missing_brokers: Vec<String>,
}

impl Connection {
    fn figure(&self, sort: ConnectionSort) -> f64 {
        match sort {
            ConnectionSort::Bytes => self.rates.bytes_in + self.rates.bytes_out,
            ConnectionSort::Requests => self.rates.requests,
            ConnectionSort::Errors => self.rates.errors,
            ConnectionSort::Throttled => self.rates.throttled_ms,
            ConnectionSort::Connections => self.connections as f64,
        }
    }

    fn add(&mut self, other: Self) {
        self.connections += other.connections;
        self.age_ms = self.age_ms.max(other.age_ms);
        for (own, more) in [(&mut self.produces, other.produces), (&mut self.fetches, other.fetches)] {
            for topic in more {
                if own.len() < CONNECTION_TOPICS_MAX {
                    own.insert(topic);
                }
            }
        }
        self.rates.requests += other.rates.requests;
        self.rates.errors += other.rates.errors;
        self.rates.bytes_in += other.rates.bytes_in;
        self.rates.bytes_out += other.rates.bytes_out;
        self.rates.throttled_ms += other.rates.throttled_ms;
        self.errors += other.errors;
        self.last_error = self.last_error.take().or(other.last_error);
    }
}

impl ConnectionQuery {
    /// Returns whether the query selects a connection.
    pub fn matches(&self, row: &Connection) -> bool {
        let user = row.user.as_deref().unwrap_or_default();
        let is_found = |search: &String| {
            let (search, texts) =
                (search.to_lowercase(), [user, &row.client_id, &row.software, &row.address]);
            texts.iter().any(|text| text.to_lowercase().contains(&search))
        };
        self.user.as_ref().is_none_or(|wanted| wanted == user)
            && self
                .topic
                .as_ref()
                .is_none_or(|topic| row.produces.contains(topic) || row.fetches.contains(topic))
            && self.search.as_ref().is_none_or(is_found)
    }

    /// Sums up, sorts and limits rows.
    pub fn rank(&self, rows: impl Iterator<Item = Connection>) -> Vec<Connection> {
        let limit = self.limit.min(CONNECTION_ROWS_MAX);
        let keep_first = |rows: &mut Vec<Connection>| {
            rows.sort_by(|a, b| {
                let by_figure = b.figure(self.sort).total_cmp(&a.figure(self.sort));
                by_figure
                    .then_with(|| (b.errors, &a.user, &a.client_id).cmp(&(a.errors, &b.user, &b.client_id)))
            });
            rows.truncate(limit);
        };
        let (mut ranked, mut clients) = (Vec::new(), BTreeMap::<_, Connection>::new());
        for row in rows {
            if !self.by_client {
                ranked.push(row);
                if ranked.len() > 2 * limit {
                    keep_first(&mut ranked);
                }
                continue;
            }
            let key =
                (row.user.clone(), row.client_id.clone(), row.software.clone(), row.software_version.clone());
            match clients.entry(key) {
                Entry::Occupied(client) => client.into_mut().add(row),
                Entry::Vacant(client) => _ = client.insert(row),
            }
        }
        ranked.extend(clients.into_values());
        keep_first(&mut ranked);
        ranked
    }
}
