//! The CustomResourceDefinitions, as `klamm-operator crds` prints them and `deploy/operator/crds.yml` has them.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, ValidationRule,
};

/// All definitions, as YAML documents.
pub fn manifest() -> String {
    let definitions = [
        crate::cluster::definition(),
        crate::topic::definition(),
        crate::user::definition(),
        crate::role::definition(),
    ];
    let mut text = "# Generated: klamm-operator crds > deploy/operator/crds.yml\n".to_owned();
    for definition in definitions {
        text += "---\n";
        text += &serde_saphyr::to_string(&definition).expect("a definition is plain data");
    }
    text
}

/// Sets the CEL rules, each with its message, that need more of a resource than its spec.
pub fn with_rules(
    mut definition: CustomResourceDefinition,
    rules: impl IntoIterator<Item = (String, String)>,
) -> CustomResourceDefinition {
    let rule = |(rule, message)| ValidationRule { rule, message: Some(message), ..Default::default() };
    let schema = definition.spec.versions[0].schema.as_mut().and_then(|all| all.open_api_v3_schema.as_mut());
    schema.expect("it is derived").x_kubernetes_validations = Some(rules.into_iter().map(rule).collect());
    definition
}

#[cfg(test)]
#[test]
fn the_manifest_is_current() {
    let committed = include_str!("../../deploy/operator/crds.yml");
    assert!(manifest() == committed, "run: klamm-operator crds > deploy/operator/crds.yml");
}
