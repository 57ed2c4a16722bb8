//! The format and the encoding of a configuration file.

use std::{ffi::OsStr, io, path::Path};

use encoding_rs::{UTF_8, mem::decode_latin1};
use klamm_text_files::{DecodeError, EncodingError};

use super::{FILE_BYTES_MAX, FILE_TOO_LARGE_ADVICE, SETTINGS_MAX, find_key};
use crate::config::{ConfigError, Setting, Source, kafka::properties};

/// The format of a configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Klamm's keys in TOML.
    Toml,
    /// Klamm's keys in YAML.
    Yaml,
    /// Kafka's `server.properties`, which may have Klamm's keys too.
    Properties,
}

impl Format {
    /// Detects the format from the file's extension, or else from its text. A `.properties` file that contains Klamm's TOML is read as
    /// TOML.
    pub fn of(path: &Path, text: &str) -> Self {
        match path.extension().and_then(OsStr::to_str).map(str::to_ascii_lowercase).as_deref() {
            Some("toml") => Self::Toml,
            Some("yaml" | "yml") => Self::Yaml,
            Some("properties") if is_klamm_toml(path, text) => Self::Toml,
            Some("properties") => Self::Properties,
            _ => Self::detect_from_text(path, text),
        }
    }

    /// Detects the format from the text alone. Any text is valid as properties, so a file that looks like TOML or YAML is treated as such
    /// even if it is malformed, and gets that parser's errors.
    fn detect_from_text(path: &Path, text: &str) -> Self {
        let mut lines = text.split(['\n', '\r']).map(str::trim);
        let first = lines.find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default();
        let is_yaml = first.starts_with(['-', '%', '{'])
            || first.split_whitespace().next().is_some_and(|word| word.ends_with(':') && !word.contains('='));
        let looks_like_toml = |Setting { key, value, .. }: &Setting| {
            // A JAAS line whose continuation backslash is missing has quotes too, but its key has no dot.
            let is_klamm_key = key.contains('.') || crate::config::Key::named(key).is_some();
            key.starts_with(['[', '"', '\'']) || is_klamm_key && value.starts_with(['"', '\''])
        };
        match () {
            () if toml::de::DeTable::parse(text).is_ok() => Self::Toml,
            () if is_yaml => Self::Yaml,
            () if properties::read(path, text).iter().any(looks_like_toml) => Self::Toml,
            () => Self::Properties,
        }
    }
}

/// Whether the text is TOML with Klamm's keys, and has quotes or tables that a properties parser would take literally.
fn is_klamm_toml(path: &Path, text: &str) -> bool {
    let Ok(settings) = super::toml::read(path, text) else { return false };
    let has_toml_syntax = |setting: &Setting| {
        setting.key.starts_with(['[', '"', '\'']) || setting.value.starts_with(['"', '\''])
    };
    // If `data` is set, a misspelled key must not cause a fallback to properties, which would select another data directory.
    let has_klamm_keys = settings.iter().all(|setting| find_key(&setting.key).is_some())
        || settings.iter().any(|setting| setting.key == "data");
    has_klamm_keys && properties::read(path, text).iter().any(has_toml_syntax)
}

fn file_too_large_error(path: &Path) -> ConfigError {
    let problem =
        format!("the file is larger than the limit of {} MiB; {FILE_TOO_LARGE_ADVICE}", FILE_BYTES_MAX >> 20);
    ConfigError::unreadable(path, problem)
}

impl ConfigError {
    /// Creates the error for a failed read of a configuration file.
    pub fn from_io(path: &Path, error: &io::Error) -> Self {
        match error.kind() {
            // The general size limit for input files is higher than that for configuration files, so report the lower one.
            io::ErrorKind::FileTooLarge => file_too_large_error(path),
            _ => Self::unreadable(path, error),
        }
    }
}

/// Decodes a configuration file: UTF-8, or UTF-16 with a byte order mark. A properties file that is neither is read as Latin-1, as in
/// Kafka.
///
/// # Errors
/// If the bytes are not such text, if they exceed 4 MiB or 10,000 properties, or if Kafka would decode a security setting in a properties
/// file differently.
pub fn decode(path: &Path, bytes: &[u8]) -> Result<String, ConfigError> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err(file_too_large_error(path));
    }
    let is_properties = |text: &str| Format::of(path, text) == Format::Properties;
    let text = match klamm_text_files::decode(bytes) {
        Ok(text) => text,
        Err(DecodeError { line, cause }) => {
            let latin1 = decode_latin1(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes));
            if cause != EncodingError::Malformed(UTF_8) || latin1.contains('\0') || !is_properties(&latin1) {
                let source = Source::File { path: path.to_owned(), line };
                return Err(ConfigError::Syntax {
                    source,
                    problem: format!("it {cause}; save the file as UTF-8"),
                });
            }
            return check_settings_count(path, &latin1).map(|()| latin1.into_owned());
        }
    };
    if is_properties(&text) {
        check_settings_count(path, &text)?;
        if str::from_utf8(bytes).is_ok() {
            properties::check_utf8(path, &text)
                .map_err(|(source, problem)| ConfigError::Syntax { source, problem })?;
        }
    }
    Ok(text)
}

fn check_settings_count(path: &Path, properties: &str) -> Result<(), ConfigError> {
    let Some(excess) = properties::read(path, properties).into_iter().nth(SETTINGS_MAX) else {
        return Ok(());
    };
    let problem = format!("the file has more than {SETTINGS_MAX} settings; {FILE_TOO_LARGE_ADVICE}");
    Err(ConfigError::Syntax { source: excess.source, problem })
}
