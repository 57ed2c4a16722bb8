//! Decodes a request, calls its handler, and encodes the response.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
};

use klamm_protocol::{
    ApiKey, Decode as _, DecodeError, Decoder, ErrorCode, Message as _, encode_response_frame,
};

use crate::{
    Broker, handlers,
    request::apis::with_apis,
    request::{
        context::{CompletedRequest, Incoming, NoResponse, ResponseAction, Routed},
        throttling::RequestTimeMeter,
    },
};

macro_rules! dispatch {
    ($($name:ident = $handler:ident, $request:ident, $service:ident, overlaps: $overlaps:literal;)*) => {
        /// Decodes a request, runs its handler, and encodes the response. The request's API and version must be served.
        pub(crate) fn dispatch<'a>(
            broker: &'a Arc<Broker>,
            incoming: &'a Incoming,
        ) -> Pin<Box<dyn Future<Output = CompletedRequest> + Send + 'a>> {
            match incoming.api {
                $(ApiKey::$name => Box::pin(async move {
                    let (mut decoder, mut meter) = (Decoder::new(&incoming.frame), RequestTimeMeter::of(incoming));
                    // Trailing bytes after the request are ignored, as in Kafka: librdkafka 2 sends some with Metadata v12.
                    let request = match incoming.skip_header(&mut decoder)
                        .and_then(|()| meter.time(|| klamm_protocol::$request::decode(&mut decoder, incoming.version))) {
                        Ok(request) => request,
                        Err(error) => return refuse_undecodable(incoming, &error),
                    };
                    let routed = Routed::new(&broker.$service, incoming, broker);
                    let mut handling = pin!(handlers::$handler::handle(&routed, request));
                    match poll_fn(|cx| meter.time(|| handling.as_mut().poll(cx))).await {
                        Ok(mut response) => {
                            meter.charge();
                            response.set_throttle_time_ms(incoming.throttle_ms());
                            match meter.time(|| encode_response_frame(incoming.version, incoming.correlation_id, &response)) {
                                Ok((frame, error)) => CompletedRequest { action: ResponseAction::Frame(frame), error },
                                Err(error) => {
                                    tracing::error!(api = %incoming.api, version = incoming.version, %error, "the response can't be encoded");
                                    close(format!("the {} response can't be encoded: {error}", incoming.api))
                                }
                            }
                        }
                        Err(NoResponse::NotRequested) => CompletedRequest { action: ResponseAction::Nothing, error: ErrorCode::NONE },
                        Err(NoResponse::Close(reason)) => close(reason),
                    }
                }),)*
                other => Box::pin(async move { close(format!("{other} is not served")) }),
            }
        }
    };
}

with_apis!(dispatch);

fn refuse_undecodable(incoming: &Incoming, error: &DecodeError) -> CompletedRequest {
    if incoming.api == ApiKey::StreamsGroupHeartbeat && matches!(error, DecodeError::Budget { .. }) {
        let response = handlers::streams_group_heartbeat::oversized_response();
        if let Ok((frame, error)) =
            encode_response_frame(incoming.version, incoming.correlation_id, &response)
        {
            return CompletedRequest { action: ResponseAction::Frame(frame), error };
        }
    }
    close(format!("a bad {} request: {error}", incoming.api))
}

fn close(reason: String) -> CompletedRequest {
    CompletedRequest { action: ResponseAction::Close(reason), error: ErrorCode::NONE }
}
