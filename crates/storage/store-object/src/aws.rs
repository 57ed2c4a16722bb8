//! Selects the source of S3 credentials. In order: keys in the environment, a web identity, the profile `AWS_PROFILE`, the container's
//! endpoint, the default profile, the instance's metadata service.
//!
//! Invariant: if the environment names a source that can't be used, that is an error. Falling back to the next source would switch to
//! another identity.

mod profile;
mod temporary;
pub(crate) mod uploads;

use std::sync::Arc;

use object_store::{
    StaticCredentialProvider,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider},
    client::HttpClient,
};

use self::{
    profile::{Profile, Profiles},
    temporary::{Request, TemporaryCredentialProvider},
};
use crate::{
    environment::{Options, flag, variable},
    error::{ConfigError, ProfileError},
    failure::error_summary,
    refresh::with_fallback,
    rotation::follow_files,
};

/// A source of credentials.
pub(crate) enum CredentialSource {
    Keys(AwsCredential),
    WebIdentity { role: Role, token_file: String },
    AssumeRole { role: Role, source: Box<CredentialSource> },
    Process { program: String, arguments: Vec<String> },
    Container,
    Instance,
}

impl CredentialSource {
    fn is_machine(&self) -> bool {
        matches!(self, Self::Container | Self::Instance)
    }
}

/// An IAM role to assume.
#[derive(Default)]
pub(crate) struct Role {
    arn: String,
    session_name: Option<String>,
    external_id: Option<String>,
    duration_s: Option<String>,
}

/// Returns the DNS domain of a region's AWS services.
pub(crate) fn dns_domain_of_region(region: &str) -> &'static str {
    if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" }
}

/// Returns the credential source that the environment selects, and the profile in use. The profile is empty if none is used.
pub(crate) fn resolve_credential_source(
    options: &Options,
) -> Result<(CredentialSource, Profile), ConfigError> {
    if let Some(source) = source_from_environment(options)? {
        return Ok((source, Profile::default()));
    }
    let container = ["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"];
    let machine = if variable(options, &container).is_some() {
        CredentialSource::Container
    } else {
        CredentialSource::Instance
    };
    if let Some(name) = variable(options, &["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]) {
        let profiles = Profiles::load(options)?;
        return Ok((profiles.source(name)?.unwrap_or(machine), profiles.get(name)?.clone()));
    }
    if matches!(machine, CredentialSource::Instance) {
        match default_profile(options) {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => {}
            // The default profile was not chosen for Klamm, and may belong to a person who logs in to this instance, so only warn.
            Err(error) => {
                let why = error.to_string();
                tracing::warn!(why, "the default AWS profile can't be used; trying the instance's role")
            }
        }
    }
    Ok((machine, Profile::default()))
}

/// Returns the default profile and its credential source; None if the profile does not exist or has no credentials.
fn default_profile(options: &Options) -> Result<Option<(CredentialSource, Profile)>, ProfileError> {
    let profiles = Profiles::load(options)?;
    let Ok(profile) = profiles.get("default") else { return Ok(None) };
    Ok(profiles.source("default")?.map(|source| (source, profile.clone())))
}

fn source_from_environment(options: &Options) -> Result<Option<CredentialSource>, ConfigError> {
    let get = |name: &str| variable(options, &[name]).map(str::to_owned);
    for (one, other) in [
        ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
        ("AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ] {
        if get(one).is_some() && get(other).is_none() {
            return Err(ConfigError::IncompletePair { set: one, unset: other });
        }
    }
    if let Some((key_id, secret_key)) = get("AWS_ACCESS_KEY_ID").zip(get("AWS_SECRET_ACCESS_KEY")) {
        return Ok(Some(CredentialSource::Keys(AwsCredential {
            key_id,
            secret_key,
            token: get("AWS_SESSION_TOKEN"),
        })));
    }
    Ok(get("AWS_ROLE_ARN").zip(get("AWS_WEB_IDENTITY_TOKEN_FILE")).map(|(arn, token_file)| {
        let role = Role { arn, session_name: get("AWS_ROLE_SESSION_NAME"), ..Role::default() };
        CredentialSource::WebIdentity { role, token_file }
    }))
}

/// The settings and the HTTP client from which credential providers are created.
pub(crate) struct ProviderFactory {
    pub(crate) options: Options,
    pub(crate) region: String,
    pub(crate) http: HttpClient,
    /// A builder without credentials. `object_store` exposes its built-in providers only as part of a store.
    pub(crate) builder: AmazonS3Builder,
}

impl ProviderFactory {
    /// Creates the provider for a credential source. One that a profile names follows the changes of the profile's files.
    pub(crate) fn into_provider(
        self,
        source: CredentialSource,
    ) -> Result<AwsCredentialProvider, ConfigError> {
        if source.is_machine() || source_from_environment(&self.options)?.is_some() {
            return Ok(with_fallback(&self.create(source)?));
        }
        let paths = Profiles::paths(&self.options).map(|(.., path)| path).collect();
        let create = move || {
            let name = variable(&self.options, &["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]).unwrap_or("default");
            // A profile that has lost its keys must not fall back to the machine's identity.
            self.create(Profiles::load(&self.options)?.source(name)?.ok_or(ConfigError::NoCredentials)?)
        };
        Ok(with_fallback(&follow_files(paths, create)?))
    }

    /// No request is made yet.
    fn create(&self, source: CredentialSource) -> Result<AwsCredentialProvider, ConfigError> {
        match source {
            CredentialSource::Keys(keys) => Ok(Arc::new(StaticCredentialProvider::new(keys))),
            CredentialSource::WebIdentity { role, token_file } => self.built_in_provider(&[
                (Key::WebIdentityTokenFile, Some(token_file.as_str())),
                (Key::RoleArn, Some(role.arn.as_str())),
                (Key::RoleSessionName, role.session_name.as_deref()),
                (Key::StsEndpoint, Some(self.sts_endpoint().as_str())),
            ]),
            CredentialSource::AssumeRole { role, source } => {
                let endpoint = self.sts_endpoint().parse().map_err(|_| ConfigError::InvalidStsEndpoint)?;
                let (source, region) = (self.create(*source)?, self.region.clone());
                Ok(self.temporary_provider(Request::AssumeRole { role, source, endpoint, region }))
            }
            CredentialSource::Process { program, arguments } => {
                Ok(self.temporary_provider(Request::Process { program, arguments }))
            }
            CredentialSource::Container => self.container_provider(),
            CredentialSource::Instance => {
                if flag(&self.options, "AWS_EC2_METADATA_DISABLED")? {
                    return Err(ConfigError::NoCredentials);
                }
                let endpoint = self.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
                self.built_in_provider(&[(
                    Key::MetadataEndpoint,
                    endpoint.map(|url| url.trim_end_matches('/')),
                )])
            }
        }
    }

    fn container_provider(&self) -> Result<AwsCredentialProvider, ConfigError> {
        if let Some(uri) = self.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
            return self.built_in_provider(&[(Key::ContainerCredentialsRelativeUri, Some(uri))]);
        }
        let uri =
            self.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI").ok_or(ConfigError::InvalidContainerUri)?;
        let endpoint = uri.parse().map_err(|_| ConfigError::InvalidContainerUri)?;
        match self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            Some(file) => self.built_in_provider(&[
                (Key::ContainerCredentialsFullUri, Some(uri)),
                (Key::ContainerAuthorizationTokenFile, Some(file)),
            ]),
            // Without a token file, the library would ignore the URI and take the instance's role.
            None => {
                let token = self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(str::to_owned);
                Ok(self.temporary_provider(Request::Container { endpoint, token }))
            }
        }
    }

    fn variable(&self, name: &str) -> Option<&str> {
        variable(&self.options, &[name])
    }

    fn sts_endpoint(&self) -> String {
        let regional = || format!("https://sts.{}.{}", self.region, dns_domain_of_region(&self.region));
        self.variable("AWS_ENDPOINT_URL_STS").map_or_else(regional, str::to_owned)
    }

    fn temporary_provider(&self, request: Request) -> AwsCredentialProvider {
        Arc::new(TemporaryCredentialProvider::new(request, self.http.clone()))
    }

    fn built_in_provider(
        &self,
        settings: &[(Key, Option<&str>)],
    ) -> Result<AwsCredentialProvider, ConfigError> {
        let given = settings.iter().filter_map(|(key, value)| Some((*key, (*value)?)));
        let builder =
            given.fold(self.builder.clone(), |builder, (key, value)| builder.with_config(key, value));
        let store = builder.build().map_err(|error| ConfigError::S3Library(error_summary(&error)))?;
        Ok(Arc::clone(store.credentials()))
    }
}
