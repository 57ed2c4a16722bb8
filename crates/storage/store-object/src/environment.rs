//! The environment variables that object stores read. Invariant: [`reads_variable`] accepts every name that is looked up.

use std::collections::BTreeMap;

use crate::error::ConfigError;

/// The environment as it was handed in.
pub(crate) type Options = BTreeMap<String, String>;

const PREFIXES: [&str; 3] = ["AWS_", "AZURE_", "GOOGLE_"];
const NAMES: [&str; 7] = [
    "HOME",
    "HTTPS_PROXY",
    "https_proxy",
    "IDENTITY_ENDPOINT",
    "NO_PROXY",
    "no_proxy",
    "STORAGE_EMULATOR_HOST",
];

/// Whether a variable of the environment belongs in the options of [`open`](crate::open).
pub fn reads_variable(name: &str) -> bool {
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The value of the first variable that is set to something.
pub(crate) fn variable<'a>(options: &'a Options, names: &[&str]) -> Option<&'a str> {
    debug_assert!(names.iter().all(|name| reads_variable(name)), "callers filter out one of {names:?}");
    names.iter().find_map(|name| options.get(*name).map(String::as_str).filter(|value| !value.is_empty()))
}

/// A boolean variable; false if it is not set.
pub(crate) fn flag(options: &Options, name: &'static str) -> Result<bool, ConfigError> {
    match variable(options, &[name]).map(str::to_ascii_lowercase).as_deref() {
        Some("true" | "1" | "on" | "yes" | "y") => Ok(true),
        Some("false" | "0" | "off" | "no" | "n") | None => Ok(false),
        Some(_) => Err(ConfigError::NotBoolean(name)),
    }
}

/// The settings that a table's variables stand for.
pub(crate) fn settings<'a, K: Copy>(options: &'a Options, table: &[(&str, K)]) -> Vec<(K, &'a str)> {
    table.iter().filter_map(|(name, key)| Some((*key, variable(options, &[name])?))).collect()
}
