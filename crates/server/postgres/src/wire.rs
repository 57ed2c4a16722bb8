//! Reads and writes the messages of one connection, and maps errors to PostgreSQL's SQLSTATE codes.
//!
//! Contract: all futures here are cancel safe, so dropping one never corrupts a message. Buffered client input takes a bounded amount of
//! memory.

use std::{io, time::Duration};

use bytes::BytesMut;
use klamm_env::Connection;
use klamm_sql::ErrorKind;
use pgwire::{
    error::{ErrorInfo, PgWireError, PgWireResult},
    messages::{
        DecodeContext, PgWireBackendMessage as BackendMessage, PgWireFrontendMessage as FrontendMessage,
        ProtocolVersion, extendedquery::MESSAGE_TYPE_BYTE_SYNC, response::CommandComplete,
    },
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf, split},
    time::timeout,
};

use crate::framing::has_complete_message;

/// The maximum size of a client's message before login. `MESSAGE_BYTES_MAX` applies after login.
const LOGIN_MESSAGE_BYTES_MAX: usize = 64 << 10;
pub(crate) const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// The output buffer is flushed once it holds this many bytes.
const FLUSH_THRESHOLD_BYTES: usize = 64 << 10;
/// A client that does not accept a flush within this time is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) struct ClientConnection {
    pub(crate) input: MessageReader,
    pub(crate) output: MessageWriter,
}

pub(crate) struct MessageReader {
    stream: ReadHalf<Box<dyn Connection>>,
    bytes: BytesMut,
    pub(crate) decode_context: DecodeContext,
    pub(crate) bytes_max: usize,
}

pub(crate) struct MessageWriter {
    stream: WriteHalf<Box<dyn Connection>>,
    bytes: BytesMut,
    /// Responses that may still be withdrawn.
    held: Option<BytesMut>,
}

impl ClientConnection {
    pub(crate) fn new(connection: Box<dyn Connection>) -> Self {
        let (reading, writing) = split(connection);
        let decode_context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        Self {
            input: MessageReader {
                stream: reading,
                bytes: BytesMut::new(),
                decode_context,
                bytes_max: LOGIN_MESSAGE_BYTES_MAX,
            },
            output: MessageWriter { stream: writing, bytes: BytesMut::new(), held: None },
        }
    }

    /// Returns the underlying connection for the TLS handshake. Buffered plaintext input is discarded, so that it cannot be mistaken for
    /// encrypted input (CVE-2021-23214).
    pub(crate) fn into_connection(self) -> Box<dyn Connection> {
        self.input.stream.unsplit(self.output.stream)
    }
}

impl MessageReader {
    pub(crate) async fn next(&mut self) -> PgWireResult<FrontendMessage> {
        while !has_complete_message(
            &self.bytes,
            !self.decode_context.awaiting_frontend_startup,
            self.bytes_max,
        )
        .map_err(|error| user_error("08P01", error.to_string()))?
        {
            self.read().await?;
        }
        FrontendMessage::decode(&mut self.bytes, &self.decode_context)?
            .ok_or_else(|| user_error("08P01", "a message is malformed"))
    }

    /// Returns true if the next message is Sync. A client must send Sync or Flush before it waits for a response, so one will come.
    pub(crate) async fn is_sync_next(&mut self) -> io::Result<bool> {
        while self.bytes.is_empty() {
            self.read().await?;
        }
        Ok(self.bytes[0] == MESSAGE_TYPE_BYTE_SYNC)
    }

    /// Waits until the client disconnects. Data that it sends in the meantime is buffered for later reads.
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
        match self.stream.read_buf(&mut self.bytes).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

impl MessageWriter {
    /// Holds back the following responses until [`Self::release`]. An error withdraws them.
    pub(crate) fn hold(&mut self) {
        self.held.get_or_insert_default();
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.held.as_ref().map_or(0, BytesMut::len)
    }

    pub(crate) fn release(&mut self) {
        self.bytes.extend_from_slice(&self.held.take().unwrap_or_default());
    }

    pub(crate) async fn enqueue(&mut self, message: BackendMessage) -> PgWireResult<()> {
        if let Some(held) = &mut self.held {
            return message.encode(held);
        }
        message.encode(&mut self.bytes)?;
        if self.bytes.len() >= FLUSH_THRESHOLD_BYTES { self.flush().await } else { Ok(()) }
    }

    pub(crate) async fn send(&mut self, message: BackendMessage) -> PgWireResult<()> {
        self.enqueue(message).await?;
        self.flush().await
    }

    pub(crate) async fn flush(&mut self) -> PgWireResult<()> {
        let written = async {
            self.stream.write_all_buf(&mut self.bytes).await?;
            self.stream.flush().await
        };
        Ok(timeout(WRITE_TIMEOUT, written).await.map_err(io::Error::from)??)
    }

    pub(crate) async fn warn(&mut self, text: &str) -> PgWireResult<()> {
        let notice = ErrorInfo::new("WARNING".to_owned(), "01000".to_owned(), text.replace('\0', "\\0"));
        self.enqueue(BackendMessage::NoticeResponse(notice.into())).await
    }

    /// Completes the response to a statement with its warnings and a CommandComplete message.
    pub(crate) async fn complete_command(&mut self, tag: &str, warnings: &[String]) -> PgWireResult<()> {
        for warning in warnings {
            self.warn(warning).await?;
        }
        self.enqueue(BackendMessage::CommandComplete(CommandComplete::new(tag.to_owned()))).await
    }

    /// Sends an ErrorResponse. `severity` is `ERROR`, or `FATAL` if the connection will be closed.
    pub(crate) async fn send_error(&mut self, severity: &str, error: PgWireError) -> PgWireResult<()> {
        self.held = None;
        let mut info = ErrorInfo::from(error);
        (info.severity, info.message) = (severity.to_owned(), info.message.replace('\0', "\\0"));
        self.send(BackendMessage::ErrorResponse(info.into())).await
    }
}

/// Creates an error for the client. `code` is an SQLSTATE, from appendix A of PostgreSQL's manual.
pub(crate) fn user_error(code: &str, message: impl Into<String>) -> PgWireError {
    PgWireError::UserError(Box::new(ErrorInfo::new("ERROR".to_owned(), code.to_owned(), message.into())))
}

/// Creates the error for a prepared statement whose result columns have changed, as a topic's inferred columns can. Drivers recognize this
/// message and routine name, and prepare the statement again.
pub(crate) fn stale_plan_error() -> PgWireError {
    let mut error = ErrorInfo::from(user_error("0A000", "cached plan must not change result type"));
    error.routine = Some("RevalidateCachedQuery".to_owned());
    PgWireError::UserError(Box::new(error))
}

pub(crate) fn sql_to_wire_error(error: impl Into<klamm_sql::Error>) -> PgWireError {
    let error = error.into();
    let code = match error.kind {
        ErrorKind::Syntax => "42601",
        ErrorKind::Invalid => "42000",
        ErrorKind::NotFound => "42P01",
        ErrorKind::Denied => "42501",
        ErrorKind::ReadOnly => "25006",
        ErrorKind::Exists => "42P07",
        ErrorKind::DuplicateKey => "23505",
        ErrorKind::NullValue => "23502",
        ErrorKind::TooLong => "22001",
        ErrorKind::RowChangedTwice => "21000",
        ErrorKind::HasDependents => "2BP01",
        ErrorKind::Conflict => "40001",
        ErrorKind::NotTransactional => "25001",
        ErrorKind::NoTransaction => "25P01",
        ErrorKind::FailedTransaction => "25P02",
        ErrorKind::NoSavepoint => "3B001",
        ErrorKind::OutOfMemory => "53200",
        ErrorKind::TimedOut => "57014",
        ErrorKind::Unavailable => "58000",
        ErrorKind::Internal => "XX000",
    };
    user_error(code, error.message)
}
