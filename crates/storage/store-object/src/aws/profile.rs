//! Reads AWS profiles from `~/.aws/config` and from `~/.aws/credentials`, whose settings take precedence, and selects a profile's source
//! of credentials. Invariant: no error quotes a line, because it may hold a secret.
//!
//! `aws-config` gets only the selected settings. Given the files, it would silently drop keys that the AWS CLI reads, such as indented
//! ones, and then use the machine's identity. It would also send STS's requests to the profile's `endpoint_url`, which names the store.

use std::{collections::BTreeMap, fmt::Write as _, io::ErrorKind, path::PathBuf};

use crate::{
    environment::{Options, read_text, variable},
    error::ProfileError,
};

/// A profile with such a key is meant to have credentials, so it never yields to the machine's identity.
const SOURCE_KEY_PREFIXES: [&str; 8] = [
    "aws_access_",
    "aws_secret_",
    "aws_session_",
    "credential_",
    "role_arn",
    "source_profile",
    "sso_",
    "web_identity_",
];
const SSO_KEYS: [&str; 5] = ["sso_session", "sso_start_url", "sso_region", "sso_account_id", "sso_role_name"];

/// The settings of a section. A sub-setting is named like `s3.endpoint_url`.
#[derive(Default, Clone)]
pub(crate) struct Profile(BTreeMap<String, String>);

impl Profile {
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }
}

/// A profile's way to its credentials.
#[derive(Default)]
pub(super) struct Chain {
    /// A configuration file whose profile `step0` has only that way.
    pub(super) config: String,
    /// The prefix of the variables that its first source needs, if that is the machine.
    pub(super) machine_variables: Option<&'static str>,
    /// Whether it needs a person's login with `aws sso login`.
    pub(super) uses_sso: bool,
}

impl Chain {
    fn add(&mut self, header: &str, section: &Profile, keys: &[&str]) {
        let _ = writeln!(self.config, "[{header}]");
        for (key, value) in keys.iter().filter_map(|key| Some((key, section.get(key)?))) {
            let _ = writeln!(self.config, "{key} = {value}");
        }
    }
}

#[derive(Default)]
pub(super) struct Profiles {
    by_name: BTreeMap<String, Profile>,
    sso_sessions: BTreeMap<String, Profile>,
    /// The names of the ignored sections that lack `profile` in the configuration, or have it among the credentials.
    misplaced: Vec<String>,
    /// Whether a file could not be read, although it exists or a variable names it.
    may_be_incomplete: bool,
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
            match read_text(&path) {
                Ok(text) => {
                    let syntax_error = |line| ProfileError::Syntax { path: path.clone(), line };
                    profiles.add_sections(&parse_sections(&text).map_err(syntax_error)?, file == "config");
                    profiles.files.push(shown.to_string());
                }
                // A service often runs with a home directory that it may not enter.
                Err(error)
                    if given.is_none() && error.kind() != ErrorKind::InvalidData
                        || error.kind() == ErrorKind::NotFound =>
                {
                    profiles.files.push(format!("{shown} ({})", error.kind()));
                    profiles.may_be_incomplete |= given.is_some() || error.kind() != ErrorKind::NotFound;
                }
                Err(error) => return Err(ProfileError::Unreadable { variable: name, path, error }),
            }
        }
        Ok(profiles)
    }

    fn add_sections(&mut self, sections: &BTreeMap<String, Profile>, is_config: bool) {
        for (header, section) in sections {
            if let Some(name) = header.strip_prefix("sso-session ") {
                self.sso_sessions.insert(name.to_owned(), section.clone());
            }
            let name = match header.strip_prefix("profile ") {
                Some(name) if is_config => name.trim_matches('"'),
                None if is_config && header != "default" => {
                    self.misplaced.push(header.clone());
                    continue;
                }
                Some(name) => {
                    self.misplaced.push(name.to_owned());
                    continue;
                }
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

    /// Follows `source_profile` from a profile to the first credentials. Returns `None` if the profile names no source.
    pub(super) fn chain(&self, first: &str) -> Result<Option<Chain>, ProfileError> {
        let (mut chain, mut name) = (Chain::default(), first);
        let mut step = 0;
        loop {
            let (profile, header) = (self.get(name)?, format!("profile step{step}"));
            let has = |key| profile.get(key).is_some();
            // In a source profile, static keys take precedence over the role, so a profile can be its own source.
            if has("role_arn") && (step == 0 || !has("aws_access_key_id")) {
                if has("mfa_serial") {
                    return Err(ProfileError::Interactive(name.to_owned()));
                } else if step > self.by_name.len() {
                    return Err(ProfileError::Cycle(name.to_owned()));
                }
                chain.add(&header, profile, &["role_arn", "external_id"]);
                let session = profile.get("role_session_name").unwrap_or("klamm");
                let _ = writeln!(chain.config, "role_session_name = {session}");
                let source = (profile.get("source_profile"), profile.get("credential_source"));
                let _ = match (profile.get("web_identity_token_file"), source) {
                    (Some(file), _) => writeln!(chain.config, "web_identity_token_file = {file}"),
                    (_, (None, Some(machine @ ("Ec2InstanceMetadata" | "EcsContainer")))) => {
                        chain.machine_variables =
                            Some(if machine == "EcsContainer" { "AWS_CONTAINER_" } else { "AWS_EC2_" });
                        writeln!(chain.config, "credential_source = {machine}")
                    }
                    (_, (Some(next), None)) => {
                        (name, step) = (next, step + 1);
                        let _ = writeln!(chain.config, "source_profile = step{step}");
                        continue;
                    }
                    _ => return Err(ProfileError::RoleWithoutSource(name.to_owned())),
                };
            } else if has("aws_access_key_id") != has("aws_secret_access_key") {
                return Err(ProfileError::IncompleteKeys(name.to_owned()));
            } else if has("aws_access_key_id") {
                chain.add(
                    &header,
                    profile,
                    &["aws_access_key_id", "aws_secret_access_key", "aws_session_token"],
                );
            } else if has("credential_process") {
                // The program must not read a command's input, and its errors may contain a secret.
                let command = profile.get("credential_process").unwrap_or_default();
                let _ = writeln!(
                    chain.config,
                    "[{header}]\ncredential_process = exec </dev/null 2>/dev/null; {command}"
                );
            } else if has("sso_session") || has("sso_start_url") {
                chain.uses_sso = true;
                chain.add(&header, profile, &SSO_KEYS);
                if let Some(name) = profile.get("sso_session") {
                    let session = self
                        .sso_sessions
                        .get(name)
                        .ok_or_else(|| ProfileError::NoSsoSession(name.to_owned()))?;
                    chain.add(&format!("sso-session {name}"), session, &SSO_KEYS);
                }
            } else if has("login_session") {
                return Err(ProfileError::Interactive(name.to_owned()));
            } else if step == 0 {
                let is_attempt =
                    |key: &String| SOURCE_KEY_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
                let is_misplaced = self.misplaced.iter().any(|other| other == name);
                if self.may_be_incomplete || is_misplaced || profile.0.keys().any(is_attempt) {
                    return Err(ProfileError::Incomplete {
                        name: name.to_owned(),
                        files: self.files.clone(),
                    });
                }
                return Ok(None);
            } else {
                return Err(ProfileError::RoleWithoutSource(first.to_owned()));
            }
            return Ok(Some(chain));
        }
    }
}

/// Parses a file into its sections, keyed by header. The error is the number of the first invalid line.
fn parse_sections(text: &str) -> Result<BTreeMap<String, Profile>, usize> {
    let mut sections = BTreeMap::<String, Profile>::new();
    let mut header = None::<String>;
    // The previous setting and its indentation, if it had no value. Lines that are indented further are its sub-settings.
    let mut parent = None::<(String, usize)>;
    for (index, raw) in text.lines().enumerate() {
        let comment = [" #", " ;", "\t#", "\t;"].into_iter().filter_map(|mark| raw.find(mark)).min();
        let line = raw[..comment.unwrap_or(raw.len())].trim();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let name = name.split_whitespace().collect::<Vec<_>>().join(" ");
            sections.entry(name.clone()).or_default();
            (header, parent) = (Some(name), None);
            continue;
        }
        let section = header.as_ref().and_then(|header| sections.get_mut(header)).ok_or(index + 1)?;
        let (key, value) = line.split_once(['=', ':']).ok_or(index + 1)?;
        let (mut key, indentation) = (key.trim().to_ascii_lowercase(), raw.len() - raw.trim_start().len());
        match &parent {
            Some((name, outer)) if indentation > *outer => key = format!("{name}.{key}"),
            _ => parent = value.is_empty().then(|| (key.clone(), indentation)),
        }
        section.0.insert(key, value.trim().to_owned());
    }
    Ok(sections)
}
