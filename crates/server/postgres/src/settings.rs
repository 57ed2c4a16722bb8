//! The fixed settings of every connection, and the warnings and errors for clients that request other values. No I/O.

use std::collections::BTreeMap;

use pgwire::error::PgWireResult;

use crate::wire::user_error;

/// The PostgreSQL version whose system tables are emulated.
pub(crate) const EMULATED_VERSION: &str = "16.6";

const UTC_REMEDY: &str = "times are in UTC; use AT TIME ZONE";

/// The settings that are reported to a client at login, and that it can `SHOW`. None of them can be changed.
pub(crate) const REPORTED_SETTINGS: [(&str, &str); 16] = [
    ("server_version", EMULATED_VERSION),
    ("server_version_num", "160006"),
    ("server_encoding", "UTF8"),
    ("client_encoding", "UTF8"),
    ("DateStyle", "ISO, MDY"),
    ("IntervalStyle", "postgres"),
    ("TimeZone", "UTC"),
    ("integer_datetimes", "on"),
    ("standard_conforming_strings", "on"),
    ("search_path", "public"),
    ("transaction_isolation", "read committed"),
    ("default_transaction_isolation", "read committed"),
    ("default_table_access_method", "delta"),
    ("max_index_keys", "32"),
    ("jit", "off"),
    ("max_identifier_length", "200"),
];

pub(crate) fn is_utf8(encoding: &str) -> bool {
    matches!(&*encoding.to_lowercase().replace(['-', '_', '\''], ""), "utf8" | "unicode" | "sqlascii")
}

/// `zone` is in lower case.
fn is_utc(zone: &str) -> bool {
    let zone = zone
        .trim_matches(['\'', '"'])
        .trim_start_matches("etc/")
        .trim_start_matches("utc")
        .trim_start_matches("gmt");
    zone.trim_matches(['+', '-', '0', ':']).is_empty()
        || ["z", "zulu", "uct", "universal", "local"].contains(&zone)
}

/// Returns the settings among the parameters of a login, and in their `options`.
pub(crate) fn of_login(parameters: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
    let options = parameters.get("options").into_iter().flat_map(|options| options.split_whitespace());
    options
        .filter_map(|option| option.trim_start_matches("-c").trim_start_matches("--").split_once('='))
        .chain(parameters.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

/// Fails for a setting with which statements would mean other tables or values.
pub(crate) fn check(name: &str, value: &str) -> PgWireResult<()> {
    let value = value.to_lowercase();
    let has = |known: &[&str]| value.split([',', ' ', '\'', '"']).any(|word| known.contains(&word));
    let reason = match &*name.to_lowercase() {
        _ if has(&["default"]) => return Ok(()),
        "search_path" | "schema" if !has(&["public"]) => "there is only the schema public",
        "datestyle" if has(&["dmy", "ymd", "euro", "european", "german"]) => {
            "write dates as in 2026-01-31, or use to_date"
        }
        "timezone" if !is_utc(&value) => UTC_REMEDY,
        "standard_conforming_strings" if has(&["off", "false", "no", "0"]) => "write E'…' for escapes",
        _ => return Ok(()),
    };
    Err(user_error("0A000", format!("{name} can't be set to {value}: {reason}")))
}

/// Returns a warning if setting `name` to `value` would change how PostgreSQL presents values. Klamm does not apply such a setting.
pub(crate) fn unapplied_warning(name: &str, value: &str) -> Option<String> {
    let normalized = value.trim_matches(['\'', '"']).to_lowercase();
    let remedy = match &*name.to_lowercase() {
        _ if normalized == "default" => return None,
        "timezone" if !is_utc(&normalized) => UTC_REMEDY,
        "client_encoding" | "names" if !is_utf8(&normalized) => "texts are in UTF8",
        "datestyle" if !normalized.starts_with("iso") => "dates are in ISO 8601; use to_char and to_date",
        _ => return None,
    };
    Some(format!("{name} is not set to {value}: {remedy}"))
}
