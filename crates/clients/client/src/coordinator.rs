//! Finds the broker that coordinates a group or a transactional id, and asks it.

use std::fmt;

use klamm_protocol::{ErrorCode, FindCoordinatorRequest, Request};

use crate::{Client, Error, Result, connection::Answer, metadata::address};

/// What has a coordinator.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Coordinated<'a> {
    Group(&'a str),
    Transaction(&'a str),
}

impl<'a> From<&'a str> for Coordinated<'a> {
    fn from(group: &'a str) -> Self {
        Self::Group(group)
    }
}

impl<'a> From<&'a String> for Coordinated<'a> {
    fn from(group: &'a String) -> Self {
        Self::Group(group)
    }
}

impl fmt::Display for Coordinated<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(group) => write!(f, "group {group}"),
            Self::Transaction(id) => write!(f, "transactional id {id}"),
        }
    }
}

impl Client {
    /// Where the coordinator is. No retry.
    #[klamm_env::boxed]
    async fn coordinator(&self, of: &Coordinated<'_>) -> Result<String> {
        let (key, key_type) = match *of {
            Coordinated::Group(group) => (group, 0),
            Coordinated::Transaction(id) => (id, 1),
        };
        let request =
            FindCoordinatorRequest { key: key.into(), key_type, coordinator_keys: vec![key.into()] };
        let connection = self.any().await?;
        // Each version has one of the two fields and refuses the other.
        let answer = if connection.version(klamm_protocol::ApiKey::FindCoordinator, i16::MAX)? >= 4 {
            let request = FindCoordinatorRequest { key: "".into(), ..request };
            connection.ask(&request, i16::MAX, self.timeout()).await?
        } else {
            let request = FindCoordinatorRequest { coordinator_keys: vec![], ..request };
            connection.ask(&request, i16::MAX, self.timeout()).await?
        };
        let answer = answer.get()?;
        let what = || format!("looking for the coordinator of {of}");
        match answer.coordinators.first() {
            Some(found) => {
                Error::check(found.error_code, found.error_message.as_deref(), what)?;
                Ok(address(&found.host, found.port))
            }
            None => {
                Error::check(answer.error_code, answer.error_message.as_deref(), what)?;
                Ok(address(&answer.host, answer.port))
            }
        }
    }

    /// Asks the coordinator. `code` finds the error in the answer; what may pass is tried again until the deadline.
    pub(crate) async fn ask_coordinator<'a, R: Request>(
        &self,
        of: impl Into<Coordinated<'a>>,
        request: &R,
        cap: i16,
        code: impl Fn(&R::Response<'_>) -> ErrorCode,
    ) -> Result<Answer<R>> {
        let mut backoff = self.backoff();
        let of = of.into();
        let what = format!("{} for {of}", R::API);
        loop {
            let left = backoff.left(self.env().clock.monotonic());
            let tried = async {
                let address = self.coordinator(&of).await?;
                let connection = self.connection(&address).await?;
                let answer = connection.ask(request, cap, left).await?;
                let code = code(&answer.get()?);
                if code.is_retriable() {
                    Err(Error::Refused { what: what.clone(), code, message: None })
                } else {
                    Ok(answer)
                }
            };
            match tried.await {
                Ok(answer) => return Ok(answer),
                Err(error @ Error::Connect { .. }) if self.known().brokers.is_empty() => return Err(error),
                Err(error) => self.pause(&mut backoff, &what, error).await?,
            }
        }
    }
}
