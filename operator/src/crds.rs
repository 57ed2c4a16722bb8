//! The CustomResourceDefinitions that `klamm-operator crds` prints and `deploy/operator/crds.yml` contains.

/// Returns all CustomResourceDefinitions as YAML documents.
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

#[cfg(test)]
#[test]
fn the_manifest_is_current() {
    let committed = include_str!("../../deploy/operator/crds.yml");
    assert!(manifest() == committed, "run: klamm-operator crds > deploy/operator/crds.yml");
}
