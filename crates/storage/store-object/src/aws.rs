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

use self::{
    profile::{Profile, Profiles},
    provider::SdkProvider,
};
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

/// The source of credentials that the environment selects, and the profile whose other settings apply. That is empty if none is used.
pub(crate) struct Selection {
    source: Source,
    pub(crate) profile: Profile,
}

/// Returns the DNS domain of a region's AWS services.
pub(crate) fn dns_domain_of_region(region: &str) -> &'static str {
    if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" }
}

impl Selection {
    pub(crate) fn new(options: &Options) -> Result<Self, ConfigError> {
        if let Some(source) = source_from_environment(options)? {
            return Ok(Self { source, profile: Profile::default() });
        }
        let is_container = variable(options, &CONTAINER_VARIABLES).is_some();
        let (profile, name) = match variable(options, &["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]) {
            Some(name) => {
                let profiles = Profiles::load(options)?;
                (profiles.get(name)?.clone(), profiles.chain(name)?.map(|_| name))
            }
            None if is_container => Default::default(),
            None => default_profile(options)?.map(|profile| (profile, Some("default"))).unwrap_or_default(),
        };
        let source = match name {
            Some(name) => Source::Profile(name.to_owned()),
            None if is_container => Source::Container,
            None if flag(options, METADATA_DISABLED)? => return Err(ConfigError::NoCredentials),
            None => Source::Instance,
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
        variable(options, variables).or_else(|| self.profile.get(key))
    }

    /// Creates the provider, which makes no request yet. That of a profile follows the changes of the profile's files.
    pub(crate) fn provider(
        &self,
        options: &Options,
        region: &str,
        http: reqwest::Client,
    ) -> Result<AwsCredentialProvider, ConfigError> {
        let (paths, options, region) =
            (Profiles::paths(options).map(|(.., path)| path).collect(), options.clone(), region.to_owned());
        let sdk = {
            let options = options.clone();
            move |prefixes: &[&str], config: String| -> AwsCredentialProvider {
                Arc::new(SdkProvider::new(
                    visible_variables(&options, prefixes),
                    config,
                    region.clone(),
                    http.clone(),
                ))
            }
        };
        let provider = match &self.source {
            Source::Keys(AwsCredential { key_id, secret_key, token }) => {
                let keys = AwsCredential {
                    key_id: key_id.clone(),
                    secret_key: secret_key.clone(),
                    token: token.clone(),
                };
                return Ok(Arc::new(StaticCredentialProvider::new(keys)));
            }
            Source::WebIdentity => sdk(&["AWS_WEB_IDENTITY_", "AWS_ROLE_"], String::new()),
            Source::Container => sdk(&["AWS_CONTAINER_"], String::new()),
            Source::Instance => sdk(&["AWS_EC2_"], String::new()),
            Source::Profile(name) => {
                let name = name.clone();
                follow_files(paths, move || {
                    // A profile that has lost its keys must not fall back to the machine's identity.
                    let chain = Profiles::load(&options)?
                        .chain(&name)?
                        .ok_or_else(|| ProfileError::Emptied(name.clone()))?;
                    if chain.machine_variables == Some("AWS_EC2_") && flag(&options, METADATA_DISABLED)? {
                        return Err(ConfigError::NoCredentials);
                    }
                    Ok(sdk(chain.machine_variables.as_slice(), chain.config))
                })?
            }
        };
        Ok(with_fallback(&provider))
    }
}

/// Returns the variables for `aws-config`: those with the `prefixes` of one source, and those that all sources share.
fn visible_variables(options: &Options, prefixes: &[&str]) -> Options {
    // `AWS_ENDPOINT_URL` names the store, which must not receive the secrets for STS.
    let shared = ["HOME", "AWS_ENDPOINT_URL_"];
    let mut variables = options.clone();
    variables.retain(|name, value| {
        !value.is_empty() && prefixes.iter().chain(&shared).any(|prefix| name.starts_with(prefix))
    });
    if !prefixes.contains(&"AWS_EC2_") {
        variables.insert(METADATA_DISABLED.to_owned(), "true".to_owned());
    }
    variables.insert("AWS_PROFILE".to_owned(), "step0".to_owned());
    variables
}

/// Returns the default profile, if it has credentials that need no person. One that does may belong to someone who logs in to this
/// instance, so it does not replace the instance's role.
fn default_profile(options: &Options) -> Result<Option<Profile>, ProfileError> {
    let profiles = Profiles::load(options)?;
    let Ok(profile) = profiles.get("default") else { return Ok(None) };
    let why = match profiles.chain("default") {
        Ok(Some(chain)) if chain.uses_sso => ProfileError::UnnamedSso,
        Err(error @ (ProfileError::Interactive(_) | ProfileError::NoSsoSession(_))) => error,
        chain => return Ok(chain?.map(|_| profile.clone())),
    };
    tracing::warn!(
        why = why.to_string(),
        "the default AWS profile can't be used; trying the instance's role"
    );
    Ok(None)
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
