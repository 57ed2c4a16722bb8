//! Typed calls over the byte transport.
//!
//! A service lists its calls in one [`calls!`](crate::calls) table, which gives each call a number, a request type and a response
//! type. A client sends a call with [`Peers::request`](crate::Peers::request). A server matches on the table's enum, and passes each
//! call to [`serve`].
//!
//! The numbers and encodings of released calls never change, because brokers of different releases share a cluster during an upgrade.

use bytes::Bytes;
use klamm_machine::{Corrupt, PayloadReader, PayloadWriter};
use klamm_model::{PartitionId, ShardId, Slot};

use crate::PeerError;

/// The encoding of a request or response in the service `S`, which is the enum of a [`calls!`](crate::calls) table.
///
/// The parameter lets a service define encodings for the types of other crates. Integers are big-endian, a string is prefixed with its
/// length, and a tuple is its fields in order.
pub trait WireEncoding<S>: Sized {
    /// Appends the value to a body.
    fn write_to(&self, out: &mut PayloadWriter);

    /// Reads the value. Any bytes after it stay in `input`.
    ///
    /// # Errors
    /// If the bytes are truncated or invalid.
    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt>;
}

/// One kind of call between brokers. [`calls!`](crate::calls) implements it.
pub trait Call: Copy {
    /// The enum of the table that declares the call.
    type Service;
    /// The type of the request's body.
    type Request: WireEncoding<Self::Service>;
    /// The type of the response's body.
    type Response: WireEncoding<Self::Service>;
    /// The number that identifies the call on the wire.
    const KIND: u16;

    /// Encodes the body of a request.
    fn encode_request(request: &Self::Request) -> Bytes {
        encode::<Self::Service, _>(request)
    }

    /// Encodes the body of a response.
    fn encode_response(response: &Self::Response) -> Bytes {
        encode::<Self::Service, _>(response)
    }

    /// Decodes the body of a request.
    ///
    /// # Errors
    /// If the body is truncated or invalid.
    fn decode_request(mut input: PayloadReader) -> Result<Self::Request, Corrupt> {
        <Self::Request as WireEncoding<Self::Service>>::read_from(&mut input)
    }

    /// Decodes the body of a response.
    ///
    /// # Errors
    /// [`PeerError::BadResponse`] if the body is truncated or invalid.
    fn decode_response(body: Bytes) -> Result<Self::Response, PeerError> {
        <Self::Response as WireEncoding<Self::Service>>::read_from(&mut PayloadReader::new(body))
            .map_err(PeerError::BadResponse)
    }
}

/// Declares the calls of one service.
///
/// Each row, `Name = number: Request => Response`, becomes a unit struct that implements [`Call`], and a variant of the enum. Two rows
/// with the same number do not compile. The request and response types must be at least as visible as the enum.
///
/// ```
/// use klamm_peer::Call;
///
/// klamm_peer::calls! {
///     /// The calls of a counter.
///     pub enum Kind {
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
/// klamm_peer::calls! {
///     pub enum Kind {
///         Add = 1: u32 => u64,
///         Reset = 1: () => (),
///     }
/// }
/// ```
#[macro_export]
macro_rules! calls {
    (
        $(#[$service_meta:meta])*
        $vis:vis enum $service:ident {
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

fn encode<S, T: WireEncoding<S>>(value: &T) -> Bytes {
    let mut out = PayloadWriter::default();
    value.write_to(&mut out);
    join_pieces(out)
}

/// Joins the written bytes into one buffer. A single piece is returned without a copy.
fn join_pieces(out: PayloadWriter) -> Bytes {
    let mut pieces = out.finish();
    if pieces.len() > 1 { pieces.concat().into() } else { pieces.pop().unwrap_or_default() }
}

/// Implements [`WireEncoding`] for each listed type, for every service.
macro_rules! wire {
    ($($type:ty: |$value:ident, $out:ident| $write:expr, |$input:ident| $read:expr;)+) => {$(
        impl<S> WireEncoding<S> for $type {
            fn write_to(&self, $out: &mut PayloadWriter) {
                let $value = self;
                $write;
            }

            fn read_from($input: &mut PayloadReader) -> Result<Self, Corrupt> {
                $read
            }
        }
    )+};
}

wire! {
    bool: |value, out| out.u8(u8::from(*value)), |input| input.u8().map(|byte| byte != 0);
    u32: |value, out| out.u32(*value), |input| input.u32();
    i32: |value, out| out.i32(*value), |input| input.i32();
    u64: |value, out| out.u64(*value), |input| input.u64();
    i64: |value, out| out.i64(*value), |input| input.i64();
    String: |value, out| out.bytes(value.as_bytes()), |input| input.text();
    Bytes: |value, out| out.bytes(value), |input| input.bytes();
    ShardId: |value, out| out.u32(value.0), |input| input.u32().map(ShardId);
    Slot: |value, out| out.u64(value.0), |input| input.u64().map(Slot);
    PartitionId: |value, out| out.raw(&value.to_bytes()), |input| input.array().map(PartitionId::from_bytes);
}

impl<S> WireEncoding<S> for () {
    fn write_to(&self, _: &mut PayloadWriter) {}

    fn read_from(_: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok(())
    }
}

impl<S, A: WireEncoding<S>, B: WireEncoding<S>> WireEncoding<S> for (A, B) {
    fn write_to(&self, out: &mut PayloadWriter) {
        self.0.write_to(out);
        self.1.write_to(out);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok((A::read_from(input)?, B::read_from(input)?))
    }
}

impl<S, A: WireEncoding<S>, B: WireEncoding<S>, C: WireEncoding<S>> WireEncoding<S> for (A, B, C) {
    fn write_to(&self, out: &mut PayloadWriter) {
        self.0.write_to(out);
        self.1.write_to(out);
        self.2.write_to(out);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        Ok((A::read_from(input)?, B::read_from(input)?, C::read_from(input)?))
    }
}

/// A list of values that extends to the end of a body, so it needs no count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repeated<T>(pub Vec<T>);

impl<S, T: WireEncoding<S>> WireEncoding<S> for Repeated<T> {
    fn write_to(&self, out: &mut PayloadWriter) {
        self.0.iter().for_each(|value| value.write_to(out));
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        let mut values = Vec::new();
        while input.remaining() > 0 {
            values.push(T::read_from(input)?);
        }
        Ok(Self(values))
    }
}

/// Raw bytes that extend to the end of a body, so they need no length. Large contents are shared, not copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Raw(pub Bytes);

impl<S> WireEncoding<S> for Raw {
    fn write_to(&self, out: &mut PayloadWriter) {
        out.shared(&self.0);
    }

    fn read_from(input: &mut PayloadReader) -> Result<Self, Corrupt> {
        input.take(input.remaining()).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Refusal;

    calls! {
        enum Kind {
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
