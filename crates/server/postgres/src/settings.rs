//! The fixed settings of every connection, and the warnings for clients that request other values. No I/O.

/// The PostgreSQL version whose system tables are emulated.
pub(crate) const EMULATED_VERSION: &str = "16.6";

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

/// Returns a warning if setting `name` to `value` would change how PostgreSQL presents values. Klamm does not apply such a setting.
pub(crate) fn unapplied_warning(name: &str, value: &str) -> Option<String> {
    let normalized = value.trim_matches(['\'', '"']).to_lowercase();
    let zone = normalized.trim_start_matches("etc/").trim_start_matches("utc").trim_start_matches("gmt");
    let is_utc = zone.trim_matches(['+', '-', '0', ':']).is_empty()
        || ["z", "zulu", "uct", "universal", "local"].contains(&zone);
    let remedy = match &*name.to_lowercase() {
        _ if normalized == "default" => return None,
        "timezone" if !is_utc => "times are in UTC; use AT TIME ZONE",
        "client_encoding" | "names" if !is_utf8(&normalized) => "texts are in UTF8",
        "datestyle" if !normalized.starts_with("iso") || normalized.contains("dmy") => {
            "dates are in ISO 8601; use to_char and to_date"
        }
        _ => return None,
    };
    Some(format!("{name} is not set to {value}: {remedy}"))
}
