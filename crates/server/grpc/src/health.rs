//! The standard gRPC health service (`grpc.health.v1`), which reports the broker's readiness. It needs no authentication, so that
//! Kubernetes and load balancers can call it.

use std::{sync::Arc, time::Duration};

use futures_util::stream;
use klamm_broker::Broker;
use tonic::{Request, Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server,
};

use crate::{CallResult, ResponseStream, v1::broker_service_server::SERVICE_NAME};

/// How often a Watch call polls the broker's status.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Health(pub(crate) Arc<Broker>);

fn status(broker: &Broker) -> ServingStatus {
    if broker.monitoring.unready_reasons().is_empty() {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

fn is_known_service(request: &HealthCheckRequest) -> bool {
    ["", SERVICE_NAME].contains(&&*request.service)
}

#[tonic::async_trait]
impl health_server::Health for Health {
    type WatchStream = ResponseStream<HealthCheckResponse>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> CallResult<HealthCheckResponse> {
        match is_known_service(request.get_ref()) {
            true => Ok(Response::new(response(status(&self.0)))),
            false => Err(Status::not_found(format!("there is no service {}", request.get_ref().service))),
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> CallResult<Self::WatchStream> {
        let is_known_service = is_known_service(request.get_ref());
        let changes = stream::unfold((Arc::clone(&self.0), None), move |(broker, reported)| async move {
            loop {
                let current = if is_known_service { status(&broker) } else { ServingStatus::ServiceUnknown };
                if reported != Some(current) {
                    return Some((Ok(response(current)), (broker, Some(current))));
                }
                tokio::time::sleep(WATCH_INTERVAL).await;
            }
        });
        Ok(Response::new(Box::pin(changes)))
    }
}
