//! Finds the coordinator of a group or a transactional id, and sends requests to it.

use std::fmt;

use klamm_protocol::{ErrorCode, FindCoordinatorRequest, Request};

use crate::{Client, Error, Result, connection::Answer, metadata::address};

/// The key by which a coordinator is looked up: a group id or a transactional id.
#[derive(Debug, Clone, Copy)]
pub(crate) enum CoordinatorKey<'a> {
    Group(&'a str),
    Transaction(&'a str),
}

impl<'a> From<&'a str> for CoordinatorKey<'a> {
    fn from(group: &'a str) -> Self {
        Self::Group(group)
    }
}

impl<'a> From<&'a String> for CoordinatorKey<'a> {
    fn from(group: &'a String) -> Self {
        Self::Group(group)
    }
}

impl fmt::Display for CoordinatorKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(group) => write!(f, "group {group}"),
            Self::Transaction(id) => write!(f, "transactional id {id}"),
        }
    }
}

impl Client {
    /// Looks up the coordinator's address. Does not retry.
    #[klamm_env::boxed]
    async fn find_coordinator(&self, target: &CoordinatorKey<'_>) -> Result<String> {
        let (key, key_type) = match *target {
            CoordinatorKey::Group(group) => (group, 0),
            CoordinatorKey::Transaction(id) => (id, 1),
        };
        let request =
            FindCoordinatorRequest { key: key.into(), key_type, coordinator_keys: vec![key.into()] };
        let connection = self.any_connection().await?;
        // Each version has only one of `key` and `coordinator_keys`, and the other field must be empty.
        let raw_response = if connection.version(klamm_protocol::ApiKey::FindCoordinator, i16::MAX)? >= 4 {
            let request = FindCoordinatorRequest { key: "".into(), ..request };
            connection.request(&request, i16::MAX, self.timeout()).await?
        } else {
            let request = FindCoordinatorRequest { coordinator_keys: vec![], ..request };
            connection.request(&request, i16::MAX, self.timeout()).await?
        };
        let response = raw_response.get()?;
        let what = || format!("finding the coordinator of {target}");
        match response.coordinators.first() {
            Some(found) => {
                Error::check(found.error_code, found.error_message.as_deref(), what)?;
                Ok(address(&found.host, found.port))
            }
            None => {
                Error::check(response.error_code, response.error_message.as_deref(), what)?;
                Ok(address(&response.host, response.port))
            }
        }
    }

    /// Sends a request to the coordinator. `code` extracts the error code from the response. Retriable errors are retried until the
    /// deadline.
    pub(crate) async fn send_to_coordinator<'a, R: Request>(
        &self,
        target: impl Into<CoordinatorKey<'a>>,
        request: &R,
        cap: i16,
        code: impl Fn(&R::Response<'_>) -> ErrorCode,
    ) -> Result<Answer<R>> {
        let mut backoff = self.backoff();
        let target = target.into();
        let what = format!("{} for {target}", R::API);
        loop {
            let time_left = backoff.left(self.env().clock.monotonic());
            let attempt = async {
                let address = self.find_coordinator(&target).await?;
                let connection = self.connection(&address).await?;
                let raw_response = connection.request(request, cap, time_left).await?;
                let code = code(&raw_response.get()?);
                if code.is_retriable() {
                    Err(Error::Refused { what: what.clone(), code, message: None })
                } else {
                    Ok(raw_response)
                }
            };
            match attempt.await {
                Ok(raw_response) => return Ok(raw_response),
                Err(error @ Error::Connect { .. }) if self.known().brokers.is_empty() => return Err(error),
                Err(error) => self.sleep_before_retry(&mut backoff, &what, error).await?,
            }
        }
    }
}
