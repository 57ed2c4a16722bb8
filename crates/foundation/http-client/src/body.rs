//! The body of a response, which is read either frame by frame or into memory.

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, Incoming};

use crate::error::Error;

/// A response body that is still arriving. Dropping it before its end closes the connection.
#[derive(Debug)]
pub struct Body {
    incoming: Incoming,
    bytes_max: usize,
}

impl Body {
    pub(crate) fn new(incoming: Incoming, bytes_max: usize) -> Self {
        Self { incoming, bytes_max }
    }

    /// The next chunk of data or the trailers; `None` at the end. No size limit applies.
    ///
    /// # Errors
    /// If the connection breaks.
    pub async fn next_frame(&mut self) -> Result<Option<Frame<Bytes>>, Error> {
        Ok(self.incoming.frame().await.transpose()?)
    }

    /// Reads the remaining data into memory.
    ///
    /// # Errors
    /// If the connection breaks, or the data exceeds [`Options::response_bytes_max`](crate::Options::response_bytes_max).
    pub async fn read_to_end(mut self) -> Result<Bytes, Error> {
        let mut buffer = BytesMut::new();
        while let Some(frame) = self.next_frame().await? {
            let Some(data) = frame.data_ref() else { continue };
            if data.len() > self.bytes_max - buffer.len() {
                return Err(Error::ResponseTooLarge { bytes_max: self.bytes_max });
            }
            buffer.extend_from_slice(data);
        }
        Ok(buffer.freeze())
    }
}
