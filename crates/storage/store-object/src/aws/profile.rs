//! Reads AWS's profile files, and parses them with `aws-config`.

use std::{io::ErrorKind, path::PathBuf};

use aws_config::profile::ProfileSet;
use aws_runtime::env_config::{
    file::{EnvConfigFileKind, EnvConfigFiles},
    property::PropertiesKey,
};
use aws_types::os_shim_internal::{Env, Fs};
use futures_util::FutureExt as _;

use crate::{
    environment::{Options, variable},
    error::ProfileError,
};

/// The settings by which a profile names a source of credentials.
const SOURCE_KEYS: [&str; 5] =
    ["aws_access_key_id", "credential_process", "role_arn", "sso_session", "sso_start_url"];

/// One profile, with the files' contents at the time when it was read.
#[derive(Clone)]
pub(crate) struct Profile {
    pub(super) name: String,
    pub(super) files: EnvConfigFiles,
    sections: ProfileSet,
}

impl Profile {
    /// Returns each file's variable, kind and path.
    pub(super) fn paths(
        options: &Options,
    ) -> impl Iterator<Item = (&'static str, EnvConfigFileKind, PathBuf)> {
        let files = [
            ("AWS_CONFIG_FILE", EnvConfigFileKind::Config, "~/.aws/config"),
            ("AWS_SHARED_CREDENTIALS_FILE", EnvConfigFileKind::Credentials, "~/.aws/credentials"),
        ];
        files.into_iter().filter_map(|(name, kind, default)| {
            let path = variable(options, &[name]).unwrap_or(default);
            let path = match path.strip_prefix("~/") {
                Some(rest) => PathBuf::from(variable(options, &["HOME"])?).join(rest),
                None => PathBuf::from(path),
            };
            Some((name, kind, path))
        })
    }

    pub(super) fn load(options: &Options, name: &str) -> Result<Self, ProfileError> {
        let (mut files, mut tried) = (no_files(), Vec::new());
        for (variable_name, kind, path) in Self::paths(options) {
            match klamm_env::read_config_file(&path)
                .and_then(|text| Ok(klamm_text_files::decode(text.as_bytes())?))
            {
                Ok(text) => {
                    files = files.with_contents(kind, text);
                    tried.push(path.display().to_string());
                }
                // A service often runs with a home directory that it may not enter.
                Err(error)
                    if variable(options, &[variable_name]).is_none()
                        || error.kind() == ErrorKind::NotFound =>
                {
                    tried.push(format!("{} ({})", path.display(), error.kind()));
                }
                Err(error) => return Err(ProfileError::Unreadable { variable: variable_name, path, error }),
            }
        }
        let files = files.build();
        let (fs, env) = (Fs::from_slice(&[]), Env::from_slice(&[]));
        let sections =
            aws_config::profile::load(&fs, &env, &files, Some(name.to_owned().into())).now_or_never();
        let profile =
            Self { name: name.to_owned(), sections: sections.expect("it parses text in memory")?, files };
        if profile.sections.get_profile(name).is_none() {
            Err(ProfileError::NotFound { name: profile.name, files: tried })
        } else if profile
            .get("role_arn")
            .and(profile.get("mfa_serial"))
            .or(profile.get("login_session"))
            .is_some()
        {
            Err(ProfileError::Interactive(profile.name))
        } else if profile.get("aws_access_key_id").is_some() != profile.get("aws_secret_access_key").is_some()
        {
            Err(ProfileError::IncompleteKeys(profile.name))
        } else {
            Ok(profile)
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.sections.get(key).filter(|value| !value.is_empty())
    }

    pub(super) fn has_credentials(&self) -> bool {
        SOURCE_KEYS.iter().any(|key| self.get(key).is_some())
    }

    /// Whether this profile, or one that it may take its credentials from, assumes a role with the machine's identity.
    pub(super) fn uses_machine(&self) -> bool {
        let mut profiles = self.sections.profiles().filter_map(|name| self.sections.get_profile(name));
        self.get("role_arn").is_some() && profiles.any(|profile| profile.get("credential_source").is_some())
    }

    /// Whether it needs a person's login with `aws sso login`.
    pub(super) fn uses_sso(&self) -> bool {
        self.get("sso_session").or(self.get("sso_start_url")).is_some()
    }

    /// The endpoint for S3: that of the profile's section `services`, of its setting `s3`, or for all services.
    pub(crate) fn s3_endpoint(&self) -> Option<&str> {
        let of_services = self.get("services").and_then(|section| {
            let key =
                PropertiesKey::builder().section_key("services").section_name(section).property_name("s3");
            self.sections.other_sections().get(&key.sub_property_name("endpoint_url").build().ok()?)
        });
        let mut nested =
            self.get("s3").into_iter().flat_map(str::lines).filter_map(|line| line.split_once('='));
        let nested = nested.find(|(key, _)| key.trim() == "endpoint_url").map(|(_, url)| url.trim());
        of_services.map(String::as_str).or(nested).or(self.get("endpoint_url"))
    }
}

/// Starts a list of files that has no profile.
pub(super) fn no_files() -> aws_runtime::env_config::file::Builder {
    EnvConfigFiles::builder().with_contents(EnvConfigFileKind::Config, "")
}
