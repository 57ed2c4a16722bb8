//! Connects the network server to the broker, with a session for each connection.

use std::{
    net::IpAddr,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use klamm_broker::{Broker, Listener};
use klamm_member::Failover;
use klamm_net::{Call, ConnectionInfo, Response, Service, Session};
use klamm_protocol::ApiKey;

use crate::faults::FaultInjector;

/// The broker's service for one Kafka listener.
pub(crate) struct KafkaService {
    pub(crate) broker: Arc<Broker>,
    pub(crate) listener: Arc<Listener>,
    /// Injects faults into requests. Set only under `klamm dev`.
    pub(crate) injector: Option<FaultInjector>,
    pub(crate) failover: Failover,
}

pub(crate) struct KafkaSession(klamm_broker::Session, Option<FaultInjector>, Failover);

impl Service for KafkaService {
    type Session = KafkaSession;

    fn may_connect(&self, address: IpAddr) -> bool {
        self.broker.limits.may_connect(address)
    }

    fn open(&self, info: ConnectionInfo) -> KafkaSession {
        let (broker, listener) = (Arc::clone(&self.broker), Arc::clone(&self.listener));
        KafkaSession(
            klamm_broker::Session::open(broker, listener, info.local, info.peer),
            self.injector.clone(),
            self.failover.clone(),
        )
    }
}

impl Session for KafkaSession {
    fn on_peer_certificate(&mut self, subject: &str) {
        self.0.authenticate_by_certificate(subject);
    }

    fn call(&mut self, frame: Bytes) -> Call {
        let is_metadata = frame.starts_with(&(ApiKey::Metadata as i16).to_be_bytes());
        let call = match &self.1 {
            Some(injector) => injector.call(frame, |frame| handle(&mut self.0, frame)),
            None => handle(&mut self.0, frame),
        };
        if is_metadata { after_failover(call, self.2.clone()) } else { call }
    }

    fn poll_closed(&mut self, context: &mut Context<'_>) -> Poll<&'static str> {
        self.0.poll_closed(context)
    }

    fn is_unavailable(&self) -> bool {
        self.0.is_broker_outdated()
    }

    fn extra_bytes(&self) -> usize {
        self.0.extra_bytes()
    }

    fn is_before_login(&self) -> bool {
        self.0.is_before_login()
    }

    fn allows_empty_frame(&self) -> bool {
        self.0.allows_empty_frame()
    }

    fn frame_bytes_max(&self) -> usize {
        self.0.frame_bytes_max()
    }
}

/// Delays a Metadata request while a crashed broker's partitions get new leaders. After a response without them, librdkafka would wait a
/// second before it asks again.
fn after_failover(call: Call, failover: Failover) -> Call {
    let Call { overlaps, response } = call;
    let response = async move {
        failover.wait_for_leaders().await;
        response.await
    };
    Call { overlaps, response: Box::pin(response) }
}

fn handle(session: &mut klamm_broker::Session, frame: Bytes) -> Call {
    let (overlaps, response) = session.call(frame);
    // An `async` block would hold the large future twice.
    let response = response.map(|action| match action {
        klamm_broker::ResponseAction::Frame(frame) => Response::Frame(frame),
        klamm_broker::ResponseAction::Nothing => Response::Nothing,
        klamm_broker::ResponseAction::Close(reason) => Response::close(reason),
    });
    Call { overlaps, response: Box::pin(response) }
}
