//! Classifies PostgreSQL's errors as permanent or transient, and adds advice for the user.

use std::{error::Error as _, io};

use klamm_store_remote::Failure;
use tokio_postgres::{Error, error::SqlState};

/// For each SQLSTATE or prefix of one: whether the error is permanent, and advice for the user. The first match is used.
const SQL_STATE_ADVICE: &[(&str, bool, &str)] = &[
    ("28", true, "set the right user and password (or sslcert) in the URL, and allow them in pg_hba.conf"),
    ("3D", true, "create the database"),
    (
        "42501",
        true,
        "grant the user its privileges: GRANT CREATE ON DATABASE, or ALL on the schema and its tables",
    ),
    ("42P01", true, "start Klamm again, which creates missing tables, or restore a backup"),
    ("42", true, ""),
    ("22", true, ""),
    ("54", true, ""),
    // Raised by Klamm's own checks, such as `require_syncs_sql`.
    ("P0001", true, ""),
    ("53100", false, "free space on the server's disk"),
    ("53300", false, "raise max_connections of the server, or lower connections in the URL"),
];

/// The messages of PgBouncer's permanent errors, each with advice. PgBouncer uses one SQLSTATE for all its own errors, so they are matched
/// by text.
const PGBOUNCER_PERMANENT_ERRORS: &[(&str, &str)] = &[
    ("statement pooling", "set the pooler's pool_mode to transaction or session"),
    ("authentication failed", "set the right user and password in the URL, and in the pooler"),
    ("no such database", "name a database of the pooler"),
    ("unsupported startup parameter", "remove it from the URL"),
];

/// Converts a client error into a one-line error that starts with the server's URL and ends with any advice.
pub(crate) fn failure(display_url: &str, error: &Error) -> Failure {
    let (message, refused, advice) = classify_with_advice(error);
    let separator = if advice.is_empty() { "" } else { "; " };
    Failure { text: format!("{display_url}: {message}{separator}{advice}").replace('\n', " "), refused }
}

fn classify_with_advice(error: &Error) -> (String, bool, &'static str) {
    if let Some(db_error) = error.as_db_error() {
        if let Some((_, advice)) =
            PGBOUNCER_PERMANENT_ERRORS.iter().find(|(words, _)| db_error.message().contains(words))
            && *db_error.code() == SqlState::PROTOCOL_VIOLATION
        {
            return (db_error.message().to_owned(), true, advice);
        }
        let state = SQL_STATE_ADVICE.iter().find(|(state, ..)| db_error.code().code().starts_with(state));
        let (_, refused, advice) = state.unwrap_or(&("", false, ""));
        return (db_error.message().to_owned(), *refused, advice);
    }
    let Some(cause) = error.source() else { return (error.to_string(), false, "") };
    let message = format!("{error}: {cause}");
    match cause.downcast_ref::<io::Error>().map(io::Error::kind) {
        Some(io::ErrorKind::ConnectionRefused) => (message, false, "start the server, or correct the URL"),
        // The TLS handshake rejected a certificate.
        Some(io::ErrorKind::InvalidData) => {
            (message, true, "correct sslmode, sslrootcert or sslcert in the URL, or the server's certificate")
        }
        Some(_) => (message, false, ""),
        // A mismatch that a retry can't fix: the server has no TLS, or wants a password that the URL lacks.
        None => (message, true, "correct the URL, or the server's configuration"),
    }
}
