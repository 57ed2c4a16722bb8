//! Serves the console's static files, which `console/build` generates.
//!
//! Contract: a file is compressed on its first request. Browsers revalidate on every load, so an upgrade is visible at once.

use std::{
    hash::{DefaultHasher, Hasher as _},
    io::Write as _,
    sync::OnceLock,
};

use axum::{
    http::{HeaderMap, HeaderName, StatusCode, header},
    response::{IntoResponse as _, Redirect, Response},
};
use flate2::{Compression, write::GzEncoder};

const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

static INDEX: Asset = Asset::new("text/html; charset=utf-8", include_bytes!("../../assets/index.html"));
static FILES: [(&str, Asset); 4] = [
    ("console.js", Asset::new("text/javascript; charset=utf-8", include_bytes!("../../assets/console.js"))),
    ("console.css", Asset::new("text/css; charset=utf-8", include_bytes!("../../assets/console.css"))),
    ("icon.svg", Asset::new("image/svg+xml", include_bytes!("../../assets/icon.svg"))),
    ("licenses.txt", Asset::new("text/plain; charset=utf-8", include_bytes!("../../assets/licenses.txt"))),
];

struct Asset {
    media_type: &'static str,
    bytes: &'static [u8],
    prepared: OnceLock<EtagAndGzip>,
}

struct EtagAndGzip {
    /// The ETag, in quotes. It is sent as a weak ETag, so that it is valid for both encodings.
    tag: String,
    gzip: Vec<u8>,
}

impl Asset {
    const fn new(media_type: &'static str, bytes: &'static [u8]) -> Self {
        Self { media_type, bytes, prepared: OnceLock::new() }
    }

    fn prepare(&self) -> EtagAndGzip {
        let mut hasher = DefaultHasher::new();
        hasher.write(self.bytes);
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let gzip = encoder.write_all(self.bytes).and_then(|()| encoder.finish());
        EtagAndGzip { tag: format!("\"{:016x}\"", hasher.finish()), gzip: gzip.expect("it writes to memory") }
    }

    fn respond(&'static self, request: &HeaderMap) -> Response {
        let EtagAndGzip { tag, gzip } = self.prepared.get_or_init(|| self.prepare());
        let weak_tag = format!("W/{tag}");
        let headers = [
            (header::ETAG, weak_tag.as_str()),
            (header::CACHE_CONTROL, "no-cache"),
            (header::VARY, "Accept-Encoding"),
            (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            // With `no-referrer`, the page's own requests could have `Origin: null`.
            (header::REFERRER_POLICY, "same-origin"),
        ];
        let media_type = [(header::CONTENT_TYPE, self.media_type)];
        if header_items(request, header::IF_NONE_MATCH)
            .any(|known| known == "*" || known.trim_start_matches("W/") == tag)
        {
            (StatusCode::NOT_MODIFIED, headers).into_response()
        } else if header_accepts(request, header::ACCEPT_ENCODING, "gzip") {
            (headers, media_type, [(header::CONTENT_ENCODING, "gzip")], gzip.as_slice()).into_response()
        } else {
            (headers, media_type, self.bytes).into_response()
        }
    }
}

/// Serves the console's page or one of its files. Returns `None` if the request is for neither.
pub(super) fn respond(path: &str, request: &HeaderMap) -> Option<Response> {
    match path {
        // Clients that don't accept HTML get the schema registry's root.
        "/" => header_accepts(request, header::ACCEPT, "text/html").then(|| INDEX.respond(request)),
        "/console" => Some(Redirect::temporary("./").into_response()),
        "/console/" => Some(Redirect::temporary("../").into_response()),
        _ => file(path).map(|asset| asset.respond(request)),
    }
}

/// Returns whether `path` is that of a file below `/console/`.
pub(super) fn has_path(path: &str) -> bool {
    file(path).is_some()
}

fn file(path: &str) -> Option<&'static Asset> {
    let wanted = path.strip_prefix("/console/")?;
    FILES.iter().find(|(name, _)| *name == wanted).map(|(_, asset)| asset)
}

/// Returns the items of a comma-separated header.
fn header_items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// Returns whether the header lists `wanted` with a weight other than 0.
fn header_accepts(headers: &HeaderMap, name: HeaderName, wanted: &str) -> bool {
    let is_refusal = |parameter: &str| {
        parameter.strip_prefix("q=").is_some_and(|weight| weight.trim_matches(['0', '.']).is_empty())
    };
    header_items(headers, name).any(|item| {
        let mut parts = item.split(';').map(str::trim);
        parts.next().is_some_and(|name| name.eq_ignore_ascii_case(wanted)) && !parts.any(is_refusal)
    })
}
