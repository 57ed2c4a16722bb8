//! Selects the source of AWS credentials. In order: keys in the environment, a web identity, the profile `AWS_PROFILE`, the container's
//! endpoint, the default profile, the instance's metadata service.
//!
//! Invariant: if the environment names a source that can't be used, that is an error. Falling back to the next source would switch to
//! another identity. So `aws-config`, whose chain does fall back, sees only the settings of the selected source.

mod profile;
mod provider;
pub(crate) mod uploads;

use std::sync::Arc;

use object_store::{
    StaticCredentialProvider,
    aws::{AwsCredential, AwsCredentialProvider},
};

use self::{profile::Profile, provider::SdkProvider};
use crate::{
    environment::{Options, flag, variable},
    error::{ConfigError, ProfileError},
    refresh::with_fallback,
    rotation::follow_files,
};

const CONTAINER_VARIABLES: [&str; 2] =
    ["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"];
const METADATA_DISABLED: &str = "AWS_EC2_METADATA_DISABLED";

enum Source {
    Keys(AwsCredential),
    WebIdentity,
    Profile(String),
    Container,
    Instance,
}

/// The source of credentials that the environment selects, and the profile whose other settings apply.
pub(crate) struct Selection {
    source: Source,
    pub(crate) profile: Option<Profile>,
}

/// Returns the DNS domain of a region's AWS services.
pub(crate) fn dns_domain_of_region(region: &str) -> &'static str {
    if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" }
}

impl Selection {
    pub(crate) fn new(options: &Options) -> Result<Self, ConfigError> {
        if let Some(source) = source_from_environment(options)? {
            return Ok(Self { source, profile: None });
        }
        let is_container = variable(options, &CONTAINER_VARIABLES).is_some();
        let profile = match variable(options, &["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]) {
            Some(name) => Some(Profile::load(options, name)?),
            None if is_container => None,
            None => default_profile(options),
        };
        let source = match &profile {
            Some(profile) if profile.has_credentials() => Source::Profile(profile.name.clone()),
            _ if is_container => Source::Container,
            _ if flag(options, METADATA_DISABLED)? => return Err(ConfigError::NoCredentials),
            _ => Source::Instance,
        };
        Ok(Self { source, profile })
    }

    /// Whether nothing names a source, so that the machine's metadata service is asked.
    pub(crate) fn is_instance(&self) -> bool {
        matches!(self.source, Source::Instance)
    }

    /// The value of the first of these variables, or else of the profile's setting `key`.
    pub(crate) fn setting<'a>(
        &'a self,
        options: &'a Options,
        variables: &[&str],
        key: &str,
    ) -> Option<&'a str> {
        variable(options, variables).or_else(|| self.profile.as_ref()?.get(key))
    }

    /// Creates the provider, which makes no request yet. That of a profile follows the changes of the profile's files.
    pub(crate) fn provider(
        &self,
        options: &Options,
        region: &str,
        http: reqwest::Client,
    ) -> Result<AwsCredentialProvider, ConfigError> {
        let (variables, region) = (self.visible_variables(options), region.to_owned());
        let name = match &self.source {
            Source::Keys(AwsCredential { key_id, secret_key, token }) => {
                let keys = AwsCredential {
                    key_id: key_id.clone(),
                    secret_key: secret_key.clone(),
                    token: token.clone(),
                };
                return Ok(Arc::new(StaticCredentialProvider::new(keys)));
            }
            Source::Profile(name) => name.clone(),
            _ => {
                let provider = SdkProvider::new(variables, profile::no_files().build(), region, http);
                return Ok(with_fallback(&(Arc::new(provider) as _)));
            }
        };
        let (paths, options) = (Profile::paths(options).map(|(.., path)| path).collect(), options.clone());
        let create = move || {
            // A profile that has lost its keys must not fall back to the machine's identity.
            let profile = Some(Profile::load(&options, &name)?).filter(Profile::has_credentials);
            let files = profile.ok_or(ConfigError::NoCredentials)?.files;
            Ok(Arc::new(SdkProvider::new(variables.clone(), files, region.clone(), http.clone())) as _)
        };
        Ok(with_fallback(&follow_files(paths, create)?))
    }

    fn visible_variables(&self, options: &Options) -> Options {
        // `AWS_ENDPOINT_URL` names the store, which must not receive the secrets for STS.
        let is_shared = |name: &str| name == "HOME" || name.starts_with("AWS_ENDPOINT_URL_");
        let prefixes: &[&str] = match &self.source {
            Source::Keys(_) => &[],
            Source::WebIdentity => &["AWS_WEB_IDENTITY_", "AWS_ROLE_"],
            Source::Container => &["AWS_CONTAINER_"],
            Source::Instance => &["AWS_EC2_"],
            Source::Profile(_) if self.profile.as_ref().is_some_and(Profile::uses_machine) => {
                &["AWS_CONTAINER_", "AWS_EC2_"]
            }
            Source::Profile(_) => &[],
        };
        let mut variables = options.clone();
        variables.retain(|name, value| {
            !value.is_empty() && (is_shared(name) || prefixes.iter().any(|prefix| name.starts_with(prefix)))
        });
        if !prefixes.contains(&"AWS_EC2_") {
            variables.insert(METADATA_DISABLED.to_owned(), "true".to_owned());
        }
        if let Source::Profile(name) = &self.source {
            variables.insert("AWS_PROFILE".to_owned(), name.clone());
        }
        variables
    }
}

fn default_profile(options: &Options) -> Option<Profile> {
    let is_unattended =
        |profile: Profile| if profile.uses_sso() { Err(ProfileError::UnnamedSso) } else { Ok(profile) };
    match Profile::load(options, "default").and_then(is_unattended) {
        Ok(profile) => Some(profile).filter(Profile::has_credentials),
        Err(ProfileError::NotFound { .. }) => None,
        // The default profile was not chosen for Klamm, and may belong to a person who logs in to this instance, so only warn.
        Err(error) => {
            let why = error.to_string();
            tracing::warn!(why, "the default AWS profile can't be used; trying the instance's role");
            None
        }
    }
}

fn source_from_environment(options: &Options) -> Result<Option<Source>, ConfigError> {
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
        return Ok(Some(Source::Keys(AwsCredential { key_id, secret_key, token: get("AWS_SESSION_TOKEN") })));
    }
    Ok(get("AWS_WEB_IDENTITY_TOKEN_FILE").map(|_| Source::WebIdentity))
}
