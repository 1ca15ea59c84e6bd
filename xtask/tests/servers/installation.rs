//! Installs the operator's chart with Helm 3 and 4 in the orders that `docs/start/install.md` lists, on an
//! API server without nodes.

use std::process::Command;
use std::sync::{Mutex, PoisonError};

use rivven_test_support::process::{output, program};
use tempfile::TempDir;

/// A version of Helm.
struct Helm {
    /// Its path in the cache.
    path: &'static str,
    variable: &'static str,
    /// The flag with which it overwrites what kubectl has applied.
    force: &'static str,
}

const HELM_3: Helm = Helm {
    path: "bin/helm",
    variable: "RIVVEN_HELM",
    force: "",
};

const FUNCTIONS: &str = r#"
    chart=charts/rivven-operator
    release() { "$HELM" "$1" rivven-operator "$chart" "${@:2}"; }
    fails_with() { if said=$("${@:2}" 2>&1); then return 1; fi; grep -qF "$1" <<<"$said"; }
    selects() { kubectl get crd rivventopics.rivven.io -o 'jsonpath={.spec.versions[0].selectableFields[0].jsonPath}'; }
"#;

/// The refusal must leave no release behind, or the corrected command would find its name taken.
const CRDS_FIRST: &str = r#"
    kubectl apply -f deploy/crds/
    release install
    test -z "$(selects)"
    "$HELM" uninstall rivven-operator

    fails_with 'invalid ownership metadata' release install --namespace rivven-system --create-namespace
    release install --namespace rivven-system --create-namespace --take-ownership $FORCE
"#;

const CHART_FIRST: &str = r#"
    release install --namespace rivven-system --create-namespace
    release upgrade --namespace rivven-system
    test "$(selects)" = .spec.clusterRef.name

    kubectl apply -f deploy/crds/
    release upgrade --namespace rivven-system $FORCE
    release upgrade --namespace rivven-system
"#;

/// Moves from the plain manifests to Helm, and then upgrades to a chart whose CRDs differ.
const MANIFESTS_FIRST: &str = r#"
    kubectl apply --server-side -f deploy/crds/
    kubectl apply -f deploy/operator/
    release install --namespace rivven-system --take-ownership $FORCE

    cp -r "$chart" "$HOME/next"
    chart=$HOME/next
    sed -i 's/^    served: true$/    deprecated: true\n&/' "$chart"/files/crds/*topics.yaml
    test -z "$FORCE" || fails_with 'conflict with "kubectl' release upgrade --namespace rivven-system
    release upgrade --namespace rivven-system $FORCE
    test "$(kubectl get crd rivventopics.rivven.io -o 'jsonpath={.spec.versions[0].deprecated}')" = true
    release upgrade --namespace rivven-system
    test "$(selects)" = .spec.clusterRef.name
"#;

/// Helm 4 ignores a `null` in a parent's values, so OpenShift would refuse any id that the chart sets by default.
const AS_DEPENDENCY: &str = r#"
    mkdir -p "$HOME/parent/charts"
    cp -r "$chart" "$HOME/parent/charts/"
    chart=$HOME/parent
    echo '{apiVersion: v2, name: parent, version: 1.0.0, dependencies: [{name: rivven-operator, version: "*"}]}' >"$chart/Chart.yaml"
    echo 'rivven-operator: {securityContext: {runAsUser: null, runAsGroup: null}}' >"$chart/values.yaml"
    release install --namespace rivven-system --create-namespace
    pod=$(kubectl get deployment rivven-operator --namespace rivven-system -o 'jsonpath={.spec.template.spec}')
    grep -qF '"runAsNonRoot":true' <<<"$pod"
    test -z "$(grep -oE 'runAsUser|runAsGroup|fsGroup' <<<"$pod")"
"#;

impl Helm {
    /// Runs commands, which must all succeed, against a new API server.
    fn run(&self, commands: &str) {
        static PORTS: Mutex<()> = Mutex::new(());
        let _ports = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
        let (home, bin) = (TempDir::new().unwrap(), program("RIVVEN_BIN", "bin"));
        output(
            Command::new("bash")
                .arg("tests/cluster/oldest.sh")
                .args([
                    home.path().join("state"),
                    bin.join("etcd"),
                    bin.join("kube-apiserver"),
                ])
                .args(["bash", "-euxc", &format!("{FUNCTIONS}{commands}")])
                .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
                .env_clear()
                .env("PATH", format!("{}:/usr/bin:/bin", bin.display()))
                .env("HOME", home.path())
                .env("HELM", program(self.variable, self.path))
                .env("FORCE", self.force),
        );
    }
}

#[test]
fn helm_3_installs_the_chart_after_the_crds() {
    HELM_3.run(CRDS_FIRST);
}

mod long {
    use super::*;

    #[test]
    fn helm_3_upgrades_what_kubectl_has_applied() {
        HELM_3.run(CHART_FIRST);
        HELM_3.run(MANIFESTS_FIRST);
    }
}

mod with_helm_4 {
    use super::*;

    const HELM_4: Helm = Helm {
        path: "helm-4/bin/helm",
        variable: "RIVVEN_HELM_4",
        force: "--force-conflicts",
    };

    #[test]
    fn helm_4_installs_the_chart_after_the_crds() {
        HELM_4.run(CRDS_FIRST);
    }

    #[test]
    fn as_a_dependency_the_chart_leaves_the_user_to_the_platform() {
        HELM_4.run(AS_DEPENDENCY);
    }

    mod long {
        use super::*;

        #[test]
        fn helm_4_upgrades_what_kubectl_has_applied() {
            HELM_4.run(CHART_FIRST);
            HELM_4.run(MANIFESTS_FIRST);
        }
    }
}
