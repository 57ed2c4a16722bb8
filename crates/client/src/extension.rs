//! Calls of APIs that are not Kafka's, such as Klamm's own for backups.

use std::time::Duration;

use bytes::Bytes;

use crate::{Client, Result};

impl Client {
    /// Calls a broker, once, with Kafka's request header of version 1 and any body. Returns the body of the response, or None if the
    /// broker's ApiVersions lacks this version of the API. Not a stable interface.
    #[doc(hidden)]
    pub async fn call_extension(
        &self,
        broker: i32,
        (key, version): (i16, i16),
        body: Vec<Bytes>,
        wait_max: Duration,
    ) -> Result<Option<Bytes>> {
        self.node(broker).await?.call_extension(key, version, body, wait_max).await
    }
}
