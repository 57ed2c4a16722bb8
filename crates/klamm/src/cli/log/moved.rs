//! `klamm.log` sets levels by module. If a module has been renamed since a release, directives with its old name still apply to it.

/// Each module's released name and current name. The first matching row applies.
const RENAMED_MODULES: [(&str, &str); 13] = [
    ("klamm::issuer", "klamm_node::jwks"),
    ("klamm::tuning", "klamm_node::dynamic_config"),
    ("klamm::", "klamm_node::"),
    ("klamm_broker::api", "klamm_broker::request::dispatch"),
    ("klamm_broker::compacting", "klamm_broker::maintenance::compaction"),
    ("klamm_broker::mover", "klamm_broker::cluster::mover"),
    ("klamm_broker::outbox", "klamm_broker::cluster::outbox"),
    ("klamm_broker::retention", "klamm_broker::maintenance::retention"),
    ("klamm_broker::session", "klamm_broker::request::session"),
    ("klamm_broker::tiering", "klamm_broker::maintenance::tiering"),
    ("klamm_broker::transactions::courier", "klamm_broker::transactions::marker_sender"),
    ("klamm_sql::table::delta", "klamm_sql::delta"),
    ("klamm_sql::table=", "klamm_sql::delta="),
];

/// Returns the directives, and adds a copy with the current module name after each one that uses an old name.
pub(super) fn with_current_module_names(directives: &str) -> String {
    let both = |directive: &str| {
        let moved = RENAMED_MODULES
            .iter()
            .find_map(|(old, new)| Some(format!(",{new}{}", directive.strip_prefix(old)?)));
        format!("{directive}{}", moved.unwrap_or_default())
    };
    directives.split(',').map(both).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
#[test]
fn released_names_still_select_their_modules() {
    assert_eq!(with_current_module_names("warn,klamm_net=debug"), "warn,klamm_net=debug");
    assert_eq!(
        with_current_module_names("klamm::node=info,klamm::issuer=off"),
        "klamm::node=info,klamm_node::node=info,klamm::issuer=off,klamm_node::jwks=off"
    );
}
