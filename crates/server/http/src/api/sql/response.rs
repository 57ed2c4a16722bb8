//! The response to a statement: its rows as they come, and its warnings.
//!
//! Contract: the head waits for the first rows, and then a little for the end. An error until then is the response's status. After that, the body
//! ends with the reason and the connection breaks off, so that no client takes a part for the whole. Warnings are a JSON array in the trailer
//! `klamm-warnings`, and in the header of that name if the statement has ended before the head leaves.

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

const WARNINGS: HeaderName = HeaderName::from_static("klamm-warnings");
/// nginx takes a head of 4 KiB.
const HEADER_BYTES_MAX: usize = 3 << 10;
/// hyper takes trailers of 16 KiB.
const TRAILER_BYTES_MAX: usize = 15 << 10;
/// How long the first rows wait for the end of the statement.
const HOLD: Duration = Duration::from_secs(1);
/// More rows don't wait.
const HOLD_BYTES_MAX: usize = 64 << 10;
/// Time for the reason to leave before the connection breaks off.
const LINGER: Duration = Duration::from_millis(100);

/// The next rows; None at the end.
type Next = Result<Option<RecordBatch>, Error>;

/// The statement, and for how long its caller may read it.
struct Source {
    answer: Answer,
    identity: Identity,
}

/// What follows in a body.
enum Rest {
    Rows(Box<Source>, Renderer),
    Warnings(Vec<String>),
    /// The reason has been written.
    Failure(Error),
}

pub(super) async fn respond(
    answer: Answer,
    form: ResultFormat,
    identity: Identity,
) -> Result<Response, Error> {
    let renderer = Renderer::new(form, answer.schema())?;
    let mut source = Box::new(Source { answer, identity });
    let first = source.next().await;
    let (mut held, mut rest) = source.render(renderer, first).await;
    let mut hold = pin!(tokio::time::sleep(HOLD));
    while held.len() < HOLD_BYTES_MAX
        && let Rest::Rows(source, _) = &mut rest
    {
        let next = tokio::select! { biased;
            () = &mut hold => break,
            next = source.next() => next,
        };
        if let Rest::Rows(source, renderer) = rest {
            let bytes;
            (bytes, rest) = source.render(renderer, next).await;
            held.extend(bytes);
        }
    }
    let mut head = match rest {
        Rest::Failure(error) => return Err(error),
        Rest::Warnings(ref warnings) => field(warnings, HEADER_BYTES_MAX),
        Rest::Rows(..) => HeaderMap::new(),
    };
    head.insert(header::CONTENT_TYPE, HeaderValue::from_static(form.media_type()));
    head.insert(header::TRAILER, WARNINGS.into());
    let rest = stream::unfold(Some(rest), async |rest| rest?.frame().await);
    let frames = stream::iter([Ok(Frame::data(held.into()))]).chain(rest);
    Ok((head, Body::new(Frames(frames.boxed()))).into_response())
}

impl Source {
    /// Dropping the future loses no rows.
    async fn next(&mut self) -> Next {
        tokio::select! { biased;
            expired = self.identity.expired() => Err(Error { kind: ErrorKind::Denied, message: expired.to_string() }),
            next = self.answer.next() => next,
        }
    }

    async fn render(self: Box<Self>, mut renderer: Renderer, next: Next) -> (Vec<u8>, Rest) {
        let warnings = self.answer.warnings().to_vec();
        let work =
            move || match next.and_then(|rows| Ok(rows.map(|rows| renderer.push(&rows)).transpose()?)) {
                Ok(Some(bytes)) => (bytes, Ok(renderer)),
                Ok(None) => (renderer.finish_with_warnings(&warnings), Err(Rest::Warnings(warnings))),
                Err(error) => (renderer.fail(&error.message), Err(Rest::Failure(error))),
            };
        match self.answer.aside(work).await {
            Ok((bytes, Ok(renderer))) => (bytes, Rest::Rows(self, renderer)),
            Ok((bytes, Err(end))) => (bytes, end),
            Err(error) => (Vec::new(), Rest::Failure(error)),
        }
    }
}

impl Rest {
    /// The next frame, and what follows it.
    async fn frame(self) -> Option<(Result<Frame<Bytes>, Error>, Option<Self>)> {
        match self {
            Self::Rows(mut source, renderer) => {
                let next = source.next().await;
                let (bytes, rest) = source.render(renderer, next).await;
                Some((Ok(Frame::data(bytes.into())), Some(rest)))
            }
            Self::Warnings(warnings) if warnings.is_empty() => None,
            Self::Warnings(warnings) => {
                Some((Ok(Frame::trailers(field(&warnings, TRAILER_BYTES_MAX))), None))
            }
            Self::Failure(error) => {
                tokio::time::sleep(LINGER).await;
                Some((Err(error), None))
            }
        }
    }
}

/// The field with the warnings, unless there are none. Those that don't fit are counted in a last one.
fn field(warnings: &[String], bytes_max: usize) -> HeaderMap {
    let with = |count: usize| {
        let left_out = warnings.len() - count;
        let note = format!("warnings that don't fit here: {left_out}; the form json has them all");
        let texts: Vec<_> = warnings[..count].iter().chain((left_out > 0).then_some(&note)).collect();
        ascii(&json!(texts).to_string())
    };
    let value = (0..=warnings.len()).rev().map(with).find(|value| value.len() <= bytes_max);
    let value = value.filter(|_| !warnings.is_empty());
    value.map(|value| (WARNINGS, value.parse().expect("it is printable ASCII"))).into_iter().collect()
}

/// The same JSON in printable ASCII.
fn ascii(json: &str) -> String {
    let mut ascii = String::new();
    for unit in json.encode_utf16() {
        match unit {
            0x20..0x7f => ascii.push(char::from(unit as u8)),
            _ => _ = write!(ascii, "\\u{unit:04x}"),
        }
    }
    ascii
}

/// A body that may end with a trailer.
struct Frames(BoxStream<'static, Result<Frame<Bytes>, Error>>);

impl hyper::body::Body for Frames {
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
        field(&warnings, 100)["klamm-warnings"],
        r#"["\u00fc","warnings that don't fit here: 1; the form json has them all"]"#
    );
    assert!(field(&[], 100).is_empty());
}
