//! What PostgreSQL's errors mean for a call, and what to do about them.

use std::{error::Error as _, io};

use klamm_store_remote::Failure;
use tokio_postgres::{Error, error::SqlState};

/// By SQLSTATE, or the beginning of one: whether the server will say the same again, and what to do. The first that fits counts.
const STATES: &[(&str, bool, &str)] = &[
    ("28", true, "set the right user and password (or sslcert) in the URL, and allow them in pg_hba.conf"),
    ("3D", true, "create the database"),
    (
        "42501",
        true,
        "give the user its rights: GRANT CREATE ON DATABASE, or ALL on the schema and its tables",
    ),
    ("42P01", true, "start Klamm again, which creates missing tables, or restore a backup"),
    ("42", true, ""),
    ("22", true, ""),
    ("54", true, ""),
    // Raised by our own checks.
    ("P0001", true, ""),
    ("53100", false, "free space on the server's disk"),
    ("53300", false, "raise max_connections of the server, or lower connections in the URL"),
];

/// PgBouncer has one SQLSTATE for its own errors. Those with these words are final, and this is what to do.
const POOLER_REFUSALS: &[(&str, &str)] = &[
    ("statement pooling", "set the pooler's pool_mode to transaction or session"),
    ("authentication failed", "set the right user and password in the URL, and in the pooler"),
    ("no such database", "name a database of the pooler"),
    ("unsupported startup parameter", "remove it from the URL"),
];

/// A failure at a place.
pub(crate) fn failure(place: &str, error: &Error) -> Failure {
    let (what, refused, advice) = explain(error);
    let stop = if advice.is_empty() { "" } else { "; " };
    Failure { text: format!("{place}: {what}{stop}{advice}").replace('\n', " "), refused }
}

fn explain(error: &Error) -> (String, bool, &'static str) {
    if let Some(told) = error.as_db_error() {
        if let Some((_, advice)) = POOLER_REFUSALS.iter().find(|(words, _)| told.message().contains(words))
            && *told.code() == SqlState::PROTOCOL_VIOLATION
        {
            return (told.message().to_owned(), true, advice);
        }
        let state = STATES.iter().find(|(state, ..)| told.code().code().starts_with(state));
        let (_, refused, advice) = state.unwrap_or(&("", false, ""));
        return (told.message().to_owned(), *refused, advice);
    }
    let Some(cause) = error.source() else { return (error.to_string(), false, "") };
    let what = format!("{error}: {cause}");
    match cause.downcast_ref::<io::Error>().map(io::Error::kind) {
        Some(io::ErrorKind::ConnectionRefused) => (what, false, "start the server, or correct the URL"),
        // A certificate that is not accepted.
        Some(io::ErrorKind::InvalidData) => {
            (what, true, "correct sslmode, sslrootcert or sslcert in the URL, or the server's certificate")
        }
        Some(_) => (what, false, ""),
        // What this client can't do: no TLS on the other side, no password for a server that wants one.
        None => (what, true, "correct the URL, or the server's configuration"),
    }
}
