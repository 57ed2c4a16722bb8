//! Streams the response to a statement: its rows as they are produced, and its warnings.
//!
//! Contract: the response headers are held back until the first rows arrive, and then briefly in case the statement finishes. An error up
//! to that point sets the response's status. After that, the body ends with the error message and the connection is aborted, so that no
//! client mistakes a partial result for a complete one. Warnings are a JSON array in the trailer `klamm-warnings`, and also in the header
//! of that name if the statement finished before the headers were sent.

use std::{
    fmt::Write as _,
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, HeaderName, HeaderValue, header},
    response::{IntoResponse as _, Response},
};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use hyper::body::Frame;
use klamm_broker::Identity;
use klamm_sql::{Answer, Error, ErrorKind, Renderer, ResultFormat, arrow::array::RecordBatch};
use serde_json::json;

const WARNINGS_HEADER: HeaderName = HeaderName::from_static("klamm-warnings");
/// The size limit of the warnings header. nginx accepts 4 KiB of response headers.
const HEADER_BYTES_MAX: usize = 3 << 10;
/// The size limit of the warnings trailer. hyper accepts 16 KiB of trailers.
const TRAILER_BYTES_MAX: usize = 15 << 10;
/// How long the first rows are held back in case the statement finishes.
const FIRST_ROWS_BUFFER_TIME_MAX: Duration = Duration::from_secs(1);
/// The response starts at once when this many bytes of rows are held back.
const FIRST_ROWS_BUFFER_BYTES_MAX: usize = 64 << 10;
/// The time allowed for the error message to be sent before the connection is aborted.
const ERROR_FLUSH_DELAY: Duration = Duration::from_millis(100);

/// The next batch of rows, or `None` at the end of the result.
type NextBatch = Result<Option<RecordBatch>, Error>;

/// A running statement, with the identity whose expiry cancels it.
struct RowSource {
    answer: Answer,
    identity: Identity,
}

/// The part of the response body that remains to be sent.
enum RemainingBody {
    Rows(Box<RowSource>, Renderer),
    Warnings(Vec<String>),
    /// The statement failed, and its error message is already in the body.
    Failure(Error),
}

pub(super) async fn respond(
    answer: Answer,
    format: ResultFormat,
    identity: Identity,
) -> Result<Response, Error> {
    let renderer = Renderer::new(format, answer.schema())?;
    let mut source = Box::new(RowSource { answer, identity });
    let first = source.next().await;
    let (mut held, mut rest) = source.render(renderer, first).await;
    let mut hold = pin!(tokio::time::sleep(FIRST_ROWS_BUFFER_TIME_MAX));
    while held.len() < FIRST_ROWS_BUFFER_BYTES_MAX
        && let RemainingBody::Rows(source, _) = &mut rest
    {
        let next = tokio::select! { biased;
            () = &mut hold => break,
            next = source.next() => next,
        };
        if let RemainingBody::Rows(source, renderer) = rest {
            let bytes;
            (bytes, rest) = source.render(renderer, next).await;
            held.extend(bytes);
        }
    }
    let mut head = match rest {
        RemainingBody::Failure(error) => return Err(error),
        RemainingBody::Warnings(ref warnings) => warnings_field(warnings, HEADER_BYTES_MAX),
        RemainingBody::Rows(..) => HeaderMap::new(),
    };
    head.insert(header::CONTENT_TYPE, HeaderValue::from_static(format.media_type()));
    head.insert(header::TRAILER, WARNINGS_HEADER.into());
    let rest = stream::unfold(Some(rest), async |rest| rest?.frame().await);
    let frames = stream::iter([Ok(Frame::data(held.into()))]).chain(rest);
    Ok((head, Body::new(BodyWithTrailer(frames.boxed()))).into_response())
}

impl RowSource {
    /// Returns the next batch of rows. It is cancel safe: dropping the future loses no rows.
    async fn next(&mut self) -> NextBatch {
        tokio::select! { biased;
            expired = self.identity.expired() => Err(Error { kind: ErrorKind::Denied, message: expired.to_string() }),
            next = self.answer.next() => next,
        }
    }

    async fn render(self: Box<Self>, mut renderer: Renderer, next: NextBatch) -> (Vec<u8>, RemainingBody) {
        let warnings = self.answer.warnings().to_vec();
        let work = move || match next
            .and_then(|rows| Ok(rows.map(|rows| renderer.push(&rows)).transpose()?))
        {
            Ok(Some(bytes)) => (bytes, Ok(renderer)),
            Ok(None) => (renderer.finish_with_warnings(&warnings), Err(RemainingBody::Warnings(warnings))),
            Err(error) => (renderer.fail(&error.message), Err(RemainingBody::Failure(error))),
        };
        match self.answer.aside(work).await {
            Ok((bytes, Ok(renderer))) => (bytes, RemainingBody::Rows(self, renderer)),
            Ok((bytes, Err(end))) => (bytes, end),
            Err(error) => (Vec::new(), RemainingBody::Failure(error)),
        }
    }
}

impl RemainingBody {
    /// Returns the next body frame, and the part of the body that remains after it.
    async fn frame(self) -> Option<(Result<Frame<Bytes>, Error>, Option<Self>)> {
        match self {
            Self::Rows(mut source, renderer) => {
                let next = source.next().await;
                let (bytes, rest) = source.render(renderer, next).await;
                Some((Ok(Frame::data(bytes.into())), Some(rest)))
            }
            Self::Warnings(warnings) if warnings.is_empty() => None,
            Self::Warnings(warnings) => {
                Some((Ok(Frame::trailers(warnings_field(&warnings, TRAILER_BYTES_MAX))), None))
            }
            Self::Failure(error) => {
                tokio::time::sleep(ERROR_FLUSH_DELAY).await;
                Some((Err(error), None))
            }
        }
    }
}

/// Returns the header field with the warnings, or an empty map if there are none. Warnings that don't fit are replaced by a last one that
/// counts them.
fn warnings_field(warnings: &[String], bytes_max: usize) -> HeaderMap {
    let with = |count: usize| {
        let left_out = warnings.len() - count;
        let note = format!("warnings that don't fit here: {left_out}; the form json has them all");
        let texts: Vec<_> = warnings[..count].iter().chain((left_out > 0).then_some(&note)).collect();
        escape_to_ascii(&json!(texts).to_string())
    };
    let value = (0..=warnings.len()).rev().map(with).find(|value| value.len() <= bytes_max);
    let value = value.filter(|_| !warnings.is_empty());
    value.map(|value| (WARNINGS_HEADER, value.parse().expect("it is printable ASCII"))).into_iter().collect()
}

/// Escapes JSON text so that it contains only printable ASCII.
fn escape_to_ascii(json: &str) -> String {
    let mut ascii = String::new();
    for unit in json.encode_utf16() {
        match unit {
            0x20..0x7f => ascii.push(char::from(unit as u8)),
            _ => _ = write!(ascii, "\\u{unit:04x}"),
        }
    }
    ascii
}

/// A streamed response body that may end with a trailer.
struct BodyWithTrailer(BoxStream<'static, Result<Frame<Bytes>, Error>>);

impl hyper::body::Body for BodyWithTrailer {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        self.0.poll_next_unpin(context)
    }
}

#[cfg(test)]
#[test]
fn warnings_that_do_not_fit_are_counted() {
    let warnings = ["ü".to_owned(), "x".repeat(200)];
    assert_eq!(
        warnings_field(&warnings, 100)["klamm-warnings"],
        r#"["\u00fc","warnings that don't fit here: 1; the form json has them all"]"#
    );
    assert!(warnings_field(&[], 100).is_empty());
}
