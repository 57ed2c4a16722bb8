//! Calls the controller, and retries while the controller changes.

use klamm_client::Client;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::{API, CLIENT_ID, Check, Decision, Failure, Members, Request, Role};

/// Why a call failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The cluster refused it.
    #[error(transparent)]
    Refused(#[from] Failure),
    /// The cluster did not respond.
    #[error(transparent)]
    Client(#[from] klamm_client::Error),
    /// The controller is not Klamm, or is an earlier release.
    #[error("roles and access checks need Klamm 0.1.3 or later on all brokers")]
    NotServed,
}

/// The roles of a cluster, and its access checks.
#[derive(Clone)]
pub struct Access(Client);

impl Access {
    /// Calls the cluster of `client`, with that client's rights.
    pub fn of(client: &Client) -> Self {
        Self(client.with_id(CLIENT_ID))
    }

    /// All roles, by name.
    pub async fn roles(&self) -> Result<Vec<Role>, Error> {
        self.call(&Request::ListRoles).await
    }

    /// Adds members to a role, and returns how many are new.
    pub async fn add_members(&self, role: &str, members: Vec<String>) -> Result<usize, Error> {
        self.call(&Request::AddMembers(Members { role: role.to_owned(), members })).await
    }

    /// Removes members from a role, and returns how many it had.
    pub async fn remove_members(&self, role: &str, members: Vec<String>) -> Result<usize, Error> {
        self.call(&Request::RemoveMembers(Members { role: role.to_owned(), members })).await
    }

    /// Deletes the members, the ACLs and the quotas of a role.
    pub async fn delete_role(&self, role: &str) -> Result<(), Error> {
        self.call(&Request::DeleteRole(role.to_owned())).await
    }

    /// Asks whether a principal may do something.
    pub async fn check(&self, check: Check) -> Result<Decision, Error> {
        self.call(&Request::Check(check)).await
    }

    async fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Error> {
        let body = serde_json::to_vec(request).expect("requests are JSON");
        let (broker, response) =
            self.0.call_controller_extension(API, body.into(), self.0.timeout(), is_unavailable).await?;
        let result: Result<T, Failure> =
            serde_json::from_slice(&response.ok_or(Error::NotServed)?).map_err(|error| {
                klamm_client::Error::Other(format!("the response of broker {broker} is malformed: {error}"))
            })?;
        Ok(result?)
    }
}

fn is_unavailable(response: &[u8]) -> bool {
    let result = serde_json::from_slice::<Result<IgnoredAny, Failure>>(response);
    matches!(result, Ok(Err(Failure::Unavailable(_))))
}
