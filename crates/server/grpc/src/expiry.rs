//! Closes a response stream when its caller's login expires.

use std::{sync::Arc, task::Poll};

use futures_util::{StreamExt as _, stream};
use klamm_broker::{Identity, LoginError};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::{ResponseStream, caller::unauthenticated};

/// Wraps a response stream so that it fails with `UNAUTHENTICATED` when the login expires.
pub(crate) fn fail_at_login_expiry<T: 'static>(
    identity: Identity,
    responses: ResponseStream<T>,
) -> ResponseStream<T> {
    let responses = Arc::new(Mutex::new(Some(responses)));
    // A separate task drops the stream. If the caller has stopped reading, the stream is not polled, and the caller would stay in its
    // group.
    let (mut timer, expiring) = (JoinSet::new(), Arc::clone(&responses));
    timer.spawn(async move {
        identity.expired().await;
        *expiring.lock() = None;
    });
    Box::pin(stream::poll_fn(move |cx| match timer.poll_join_next(cx) {
        Poll::Ready(ended) => Poll::Ready(ended.map(|_| Err(unauthenticated(LoginError::Expired)))),
        Poll::Pending => responses.lock().as_mut().map_or(Poll::Pending, |open| open.poll_next_unpin(cx)),
    }))
}
