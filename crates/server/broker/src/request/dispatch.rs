//! Decodes a request, calls its handler, and encodes the response.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
};

use klamm_protocol::{ApiKey, Decode as _, Decoder, ErrorCode, Message as _, encode_response_frame};

use crate::{
    handlers,
    request::apis::with_apis,
    request::{
        context::{Answer, Answered, Incoming, Stop},
        throttling::Meter,
    },
};

macro_rules! dispatch {
    ($($name:ident = $handler:ident, $request:ident, overlaps: $overlaps:literal;)*) => {
        /// Answers a request of a served API and version.
        pub(crate) fn dispatch(incoming: &Incoming) -> Pin<Box<dyn Future<Output = Answered> + Send + '_>> {
            match incoming.api {
                $(ApiKey::$name => Box::pin(async move {
                    let (mut decoder, mut meter) = (Decoder::new(&incoming.frame), Meter::of(incoming));
                    // Bytes after the request are passed over, as Kafka does: librdkafka 2 sends some with Metadata v12.
                    let request = match incoming.skip_header(&mut decoder)
                        .and_then(|()| meter.time(|| klamm_protocol::$request::decode(&mut decoder, incoming.version))) {
                        Ok(request) => request,
                        Err(error) => return close(format!("a bad {} request: {error}", incoming.api)),
                    };
                    let mut handling = pin!(handlers::$handler::handle(incoming, request));
                    match poll_fn(|cx| meter.time(|| handling.as_mut().poll(cx))).await {
                        Ok(mut response) => {
                            meter.charge();
                            response.set_throttle_time_ms(incoming.throttle_ms());
                            match meter.time(|| encode_response_frame(incoming.version, incoming.correlation_id, &response)) {
                                Ok((frame, error)) => Answered { answer: Answer::Frame(frame), error },
                                Err(error) => {
                                    tracing::error!(api = %incoming.api, version = incoming.version, %error, "the answer can't be encoded");
                                    close(format!("no {} answer: {error}", incoming.api))
                                }
                            }
                        }
                        Err(Stop::Nothing) => Answered { answer: Answer::Nothing, error: ErrorCode::NONE },
                        Err(Stop::Close(why)) => close(why),
                    }
                }),)*
                other => Box::pin(async move { close(format!("{other} is not served")) }),
            }
        }
    };
}

with_apis!(dispatch);

fn close(why: String) -> Answered {
    Answered { answer: Answer::Close(why), error: ErrorCode::NONE }
}
