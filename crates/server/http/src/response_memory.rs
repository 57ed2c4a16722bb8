//! Charges HTTP responses to the broker's memory for responses, like those of Kafka's protocol.

use std::sync::Arc;

use axum::{
    body::{Body, HttpBody as _, to_bytes},
    extract::{Request, State},
    http::{Method, StatusCode},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use klamm_broker::{Principal, Recipient};

use crate::{
    AppState,
    caller::{CLIENT_ID, Caller, client_address, peer},
    problem::Problem,
};

/// Returns the size of a body that is in memory as a whole.
fn body_bytes(body: &Body) -> Option<usize> {
    usize::try_from(body.size_hint().exact()?).ok()
}

/// Returns the size at which a page of records should stop now.
pub(crate) fn allowance(caller: &Caller) -> usize {
    let address = caller.identity.address.ip();
    Recipient::new(&caller.app.broker.limits, &Principal::anonymous(), address, CLIENT_ID, &Arc::default())
        .allowance()
}

/// Middleware that counts a body until it is written. If the response to a GET does not fit, it is built again once it does.
pub(crate) async fn charge(State(app): State<AppState>, request: Request, next: Next) -> Response {
    let (head, body) = request.into_parts();
    // The login is checked further inside, so HTTP's clients differ only by their addresses.
    let (principal, reader) = (Principal::anonymous(), Arc::clone(&peer(&head).reader));
    let recipient =
        Recipient::new(&app.broker.limits, &principal, client_address(&app, &head).ip(), CLIENT_ID, &reader);
    // Monitoring must show a lack of memory, so it does not wait.
    let may_repeat =
        head.method == Method::GET && body_bytes(&body) == Some(0) && head.uri.path() != "/metrics";
    let mut body = Some(body);
    loop {
        let request = Request::from_parts(head.clone(), body.take().unwrap_or_default());
        let response = next.clone().run(request).await;
        let Some(bytes) = body_bytes(response.body()).filter(|bytes| *bytes > 0) else { return response };
        if may_repeat && !recipient.has_room(bytes) {
            drop(response);
            recipient.await_room(bytes).await;
            continue;
        }
        let (head, body) = response.into_parts();
        let mut frame = match to_bytes(body, bytes).await {
            Ok(bytes) => [bytes],
            Err(error) => {
                return Problem::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response();
            }
        };
        recipient.charge(&mut frame);
        let [bytes] = frame;
        return Response::from_parts(head, bytes.into());
    }
}
