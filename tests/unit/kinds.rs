//! `Kind::ALL` is the list of kinds. The compiler holds the code to it, and these tests all other files.

use std::fs;

use rivven_fsm::Kind::{self, Backup, Cluster, Restore};
use rivven_operator::api::{crds, resource};

/// A file, the texts before and after each list of kinds in it, and the kinds that do not belong there.
#[rustfmt::skip]
const LISTS: &[(&str, &str, &str, &[Kind])] = &[
    ("charts/rivven-operator/Chart.yaml", "artifacthub.io/crds:", "artifacthub.io", &[]),
    ("charts/rivven-operator/templates/_rules.tpl", "apiGroups: [rivven.io]", "verbs", &[]),
    ("charts/rivven-operator/templates/admission-policy.yaml", "apiGroups: [rivven.io]", "- ", &[]),
    ("charts/rivven-operator/templates/roles.yaml", "\"view\"", "\n", &[]),
    ("charts/rivven-operator/templates/roles.yaml", "\"edit\"", "\n", &[Cluster]),
    ("charts/rivven/README.md", "The chart contains only", ".", &[Restore]),
    ("deploy/argocd/argocd-cm.yaml", "\ndata:", "\n\n", &[]),
    ("docs/protect/restore.md", "that your specs name, then", ".", &[Restore]),
    ("docs/dev/state.md", "`rivven.io/finalizer` to", ".", &[Backup, Restore]),
    ("docs/run/gitops.md", "Deployment tools judge", ".", &[]),
    ("docs/start/install.md", "\nkubectl delete ", "\n", &[]),
];

#[test]
fn permissions_health_checks_and_documents_name_every_kind() {
    for (file, before, after, left_out) in LISTS {
        let text = fs::read_to_string(file).unwrap();
        assert!(text.contains(before), "{file} no longer has {before:?}");
        for rest in text.split(before).skip(1) {
            let list = rest.split(after).next().unwrap().to_lowercase();
            let is_missing = |kind: &Kind| !list.contains(&kind.as_str().to_lowercase());
            let missing: Vec<Kind> = Kind::ALL.into_iter().filter(is_missing).collect();
            assert_eq!(missing, *left_out, "the kinds that {file} omits in {list}");
        }
    }
}

#[test]
fn every_kind_has_a_crd_that_the_plugin_and_kubectl_get_rivven_find() {
    for (kind, crd) in Kind::ALL.into_iter().zip(crds()) {
        let (resource, names) = (resource(kind), crd.spec.names);
        assert_eq!((resource.kind, resource.plural), (names.kind, names.plural));
        assert_eq!(resource.group, crd.spec.group);
        assert_eq!(resource.version, crd.spec.versions[0].name);
        assert!(names.categories.unwrap().contains(&"rivven".to_owned()));
    }
}

#[test]
fn helm_can_adopt_the_plain_crds_and_does_not_delete_them() {
    for crd in rivven_operator::api::crds() {
        let yaml = rivven_operator::api::crd_yaml(&crd).unwrap();
        for mark in [
            "app.kubernetes.io/managed-by: Helm",
            "meta.helm.sh/release-name: rivven-operator",
            "meta.helm.sh/release-namespace: default",
            "helm.sh/resource-policy: keep",
        ] {
            assert!(yaml.contains(mark), "{mark}");
        }
    }
}
