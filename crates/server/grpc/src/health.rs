//! Whether the broker does its work, in gRPC's own words (`grpc.health.v1`). Kubernetes and load balancers ask without logging in.

use std::{sync::Arc, time::Duration};

use futures_util::stream;
use klamm_broker::Broker;
use tonic::{Request, Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server,
};

use crate::{Answered, Streamed, v1::broker_service_server::SERVICE_NAME};

/// Those who watch hear of a change after this time at most.
const LOOK: Duration = Duration::from_secs(1);

pub(crate) struct Health(pub(crate) Arc<Broker>);

fn status(broker: &Broker) -> ServingStatus {
    if broker.unready_reasons().is_empty() { ServingStatus::Serving } else { ServingStatus::NotServing }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

fn is_known(request: &HealthCheckRequest) -> bool {
    ["", SERVICE_NAME].contains(&&*request.service)
}

#[tonic::async_trait]
impl health_server::Health for Health {
    type WatchStream = Streamed<HealthCheckResponse>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Answered<HealthCheckResponse> {
        match is_known(request.get_ref()) {
            true => Ok(Response::new(response(status(&self.0)))),
            false => Err(Status::not_found(format!("there is no service {}", request.get_ref().service))),
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Answered<Self::WatchStream> {
        let is_known = is_known(request.get_ref());
        let changes = stream::unfold((Arc::clone(&self.0), None), move |(broker, told)| async move {
            loop {
                let now = if is_known { status(&broker) } else { ServingStatus::ServiceUnknown };
                if told != Some(now) {
                    return Some((Ok(response(now)), (broker, Some(now))));
                }
                tokio::time::sleep(LOOK).await;
            }
        });
        Ok(Response::new(Box::pin(changes)))
    }
}
