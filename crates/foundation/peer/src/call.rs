//! Typed calls over the byte transport.
//!
//! A service lists its calls in one [`calls!`](crate::calls) table, which gives each call a number, a request type and a response
//! type. A client sends a call with [`Peers::request`](crate::Peers::request). A server matches on the table's enum, and passes each
//! call to [`serve`].
//!
//! The numbers and encodings of released calls never change, because brokers of different releases share a cluster during an upgrade.

use bytes::Bytes;
use klamm_machine::{Codec, Corrupt, Format, PayloadReader, PayloadWriter};

use crate::PeerError;

/// One kind of call between brokers. [`calls!`](crate::calls) implements it.
pub trait Call: Copy {
    /// The enum of the table that declares the call.
    type Service;
    /// The format in which the request and the response are encoded.
    type Format: Format;
    /// The type of the request's body.
    type Request: Codec<Self::Format>;
    /// The type of the response's body.
    type Response: Codec<Self::Format>;
    /// The number that identifies the call on the wire.
    const KIND: u16;

    /// Encodes the body of a request.
    fn encode_request(request: &Self::Request) -> Bytes {
        encode::<Self::Format, _>(request)
    }

    /// Encodes the body of a response.
    fn encode_response(response: &Self::Response) -> Bytes {
        encode::<Self::Format, _>(response)
    }

    /// Decodes the body of a request.
    ///
    /// # Errors
    /// If the body is truncated or invalid.
    fn decode_request(mut input: PayloadReader) -> Result<Self::Request, Corrupt> {
        Self::Format::get(&mut input)
    }

    /// Decodes the body of a response.
    ///
    /// # Errors
    /// [`PeerError::BadResponse`] if the body is truncated or invalid.
    fn decode_response(body: Bytes) -> Result<Self::Response, PeerError> {
        Self::Format::get(&mut PayloadReader::new(body)).map_err(PeerError::BadResponse)
    }
}

/// Declares the calls of one service.
///
/// Each row, `Name = number: Request => Response`, becomes a unit struct that implements [`Call`], and a variant of the enum. Two rows
/// with the same number do not compile. The [`Format`] after `in` has the layouts of the request and response types. It and they must be at
/// least as visible as the enum.
///
/// ```
/// use klamm_peer::Call;
///
/// pub enum CallFormat {}
/// impl klamm_machine::Format for CallFormat {}
///
/// klamm_peer::calls! {
///     /// The calls of a counter.
///     pub enum Kind in CallFormat {
///         /// Adds to the counter, and returns the sum.
///         Add = 1: u32 => u64,
///         /// Sets the counter to zero.
///         Reset = 2: () => (),
///     }
/// }
///
/// assert_eq!(Kind::from_number(Add::KIND), Some(Kind::Add));
/// assert_eq!(Add::encode_request(&7)[..], [0, 0, 0, 7]);
/// ```
///
/// ```compile_fail,E0081
/// # pub enum CallFormat {}
/// # impl klamm_machine::Format for CallFormat {}
/// klamm_peer::calls! {
///     pub enum Kind in CallFormat {
///         Add = 1: u32 => u64,
///         Reset = 1: () => (),
///     }
/// }
/// ```
#[macro_export]
macro_rules! calls {
    (
        $(#[$service_meta:meta])*
        $vis:vis enum $service:ident in $format:ty {
            $($(#[$meta:meta])* $name:ident = $number:literal : $request:ty => $response:ty),+ $(,)?
        }
    ) => {
        $(#[$service_meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u16)]
        $vis enum $service {
            $($(#[$meta])* $name = $number,)+
        }

        impl $service {
            /// Returns the call with this number, or `None` if this release does not know it.
            $vis const fn from_number(number: u16) -> Option<Self> {
                match number {
                    $($number => Some(Self::$name),)+
                    _ => None,
                }
            }

            /// Whether all numbers lie in `first..=last`. Services that share a port assert this at compile time.
            #[allow(dead_code, reason = "only a service that shares its port needs it")]
            $vis const fn is_within(first: u16, last: u16) -> bool {
                let numbers: &[u16] = &[$($number),+];
                let mut index = 0;
                while index < numbers.len() && first <= numbers[index] && numbers[index] <= last {
                    index += 1;
                }
                index == numbers.len()
            }
        }

        $(
            $(#[$meta])*
            #[derive(Debug, Clone, Copy)]
            $vis struct $name;

            impl $crate::Call for $name {
                type Service = $service;
                type Format = $format;
                type Request = $request;
                type Response = $response;
                const KIND: u16 = $number;
            }
        )+
    };
}

/// Serves one call: decodes the request, runs `handler`, and encodes its response.
///
/// # Errors
/// If the request is invalid, or the handler fails.
pub async fn serve<C, F, E>(
    _call: C,
    input: PayloadReader,
    handler: impl FnOnce(C::Request) -> F,
) -> Result<Bytes, E>
where
    C: Call,
    F: Future<Output = Result<C::Response, E>>,
    E: From<Corrupt>,
{
    let request = C::decode_request(input)?;
    let response = handler(request).await?;
    Ok(C::encode_response(&response))
}

fn encode<F, T: Codec<F>>(value: &T) -> Bytes {
    let mut out = PayloadWriter::default();
    value.put(&mut out);
    join_pieces(out)
}

/// Joins the written bytes into one buffer. A single piece is returned without a copy.
fn join_pieces(out: PayloadWriter) -> Bytes {
    let mut pieces = out.finish();
    if pieces.len() > 1 { pieces.concat().into() } else { pieces.pop().unwrap_or_default() }
}

/// A list of values that extends to the end of a body, so it needs no count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repeated<T>(pub Vec<T>);

impl<F: Format, T: Codec<F>> Codec<F> for Repeated<T> {
    const BYTES_MIN: usize = 0;

    fn put(&self, out: &mut PayloadWriter) {
        self.0.iter().for_each(|value| value.put(out));
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let mut values = Vec::new();
        while input.remaining() > 0 {
            values.push(T::get(input)?);
        }
        Ok(Self(values))
    }
}

/// Raw bytes that extend to the end of a body, so they need no length. Large contents are shared, not copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Raw(pub Bytes);

impl<F: Format> Codec<F> for Raw {
    const BYTES_MIN: usize = 0;

    fn put(&self, out: &mut PayloadWriter) {
        out.shared(&self.0);
    }

    fn get(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        input.take(input.remaining()).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Refusal;

    enum CallFormat {}

    impl Format for CallFormat {}

    calls! {
        enum Kind in CallFormat {
            Sum = 7: (bool, Repeated<u32>) => u64,
        }
    }

    async fn sum(body: Bytes) -> Result<Bytes, Refusal> {
        let handler = |(_, Repeated(terms)): (bool, Repeated<u32>)| {
            std::future::ready(Ok(terms.into_iter().map(u64::from).sum::<u64>()))
        };
        serve(Sum, PayloadReader::new(body), handler).await
    }

    #[test]
    fn table_maps_numbers_to_calls() {
        assert_eq!([7, 8].map(Kind::from_number), [Some(Kind::Sum), None]);
        assert_eq!(
            [Kind::is_within(7, 7), Kind::is_within(0, 6), Kind::is_within(8, 9)],
            [true, false, false]
        );
    }

    #[tokio::test]
    async fn request_and_response_round_trip() {
        let request = Sum::encode_request(&(true, Repeated(vec![2, 3])));
        assert_eq!(request[..], [1, 0, 0, 0, 2, 0, 0, 0, 3]);
        assert_eq!(Sum::decode_response(sum(request).await.unwrap()), Ok(5));
    }

    #[tokio::test]
    async fn truncated_bodies_are_errors() {
        let refusal = sum(Bytes::from_static(&[1, 0])).await.unwrap_err();
        assert_eq!(refusal.to_string(), "corrupt record: cut short");
        assert!(matches!(Sum::decode_response(Bytes::new()), Err(PeerError::BadResponse(_))));
    }
}
