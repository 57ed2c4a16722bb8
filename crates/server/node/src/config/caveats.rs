//! Warnings about valid configurations that may not do what the operator expects.

use super::{Config, is_loopback};

const ALLOW_EVERYONE_KEY: &str = "allow.everyone.if.no.acl.found";

impl Config {
    /// Returns warnings for the operator about this configuration, one sentence each. A broker logs them when it starts.
    pub fn caveats(&self) -> Vec<String> {
        let mut all = Vec::new();
        let (message, request) = (self.message_max_bytes, self.socket_request_max_bytes);
        if message > request {
            all.push(format!(
                "message.max.bytes is {message}, but a batch must fit into a request of {request} bytes, as in Kafka; \
                 raise socket.request.max.bytes for larger ones"
            ));
        }
        let has_peers =
            self.cluster_seed_only || !(self.cluster_seeds.is_empty() && self.cluster_brokers.is_empty());
        let bound = if self.peer_listen.is_empty() { self.first_address() } else { &self.peer_listen };
        if has_peers && self.cluster_secret.is_empty() && !is_loopback(bound) {
            all.push(
                "the cluster has no secret, so whoever reaches the port for its brokers could join it and read everything; \
                 give all its nodes the same cluster.secret"
                    .to_owned(),
            );
        }
        let for_acls = [
            ("super.users", !self.super_users.is_empty()),
            (ALLOW_EVERYONE_KEY, self.sources.of(ALLOW_EVERYONE_KEY).is_set()),
        ];
        for (key, _) in for_acls.into_iter().filter(|(_, is_set)| *is_set && self.is_authorization_off()) {
            all.push(format!(
                "{key} has no effect, because no ACLs are enforced: every user is an administrator; set authorization=acls"
            ));
        }
        all
    }

    fn is_authorization_off(&self) -> bool {
        match self.authorization.as_str() {
            "auto" => self.listeners().is_ok_and(|listeners| {
                !listeners.iter().any(|listener| self.authenticates_clients(listener))
            }),
            other => other == "none",
        }
    }
}
