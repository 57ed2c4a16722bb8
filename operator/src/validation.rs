//! Validation rules in CustomResourceDefinitions.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, ValidationRule,
};

/// Sets the root-level CEL rules of a definition, given as `(rule, message)`. These rules can read more of a resource than its spec.
pub fn with_validation_rules(
    mut definition: CustomResourceDefinition,
    rules: impl IntoIterator<Item = (String, String)>,
) -> CustomResourceDefinition {
    let rule = |(rule, message)| ValidationRule { rule, message: Some(message), ..Default::default() };
    let schema = definition.spec.versions[0].schema.as_mut().and_then(|all| all.open_api_v3_schema.as_mut());
    schema.expect("it is derived").x_kubernetes_validations = Some(rules.into_iter().map(rule).collect());
    definition
}
