//! Audit events for logins and denied operations. Clients can trigger these at will, so repeated events are only counted.

use std::{net::SocketAddr, time::Duration};

use klamm_protocol::ApiKey;
use tracing::field::display;

use crate::{
    AccessService, AuditService, Operation, Principal, Resource,
    observability::{audit_queue::report, repeats::SuppressedEvents},
};

/// Client-chosen names are truncated to this many characters in audit events.
const NAME_CHARS_MAX: usize = 255;

/// The caller whose operation was denied.
pub(crate) struct DeniedCaller<'a> {
    pub(crate) principal: &'a Principal,
    pub(crate) address: SocketAddr,
    /// The request's client id and API, if it arrived by Kafka's protocol.
    pub(crate) request: Option<(&'a str, ApiKey)>,
}

pub(super) fn truncate_name(name: &str) -> &str {
    name.char_indices().nth(NAME_CHARS_MAX).map_or(name, |(end, _)| &name[..end])
}

/// Formats a resource in the syntax of `klamm acl`, such as `topic:orders`.
pub(crate) fn resource_name(resource: Resource<'_>) -> String {
    let (kind, name) = match resource {
        Resource::Cluster => return "cluster".to_owned(),
        Resource::AnyTopic => ("topic", "*"),
        Resource::Topic(name) => ("topic", name),
        Resource::Group(name) => ("group", name),
        Resource::TransactionalId(name) => ("transactionalid", name),
        Resource::Token(name) => ("delegationtoken", name),
        Resource::User(name) => ("user", name),
    };
    format!("{kind}:{}", truncate_name(name))
}

impl AccessService {
    /// Checks, like [`Self::may`], whether the principal may perform an operation that it is attempting, and audits a denial.
    pub fn authorize(
        &self,
        principal: &Principal,
        address: SocketAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let is_allowed = self.may(principal, address.ip(), operation, resource);
        if !is_allowed {
            self.audit.log_denial(&DeniedCaller { principal, address, request: None }, operation, resource);
        }
        is_allowed
    }
}

impl AuditService {
    /// Audits a denied operation. Every interface's denials come here.
    pub(crate) fn log_denial(
        &self,
        requester: &DeniedCaller<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) {
        let DeniedCaller { principal, address, request } = *requester;
        let (operation, resource) = (operation.name(), resource_name(resource));
        let (client, api) = request.map(|(client, api)| (truncate_name(client), api.name())).unzip();
        let through =
            client.zip(api).map(|(client, api)| format!(" in {api} of client {client}")).unwrap_or_default();
        let event = format!("{operation} on {resource} denied from {}{through}", address.ip());
        if self.should_log_audit_event(principal.as_str(), &event) {
            report!(
                self.queue,
                info,
                Denial,
                "access denied",
                operation,
                resource,
                principal = display(&principal),
                client,
                address = display(&address),
                api
            );
        }
    }

    /// Audits a caller that failed to authenticate at the port for brokers.
    pub fn log_refused_peer(&self, address: SocketAddr, why: &str) {
        self.log_failed_login(None, address, &format!("at the port for brokers: {why}"));
    }

    pub(crate) fn log_login(&self, principal: &Principal, address: SocketAddr, mechanism: &str) {
        if self.should_log_audit_event(
            principal.as_str(),
            &format!("login by {mechanism} from {}", address.ip()),
        ) {
            report!(
                self.queue,
                info,
                Login,
                "login succeeded",
                mechanism,
                principal = display(&principal),
                address = display(&address)
            );
        }
    }

    /// Audits a failed login. `user` is the name that the client claimed, if the login got that far.
    pub(crate) fn log_failed_login(&self, user: Option<&str>, address: SocketAddr, why: &str) {
        let user = user.map(truncate_name);
        let event = format!("failed login of {}: {}", user.unwrap_or("an unnamed user"), truncate_name(why));
        if self.should_log_audit_event(&address.ip().to_string(), &event) {
            report!(self.queue, warn, FailedLogin, "login failed", why, user, address = display(&address));
        }
    }

    /// Logs the counts of repeated and omitted audit events, if the current window has ended.
    pub(crate) fn log_repeated_audit_counts(&self, now: Duration) {
        let counts = self.audit_repeats.lock().expire(now);
        for count in counts {
            match count {
                SuppressedEvents::Repeated { source, event, count } => {
                    report!(self.queue, info, Count, "audit event repeated", event, source, count);
                }
                SuppressedEvents::Omitted { source, count } => {
                    report!(self.queue, warn, Count, "audit events omitted", source, count);
                }
            }
        }
    }

    pub(super) fn should_log_audit_event(&self, source: &str, event: &str) -> bool {
        let now = self.env.clock.monotonic();
        self.log_repeated_audit_counts(now);
        self.audit_repeats.lock().admit(source, event, now)
    }
}
