//! Sends a request to the schema registry until some broker gives a final response.

use bytes::Bytes;
use serde_json::Value;

use crate::{
    client::{Client, Lost},
    guide::{Guide, address},
    model::{Phase, Shared},
};

/// One client's way to the registry.
pub(super) struct Caller {
    pub(super) guide: Guide,
    model: Shared,
    /// The broker that gets the next request, and the connection to it.
    broker: usize,
    client: Option<Client>,
    /// How many requests had no final response. Each of them may still take effect.
    pub(super) failures: u64,
}

impl Caller {
    pub(super) fn new(guide: Guide, model: Shared) -> Self {
        Self { guide, model, broker: 0, client: None, failures: 0 }
    }

    /// The body of the first response that is no failure of the server, or of a full disk.
    /// The error says that its status is none of `expected`.
    pub(super) async fn call(
        &mut self,
        method: &str,
        target: &str,
        body: &str,
        expected: &[u16],
    ) -> Result<Value, String> {
        // Reads are to meet other brokers than the writes did. After the faults, some brokers may stay cut off.
        if self.model.borrow().phase == Phase::Producing && self.guide.rng.one_in(2) {
            (self.broker, self.client) = (self.guide.rng.within(0..self.guide.brokers as u64) as usize, None);
        }
        loop {
            match self.attempt(method, target, body).await {
                Ok((500.., _)) => {}
                Ok((422, response)) if String::from_utf8_lossy(&response).contains("is full") => {}
                Ok((status, response)) => {
                    let text = String::from_utf8_lossy(&response);
                    if !expected.contains(&status) {
                        return Err(format!("{method} {target}: {status} {text}"));
                    }
                    self.model.borrow_mut().operations += 1;
                    return serde_json::from_str(&text)
                        .map_err(|error| format!("{method} {target}: {error}: {text}"));
                }
                Err(lost) => self.model.borrow_mut().lost(&self.guide.name, &lost),
            }
            self.failures += 1;
            (self.broker, self.client) = ((self.broker + 1) % self.guide.brokers, None);
            self.guide.pause(200).await;
        }
    }

    async fn attempt(&mut self, method: &str, target: &str, body: &str) -> Result<(u16, Bytes), Lost> {
        let Guide { name, net, log, .. } = &self.guide;
        let client = match self.client.take() {
            Some(client) => client,
            None => Client::connect(name, &address(self.broker), net, log).await?,
        };
        self.client.insert(client).call_registry(method, target, body).await
    }
}
