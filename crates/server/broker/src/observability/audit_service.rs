//! The state and the dependencies of [`AuditService`].

use std::sync::Arc;

use klamm_env::Env;
use parking_lot::Mutex;

use crate::{
    broker::Context,
    observability::{audit_queue::AuditQueue, repeats::AuditDeduplicator},
};

/// Logs logins, denials and changes, and queues them for the audit topic.
pub struct AuditService {
    pub(crate) env: Env,
    pub(crate) queue: Arc<AuditQueue>,
    /// Recent logins and denials, tracked to suppress repeated audit events.
    pub(super) audit_repeats: Mutex<AuditDeduplicator>,
}

impl AuditService {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            env: context.env.clone(),
            queue: Arc::new(AuditQueue::new(context.config.id, Arc::clone(&context.env.clock))),
            audit_repeats: Mutex::default(),
        }
    }
}
