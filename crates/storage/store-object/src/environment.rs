//! The environment variables that object stores read. Invariant: [`reads_variable`] accepts every name that is looked up.

use std::{collections::BTreeMap, io, path::Path};

use crate::error::ConfigError;

/// The environment variables that the caller passed in, by name.
pub(crate) type Options = BTreeMap<String, String>;

const VARIABLE_PREFIXES: [&str; 3] = ["AWS_", "AZURE_", "GOOGLE_"];
const VARIABLE_NAMES: [&str; 7] = [
    "HOME",
    "HTTPS_PROXY",
    "https_proxy",
    "IDENTITY_ENDPOINT",
    "NO_PROXY",
    "no_proxy",
    "STORAGE_EMULATOR_HOST",
];

/// Returns whether an environment variable should be passed in the options of [`open`](crate::open).
pub fn reads_variable(name: &str) -> bool {
    VARIABLE_NAMES.contains(&name) || VARIABLE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the value of the first of `names` that is set and not empty.
pub(crate) fn variable<'a>(options: &'a Options, names: &[&str]) -> Option<&'a str> {
    debug_assert!(names.iter().all(|name| reads_variable(name)), "callers filter out one of {names:?}");
    names.iter().find_map(|name| options.get(*name).map(String::as_str).filter(|value| !value.is_empty()))
}

/// Parses a boolean variable. Returns false if it is not set.
pub(crate) fn flag(options: &Options, name: &'static str) -> Result<bool, ConfigError> {
    match variable(options, &[name]).map(str::to_ascii_lowercase).as_deref() {
        Some("true" | "1" | "on" | "yes" | "y") => Ok(true),
        Some("false" | "0" | "off" | "no" | "n") | None => Ok(false),
        Some(_) => Err(ConfigError::NotBoolean(name)),
    }
}

/// Returns the library's configuration key and the value for each variable in `table` that is set.
pub(crate) fn settings<'a, K: Copy>(options: &'a Options, table: &[(&str, K)]) -> Vec<(K, &'a str)> {
    table.iter().filter_map(|(name, key)| Some((*key, variable(options, &[name])?))).collect()
}

/// Reads a file that a variable names. It blocks.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    Ok(klamm_text_files::decode(&klamm_env::read_input(path)?)?)
}
