//! Serves schema registry requests for one caller, with its permissions, its quota and its audit lines.
//!
//! Contract: the subjects `T-key` and `T-value` have the ACLs of the topic T. Any other subject has the ACLs of the topic with the same
//! name. Every admitted caller may read the registry's global settings; changing them needs AlterConfigs on the cluster.

use std::{cell::Cell, net::SocketAddr, sync::Arc};

use async_trait::async_trait;
use klamm_protocol::Uuid;
use klamm_registry::{Command, Outcome, Registry};
use klamm_registry_api::{Action, BODY_BYTES_MAX, Host, HostError, Request, Response, SchemaCache};
use tokio::sync::oneshot;

use crate::{
    Operation, Principal, RegistryService, Resource,
    observability::{
        access_log::{DeniedCaller, resource_name},
        audit,
    },
    request::restoring,
};

tokio::task_local! {
    /// True once the request that runs in this task has submitted a command to the controller.
    static HAS_SUBMITTED: Cell<bool>;
}

/// A client of the schema registry. It has been authenticated, if the listener requires that.
pub struct Caller {
    /// The registry of the broker that serves the request.
    pub service: Arc<RegistryService>,
    /// The client's principal.
    pub principal: Principal,
    /// The client's network address.
    pub address: SocketAddr,
    /// The client id, for quotas and audit lines.
    pub client: Arc<str>,
}

impl Caller {
    /// Responds to a request of Confluent's REST API.
    ///
    /// Dropping the future cancels the request, unless it has already submitted a change. In that case it runs to completion, so that the
    /// change is audited.
    #[klamm_env::boxed]
    pub async fn respond(self, request: Request) -> Response {
        if request.method == "GET" {
            return self.respond_and_count(request).await;
        }
        let (mut sender, receiver) = oneshot::channel();
        tokio::spawn(HAS_SUBMITTED.scope(Cell::new(false), async move {
            let response = tokio::select! { biased;
                () = async {
                    sender.closed().await;
                    if HAS_SUBMITTED.with(Cell::get) {
                        std::future::pending::<()>().await;
                    }
                } => return,
                response = self.respond_and_count(request) => response,
            };
            drop(sender.send(response));
        }));
        receiver.await.unwrap_or_else(|_| Response::error(500, "the request failed; see the broker's log"))
    }

    async fn respond_and_count(&self, request: Request) -> Response {
        let response = match self.refusal(&request) {
            Some(refusal) => refusal,
            None => {
                let work = Box::pin(klamm_registry_api::respond(self, request));
                self.service.limits.within_request_quota(&self.principal, &self.client, work).await
            }
        };
        self.service.count_registry_response(response.status);
        response
    }

    fn refusal(&self, request: &Request) -> Option<Response> {
        if request.body.len() > BODY_BYTES_MAX {
            return Some(Response::error(413, &format!("a request may have {BODY_BYTES_MAX} bytes at most")));
        }
        let reason = restoring::unfinished_restore_message(&self.service.requests)?;
        Some(Response::error(503, &reason))
    }
}

/// Returns the name of the topic whose ACLs apply to a subject. `subject` must not include its context.
pub(crate) fn acl_topic_of_subject(subject: &str) -> &str {
    // Copies and restores put an earlier schema beside its subject, as `SUBJECT~NUMBER`.
    let beside = subject.rsplit_once('~').filter(|(_, number)| number.parse::<u32>().is_ok());
    let subject = beside.map_or(subject, |(subject, _)| subject);
    let topic = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"));
    topic.filter(|topic| !topic.is_empty()).unwrap_or(subject)
}

/// Returns the operation and resource that an action must be authorized for, or None if it needs no permission.
fn required_permission(action: Action, subject: Option<&str>) -> Option<(Operation, Resource<'_>)> {
    let Some(subject) = subject else {
        return (action != Action::Read).then_some((Operation::AlterConfigs, Resource::Cluster));
    };
    let operation = match action {
        Action::Read => Operation::Describe,
        Action::Write => Operation::Write,
        Action::Delete => Operation::Delete,
        Action::Configure => Operation::AlterConfigs,
    };
    Some((operation, Resource::Topic(acl_topic_of_subject(subject))))
}

#[async_trait]
impl Host for Caller {
    fn registry(&self) -> Registry {
        self.service.local_shards.image.load().registry().clone()
    }

    fn schemas(&self) -> &SchemaCache {
        &self.service.schemas
    }

    async fn catch_up(&self) -> Result<(), HostError> {
        self.service.catch_up_with_registry().await
    }

    async fn submit(&self, command: Command) -> Result<Outcome, HostError> {
        // The task-local may be unset, because this trait can also be called outside the task that `respond` spawns.
        HAS_SUBMITTED.try_with(|has_submitted| has_submitted.set(true)).ok();
        self.service.submit_to_registry(command).await
    }

    async fn offload(&self, job: &mut (dyn FnMut() + Send)) {
        klamm_env::offload(job).await;
        // A cancellation point: if the client has disconnected, the request is dropped here.
        tokio::task::yield_now().await;
    }

    fn may(&self, action: Action, subject: Option<&str>) -> bool {
        required_permission(action, subject).is_none_or(|(operation, resource)| {
            self.service.access.may(&self.principal, self.address.ip(), operation, resource)
        })
    }

    fn deny(&self, action: Action, subject: Option<&str>) -> String {
        let (operation, resource) =
            required_permission(action, subject).unwrap_or((Operation::Describe, Resource::Cluster));
        let on = resource_name(resource);
        let reason = format!("{} lacks the right {} on {on}", self.principal, operation.name());
        let caller = DeniedCaller { principal: &self.principal, address: self.address, request: None };
        self.service.audit.log_denial(&caller, operation, resource);
        format!("{reason}; `klamm acl allow` grants it")
    }

    fn audit(&self, change: &str, subject: &str) {
        audit::registry_changed(
            &self.service.audit,
            &self.principal,
            &self.client,
            self.address,
            change,
            subject,
        );
    }

    fn now_ms(&self) -> i64 {
        self.service.env.clock.wall_ms()
    }

    fn cluster_id(&self) -> Option<String> {
        self.service.local_shards.image.load().id().map(|id| Uuid(id).to_string())
    }
}

#[cfg(test)]
#[test]
fn subjects_use_the_acls_of_topics() {
    for (subject, topic) in [
        ("orders-value", "orders"),
        ("orders-key", "orders"),
        ("orders-key-value", "orders-key"),
        ("shop.Order", "shop.Order"),
        ("-value", "-value"),
    ] {
        assert_eq!(
            required_permission(Action::Write, Some(subject)),
            Some((Operation::Write, Resource::Topic(topic)))
        );
    }
    assert_eq!(required_permission(Action::Read, None), None);
    assert_eq!(
        required_permission(Action::Configure, None),
        Some((Operation::AlterConfigs, Resource::Cluster))
    );
}
