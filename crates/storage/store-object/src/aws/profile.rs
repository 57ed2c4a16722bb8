//! Reads AWS profiles from `~/.aws/config` and from `~/.aws/credentials`, whose settings take precedence. The format is INI with indented
//! sub-settings. Invariant: no error quotes a line, because it may hold a secret.

use std::{collections::BTreeMap, io::ErrorKind, path::PathBuf};

use object_store::aws::AwsCredential;

use super::{CredentialSource, Role};
use crate::{
    environment::{Options, variable},
    error::ProfileError,
};

/// The settings of a section. A sub-setting is named like `s3.endpoint_url`.
#[derive(Default, Clone)]
pub(crate) struct Profile(BTreeMap<String, String>);

impl Profile {
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }
}

#[derive(Default)]
pub(super) struct Profiles {
    by_name: BTreeMap<String, Profile>,
    /// The files that were tried, for error messages.
    files: Vec<String>,
}

impl Profiles {
    /// Returns each file's variable, default name and path.
    pub(super) fn paths(options: &Options) -> impl Iterator<Item = (&'static str, &'static str, PathBuf)> {
        let files = [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")];
        files.into_iter().filter_map(|(name, file)| {
            let path = variable(options, &[name]).map_or_else(|| format!("~/.aws/{file}"), str::to_owned);
            let path = match path.strip_prefix("~/") {
                Some(rest) => PathBuf::from(variable(options, &["HOME"])?).join(rest),
                None => PathBuf::from(&path),
            };
            Some((name, file, path))
        })
    }

    pub(super) fn load(options: &Options) -> Result<Self, ProfileError> {
        let mut profiles = Self::default();
        for (name, file, path) in Self::paths(options) {
            let given = variable(options, &[name]);
            let shown = path.display();
            match klamm_env::read_config_file(&path) {
                Ok(text) => {
                    let syntax_error = |line| ProfileError::Syntax { path: path.clone(), line };
                    profiles.add_sections(&parse_sections(&text).map_err(syntax_error)?, file == "config");
                    profiles.files.push(shown.to_string());
                }
                // A service often runs with a home directory that it may not enter.
                Err(error) if given.is_none() || error.kind() == ErrorKind::NotFound => {
                    profiles.files.push(format!("{shown} ({})", error.kind()));
                }
                Err(error) => return Err(ProfileError::Unreadable { variable: name, path, error }),
            }
        }
        Ok(profiles)
    }

    fn add_sections(&mut self, sections: &BTreeMap<String, Profile>, is_config: bool) {
        for (header, section) in sections {
            let name = match header.strip_prefix("profile ") {
                Some(name) if is_config => name.trim_matches('"'),
                None if is_config && header != "default" => continue,
                _ => header.as_str(),
            };
            let services = section.get("services").and_then(|name| sections.get(&format!("services {name}")));
            let profile = self.by_name.entry(name.to_owned()).or_default();
            profile.0.extend(section.0.clone());
            profile.0.extend(services.cloned().unwrap_or_default().0);
        }
    }

    pub(super) fn get(&self, name: &str) -> Result<&Profile, ProfileError> {
        let not_found = || ProfileError::NotFound { name: name.to_owned(), files: self.files.clone() };
        self.by_name.get(name).ok_or_else(not_found)
    }

    /// Returns a profile's source of credentials, if it has one.
    pub(super) fn source(&self, name: &str) -> Result<Option<CredentialSource>, ProfileError> {
        self.source_at_depth(name, 0)
    }

    /// Resolves a profile's source of credentials. `depth` is the number of `source_profile` links that were followed to reach it.
    fn source_at_depth(&self, name: &str, depth: usize) -> Result<Option<CredentialSource>, ProfileError> {
        let profile = self.get(name)?;
        let get = |key: &str| profile.get(key).map(str::to_owned);
        let interactive = |needs| ProfileError::Interactive { name: name.to_owned(), needs };
        if depth > self.by_name.len() {
            return Err(ProfileError::Cycle(name.to_owned()));
        }
        // In a source profile, static keys take precedence over the role, so a profile can be its own source.
        if let Some(arn) = get("role_arn").filter(|_| depth == 0 || get("aws_access_key_id").is_none()) {
            if get("mfa_serial").is_some() {
                return Err(interactive("an MFA code"));
            }
            let (session_name, external_id) = (get("role_session_name"), get("external_id"));
            let role = Role { arn, session_name, external_id, duration_s: get("duration_seconds") };
            if let Some(token_file) = get("web_identity_token_file") {
                return Ok(Some(CredentialSource::WebIdentity { role, token_file }));
            }
            let source = match (profile.get("source_profile"), profile.get("credential_source")) {
                (Some(other), None) => self.source_at_depth(other, depth + 1)?,
                (None, Some("Ec2InstanceMetadata")) => Some(CredentialSource::Instance),
                (None, Some("EcsContainer")) => Some(CredentialSource::Container),
                _ => None,
            };
            let source = source.ok_or_else(|| ProfileError::RoleWithoutSource(name.to_owned()))?;
            return Ok(Some(CredentialSource::AssumeRole { role, source: Box::new(source) }));
        }
        match (get("aws_access_key_id"), get("aws_secret_access_key"), profile.get("credential_process")) {
            (Some(key_id), Some(secret_key), _) => Ok(Some(CredentialSource::Keys(AwsCredential {
                key_id,
                secret_key,
                token: get("aws_session_token"),
            }))),
            (Some(_), None, _) | (None, Some(_), _) => Err(ProfileError::IncompleteKeys(name.to_owned())),
            (None, None, Some(command)) => {
                let mut words = shlex::split(command).unwrap_or_default().into_iter();
                let program = words.next().ok_or_else(|| ProfileError::UnclosedQuote(name.to_owned()))?;
                Ok(Some(CredentialSource::Process { program, arguments: words.collect() }))
            }
            _ if ["sso_session", "sso_start_url", "login_session"]
                .into_iter()
                .any(|key| get(key).is_some()) =>
            {
                Err(interactive("a login in a browser"))
            }
            _ => Ok(None),
        }
    }
}

/// Parses a file into its sections, keyed by header. The error is the number of the first invalid line.
fn parse_sections(text: &str) -> Result<BTreeMap<String, Profile>, usize> {
    let mut parse_sections = BTreeMap::<String, Profile>::new();
    let mut header = None::<String>;
    // The previous setting and its indentation, if it had no value. Lines that are indented further are its sub-settings.
    let mut parent = None::<(String, usize)>;
    for (index, raw) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        let comment = [" #", " ;", "\t#", "\t;"].into_iter().filter_map(|mark| raw.find(mark)).min();
        let line = raw[..comment.unwrap_or(raw.len())].trim();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let name = name.split_whitespace().collect::<Vec<_>>().join(" ");
            parse_sections.entry(name.clone()).or_default();
            (header, parent) = (Some(name), None);
            continue;
        }
        let section = header.as_ref().and_then(|header| parse_sections.get_mut(header)).ok_or(index + 1)?;
        let (key, value) = line.split_once(['=', ':']).ok_or(index + 1)?;
        let (mut key, indentation) = (key.trim().to_ascii_lowercase(), raw.len() - raw.trim_start().len());
        match &parent {
            Some((name, outer)) if indentation > *outer => key = format!("{name}.{key}"),
            _ => parent = value.is_empty().then(|| (key.clone(), indentation)),
        }
        section.0.insert(key, value.trim().to_owned());
    }
    Ok(parse_sections)
}
