//! The messages of one connection, and its errors with PostgreSQL's codes.
//!
//! Contract: dropping a future here tears no message apart. What the client has sent takes a bounded amount of memory.

use std::{io, time::Duration};

use bytes::BytesMut;
use klamm_env::Connection;
use klamm_sql::ErrorKind;
use pgwire::{
    error::{ErrorInfo, PgWireError, PgWireResult},
    messages::{
        DecodeContext, PgWireBackendMessage as Told, PgWireFrontendMessage as Asked, ProtocolVersion,
        response::CommandComplete,
    },
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf, split},
    time::timeout,
};

use crate::framing::is_whole;

/// The largest message before the login, and after it.
const LOGIN_BYTES_MAX: usize = 64 << 10;
pub(crate) const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// So much is gathered for one write.
const WRITE_BYTES: usize = 64 << 10;
/// A client that takes no bytes for so long is closed.
const WRITE_MAX: Duration = Duration::from_secs(300);

pub(crate) struct Wire {
    pub(crate) input: Input,
    pub(crate) output: Output,
}

pub(crate) struct Input {
    half: ReadHalf<Box<dyn Connection>>,
    bytes: BytesMut,
    pub(crate) expects: DecodeContext,
    pub(crate) bytes_max: usize,
}

pub(crate) struct Output {
    half: WriteHalf<Box<dyn Connection>>,
    bytes: BytesMut,
}

impl Wire {
    pub(crate) fn new(connection: Box<dyn Connection>) -> Self {
        let (reading, writing) = split(connection);
        let expects = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        Self {
            input: Input { half: reading, bytes: BytesMut::new(), expects, bytes_max: LOGIN_BYTES_MAX },
            output: Output { half: writing, bytes: BytesMut::new() },
        }
    }

    /// What was read and not decoded is dropped: it must not pass for encrypted (CVE-2021-23214).
    pub(crate) fn into_connection(self) -> Box<dyn Connection> {
        self.input.half.unsplit(self.output.half)
    }
}

impl Input {
    pub(crate) async fn next(&mut self) -> PgWireResult<Asked> {
        while !is_whole(&self.bytes, !self.expects.awaiting_frontend_startup, self.bytes_max)
            .map_err(|error| refusal("08P01", error.to_string()))?
        {
            self.read().await?;
        }
        Asked::decode(&mut self.bytes, &self.expects)?
            .ok_or_else(|| refusal("08P01", "a message is malformed"))
    }

    /// Waits until the client is gone. What it sends meanwhile is kept.
    pub(crate) async fn closed(&mut self) -> io::Error {
        while self.bytes.len() <= self.bytes_max {
            if let Err(error) = self.read().await {
                return error;
            }
        }
        std::future::pending().await
    }

    async fn read(&mut self) -> io::Result<()> {
        self.bytes.reserve(4096);
        match self.half.read_buf(&mut self.bytes).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

impl Output {
    pub(crate) async fn add(&mut self, message: Told) -> PgWireResult<()> {
        message.encode(&mut self.bytes)?;
        if self.bytes.len() >= WRITE_BYTES { self.flush().await } else { Ok(()) }
    }

    pub(crate) async fn send(&mut self, message: Told) -> PgWireResult<()> {
        self.add(message).await?;
        self.flush().await
    }

    pub(crate) async fn flush(&mut self) -> PgWireResult<()> {
        let written = async {
            self.half.write_all_buf(&mut self.bytes).await?;
            self.half.flush().await
        };
        Ok(timeout(WRITE_MAX, written).await.map_err(io::Error::from)??)
    }

    pub(crate) async fn warn(&mut self, text: &str) -> PgWireResult<()> {
        let notice = ErrorInfo::new("WARNING".to_owned(), "01000".to_owned(), text.replace('\0', "\\0"));
        self.add(Told::NoticeResponse(notice.into())).await
    }

    /// Ends the response to a statement.
    pub(crate) async fn complete(&mut self, tag: &str, warnings: &[String]) -> PgWireResult<()> {
        for warning in warnings {
            self.warn(warning).await?;
        }
        self.add(Told::CommandComplete(CommandComplete::new(tag.to_owned()))).await
    }

    /// `severity` is `ERROR`, or `FATAL` if the connection ends.
    pub(crate) async fn fail(&mut self, severity: &str, error: PgWireError) -> PgWireResult<()> {
        let mut told = ErrorInfo::from(error);
        (told.severity, told.message) = (severity.to_owned(), told.message.replace('\0', "\\0"));
        self.send(Told::ErrorResponse(told.into())).await
    }
}

/// `code` is an SQLSTATE, from appendix A of PostgreSQL's manual.
pub(crate) fn refusal(code: &str, message: impl Into<String>) -> PgWireError {
    PgWireError::UserError(Box::new(ErrorInfo::new("ERROR".to_owned(), code.to_owned(), message.into())))
}

/// The columns of a topic follow its records. Drivers know these words and this routine, and prepare the statement again.
pub(crate) fn stale_plan() -> PgWireError {
    let mut error = ErrorInfo::from(refusal("0A000", "cached plan must not change result type"));
    error.routine = Some("RevalidateCachedQuery".to_owned());
    PgWireError::UserError(Box::new(error))
}

pub(crate) fn of_sql(error: impl Into<klamm_sql::Error>) -> PgWireError {
    let error = error.into();
    let code = match error.kind {
        ErrorKind::Syntax => "42601",
        ErrorKind::Invalid => "42000",
        ErrorKind::NotFound => "42P01",
        ErrorKind::Denied => "42501",
        ErrorKind::Exists => "42P07",
        ErrorKind::DuplicateKey => "23505",
        ErrorKind::OutOfMemory => "53200",
        ErrorKind::TimedOut => "57014",
        ErrorKind::Unavailable => "58000",
        ErrorKind::Internal => "XX000",
    };
    refusal(code, error.message)
}
