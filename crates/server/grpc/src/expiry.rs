//! Ends a stream with its caller's login.

use std::{sync::Arc, task::Poll};

use futures_util::{StreamExt as _, stream};
use klamm_broker::{Identity, LoginError};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::{Streamed, caller::unauthenticated};

/// The responses until the login expires, and then `UNAUTHENTICATED`.
pub(crate) fn until_expiry<T: 'static>(identity: Identity, responses: Streamed<T>) -> Streamed<T> {
    let responses = Arc::new(Mutex::new(Some(responses)));
    // A task drops them, because a caller that has stopped reading is not polled, and would stay in its group.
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
