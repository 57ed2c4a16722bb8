//! Logins to an outside catalog: a fixed bearer token, those of OAuth's client credentials grant, or AWS's SigV4.

use std::sync::Arc;

use bytes::Bytes;
use klamm_http_client::{
    Request, header,
    oauth::{ClientCredentials, TokenError},
};
use klamm_store_object::{AwsIdentity, AwsIdentityError};
use url::{Position, Url};

#[derive(Debug, thiserror::Error)]
pub(crate) enum LoginError {
    #[error("{0}; check iceberg.catalog.credential, .scope and .token.url")]
    NoToken(#[from] Arc<TokenError>),
    #[error("the token is not valid in an HTTP header")]
    InvalidToken,
    #[error(transparent)]
    Aws(#[from] AwsIdentityError),
}

pub(super) enum Login {
    Anonymous,
    Token(String),
    OAuth(Box<ClientCredentials>),
    Aws { identity: Box<AwsIdentity>, service: String, region: String },
}

impl Login {
    /// Adds the login's headers to a request for `server`. Returns the secret among them, which a response may repeat.
    pub(super) async fn authorize(
        &self,
        server: &Url,
        request: &mut Request<Bytes>,
    ) -> Result<Option<String>, LoginError> {
        let token = match self {
            Self::Anonymous => return Ok(None),
            Self::Token(token) => token.clone(),
            Self::OAuth(credentials) => credentials.token().await?,
            Self::Aws { identity, service, region } => {
                identity.sign(&server[..Position::BeforePath], request, service, region).await?;
                return Ok(request
                    .headers()
                    .get("x-amz-security-token")
                    .and_then(|token| Some(token.to_str().ok()?.to_owned())));
            }
        };
        let value = format!("Bearer {token}").parse().map_err(|_| LoginError::InvalidToken)?;
        request.headers_mut().insert(header::AUTHORIZATION, value);
        Ok(Some(token))
    }

    pub(super) fn signs_for(&self, name: &str) -> bool {
        matches!(self, Self::Aws { service, .. } if service == name)
    }

    /// Discards the cached token, after the catalog has refused it.
    pub(super) async fn invalidate(&self) {
        if let Self::OAuth(credentials) = self {
            credentials.invalidate().await;
        }
    }
}
