//! The CustomResourceDefinitions, as `klamm-operator crds` prints them and `deploy/operator/crds.yml` has them.

use kube::CustomResourceExt;

/// All definitions, as YAML documents.
pub fn manifest() -> String {
    let definitions = [crate::cluster::KlammCluster::crd()];
    let mut text = "# Generated: klamm-operator crds > deploy/operator/crds.yml\n".to_owned();
    for definition in definitions {
        text += "---\n";
        text += &serde_saphyr::to_string(&definition).expect("a definition is plain data");
    }
    text
}
