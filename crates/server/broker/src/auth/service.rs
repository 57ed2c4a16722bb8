//! The state and the dependencies of [`AccessService`].

use std::sync::Arc;

use klamm_env::{Env, LogLimit};

use crate::{
    AuditService, Authorizer, BrokerConfig, LimitService, LocalShards, MetadataService,
    auth::sessions::LocalSessions, broker::Context,
};

/// Authenticates and authorizes clients, and manages their sessions, roles and ACLs.
pub struct AccessService {
    pub(crate) env: Env,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) local_shards: LocalShards,
    pub(crate) metadata: Arc<MetadataService>,
    pub(crate) audit: Arc<AuditService>,
    pub(crate) limits: Arc<LimitService>,
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) sessions: LocalSessions,
    /// Rate-limits warnings about certificates that map to an empty name.
    pub(crate) empty_name_log_limit: LogLimit,
    /// The controller holds it from reading the users until its change of them is in effect.
    pub(crate) user_changes: tokio::sync::Mutex<()>,
}

impl AccessService {
    pub(crate) fn new(
        context: &Context,
        metadata: &Arc<MetadataService>,
        audit: &Arc<AuditService>,
        limits: &Arc<LimitService>,
        authorizer: Arc<dyn Authorizer>,
    ) -> Self {
        Self {
            env: context.env.clone(),
            config: Arc::clone(&context.config),
            local_shards: context.local_shards.clone(),
            metadata: Arc::clone(metadata),
            audit: Arc::clone(audit),
            limits: Arc::clone(limits),
            authorizer,
            sessions: LocalSessions::default(),
            empty_name_log_limit: LogLimit::for_client_events(),
            user_changes: tokio::sync::Mutex::default(),
        }
    }
}
