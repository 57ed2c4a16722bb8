//! The AWS credentials of this process, for services other than S3. They come from the same sources as those of a store.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use object_store::{
    aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider},
    client::HttpRequestBody,
};
use tokio::sync::OnceCell;

use crate::{
    aws::Selection, environment::Options, error::ConfigError, failure::error_summary,
    http::HttpConnectionPool,
};

/// The AWS identity that the environment selects. Nothing is read or requested before the first call of [`Self::credentials`].
pub struct AwsIdentity {
    options: Options,
    provider: OnceCell<AwsCredentialProvider>,
}

/// Why there are no AWS credentials. The message contains no secret.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct AwsIdentityError(Cause);

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Config(ConfigError),
    #[error("{}", error_summary(.0))]
    Fetch(Box<object_store::Error>),
    #[error("the request can't be signed: {0}")]
    Request(http::Error),
}

impl AwsIdentity {
    /// Creates the identity from the environment variables that [`reads_variable`](crate::reads_variable) accepts.
    pub fn new(options: BTreeMap<String, String>) -> Self {
        Self { options, provider: OnceCell::new() }
    }

    /// Returns the current credentials. Temporary ones are cached, and refreshed before they expire.
    ///
    /// # Errors
    /// If the environment names no usable source of credentials, or the source fails.
    pub async fn credentials(&self) -> Result<Arc<AwsCredential>, AwsIdentityError> {
        let provider = self.provider.get_or_try_init(|| async { create_provider(&self.options) }).await;
        let provider = provider.map_err(|error| AwsIdentityError(Cause::Config(error)))?;
        provider.get_credential().await.map_err(|error| AwsIdentityError(Cause::Fetch(Box::new(error))))
    }

    /// Adds the headers of a signature (SigV4) to a request. Its URI is a path and a query, which follow `origin`.
    ///
    /// # Errors
    /// If there are no credentials.
    pub async fn sign(
        &self,
        origin: &str,
        request: &mut http::Request<Bytes>,
        service: &str,
        region: &str,
    ) -> Result<(), AwsIdentityError> {
        let credentials = self.credentials().await?;
        let signed =
            http::Request::builder().method(request.method()).uri(format!("{origin}{}", request.uri()));
        let mut signed = signed
            .body(HttpRequestBody::from(request.body().clone()))
            .map_err(|error| AwsIdentityError(Cause::Request(error)))?;
        *signed.headers_mut() = request.headers().clone();
        let authorized = AwsAuthorizer::new(&credentials, service, region).try_authorize(&mut signed, None);
        authorized.map_err(|error| AwsIdentityError(Cause::Fetch(Box::new(error))))?;
        *request.headers_mut() = signed.into_parts().0.headers;
        Ok(())
    }
}

fn create_provider(options: &Options) -> Result<AwsCredentialProvider, ConfigError> {
    let selection = Selection::new(options)?;
    // The region becomes part of the host name of STS, which receives secrets. So only the environment may choose it.
    let region =
        selection.setting(options, &["AWS_REGION", "AWS_DEFAULT_REGION"], "region").unwrap_or("us-east-1");
    let bundle = selection.setting(options, &["AWS_CA_BUNDLE"], "ca_bundle");
    selection.provider(
        options,
        region,
        HttpConnectionPool::new(bundle, "", options, Arc::default())?.client(),
    )
}
