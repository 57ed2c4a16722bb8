//! The client of the access API. It sends each request to the controller, and retries during a controller change.

use std::time::Duration;

use futures_util::future::join_all;
use klamm_client::{Client, JsonRequest};
use serde::de::DeserializeOwned;

use super::{
    API, CLIENT_ID, CONNECTION_ROWS_MAX, Caps, Check, ConnectionQuery, Connections, Decision, Failure,
    Identity, Members, Request, Revoked, Role, Team,
};

/// The time after which a list of connections goes without a broker.
const CONNECTIONS_WAIT_MAX: Duration = Duration::from_secs(5);

/// The error of a call to the access API.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The cluster rejected the request.
    #[error(transparent)]
    Refused(#[from] Failure),
    /// The cluster did not respond.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// The controller is not Klamm, or is an earlier release.
    #[error("roles and access checks need a Klamm cluster")]
    NotServed,
}

/// A client that manages a cluster's roles and runs access checks.
#[derive(Clone)]
pub struct AccessClient(Client);

impl AccessClient {
    /// Creates an access client for the cluster of `client`, with that client's permissions.
    pub fn of(client: &Client) -> Self {
        Self(client.with_id(CLIENT_ID))
    }

    /// Returns all roles, sorted by name.
    pub async fn roles(&self) -> Result<Vec<Role>, Error> {
        self.call(&Request::ListRoles).await
    }

    /// Adds members to a role, and returns the number that were not members already.
    pub async fn add_members(&self, role: &str, members: Vec<String>) -> Result<usize, Error> {
        self.call(&Request::AddMembers(Members { role: role.to_owned(), members })).await
    }

    /// Removes members from a role, and returns the number that were actually removed.
    pub async fn remove_members(&self, role: &str, members: Vec<String>) -> Result<usize, Error> {
        self.call(&Request::RemoveMembers(Members { role: role.to_owned(), members })).await
    }

    /// Deletes the members, the ACLs and the quotas of a role.
    pub async fn delete_role(&self, role: &str) -> Result<(), Error> {
        self.call(&Request::DeleteRole(role.to_owned())).await
    }

    /// Ends a user's connections and console logins, and removes its passwords, delegation tokens and memberships.
    pub async fn revoke(&self, principal: &str) -> Result<Revoked, Error> {
        self.call(&Request::Revoke(principal.to_owned())).await
    }

    /// Returns the teams that the caller may see, with their caps and their use.
    pub async fn teams(&self) -> Result<Vec<Team>, Error> {
        self.call(&Request::ListTeams).await
    }

    /// Replaces a team's caps.
    pub async fn set_caps(&self, team: &str, caps: Caps) -> Result<(), Error> {
        self.call(&Request::SetCaps(team.to_owned(), caps)).await
    }

    /// Checks whether a principal may perform an operation on a resource.
    pub async fn check(&self, check: Check) -> Result<Decision, Error> {
        self.call(&Request::Check(check)).await
    }

    /// Returns the reason why no ACL applies to a principal. It is None if the cluster does not say, as Kafka doesn't.
    pub async fn exemption(&self, principal: &str) -> Option<klamm_security::Exemption> {
        self.call(&Request::Exemption(principal.to_owned())).await.ok().flatten()
    }

    /// Returns the caller's identity.
    pub async fn identify(&self) -> Result<Identity, Error> {
        self.call(&Request::Identify).await
    }

    /// Returns the connections of all brokers that the caller may see. It fails only if no broker responds.
    pub async fn connections(&self, query: &ConnectionQuery) -> Result<Connections, Error> {
        // A client that is among the first in the cluster need not be among the first on any broker.
        let limit = if query.by_client { CONNECTION_ROWS_MAX } else { query.limit };
        let request = Request::ListConnections(ConnectionQuery { limit, ..query.clone() });
        let metadata = self.0.refresh(Some(&[]), false).await?;
        let wait_max = self.0.timeout().min(CONNECTIONS_WAIT_MAX);
        let calls = metadata.brokers.keys().map(|id| self.0.call_broker_json(*id, &request, wait_max));
        let responses: Vec<Result<Connections, Error>> = join_all(calls).await;
        if let Some(Err(error)) = responses.first().filter(|_| responses.iter().all(Result::is_err)) {
            return Err(error.clone());
        }
        let mut all = Connections::default();
        for (id, response) in metadata.brokers.keys().zip(responses) {
            match response {
                Ok(Connections { rows, total, .. }) => {
                    all.total += total;
                    all.rows.extend(rows);
                }
                Err(error) => all.missing_brokers.push(format!("broker {id}: {error}")),
            }
        }
        Ok(Connections { rows: query.rank(all.rows.into_iter()), ..all })
    }

    async fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Error> {
        self.0.call_controller_json(request, self.0.timeout()).await
    }
}

impl JsonRequest for Request {
    const API: (i16, i16) = API;
    type Failure = Failure;
    type Error = Error;

    fn is_retriable(failure: &Failure) -> bool {
        matches!(failure, Failure::Unavailable(_))
    }

    fn not_served(_: &Client) -> Error {
        Error::NotServed
    }
}
