//! Installs operators from the chart, with exactly the permissions that the chart grants.

use std::fs;
use std::process::Stdio;

use anyhow::{Context, Result, bail};
use k8s_openapi::api::admissionregistration::v1::{
    ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client, ResourceExt};
use tokio::process::Command;
use tokio::sync::Mutex;

use crate::{client, commands, variable, wait};

/// The namespace of the cluster-wide operator.
pub const NAMESPACE: &str = "rivven-system";
/// Name of the Helm release.
pub const RELEASE: &str = "rivven-operator";
/// The user name of the cluster-wide operator at the API server.
pub const USER: &str = "system:serviceaccount:rivven-system:rivven-operator";

/// Runs Helm.
pub async fn helm(args: &[&str]) -> Result<String> {
    let output = Command::new(variable("RIVVEN_E2E_HELM")?)
        .args(args)
        .stdin(Stdio::null())
        .output()
        .await?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if !output.status.success() {
        bail!("helm {} failed: {}", args.join(" "), text(&output.stderr));
    }
    Ok(text(&output.stdout))
}

/// Path of the chart.
pub fn chart() -> Result<String> {
    Ok(format!(
        "{}/charts/rivven-operator",
        variable("RIVVEN_E2E_ROOT")?
    ))
}

/// An operator in the cluster.
#[derive(Clone)]
pub struct Operator {
    client: Client,
    /// The namespace that the operator runs in.
    pub namespace: String,
}

/// The chart values with which this process last installed the cluster-wide operator.
static EVERYWHERE: Mutex<Option<Vec<String>>> = Mutex::const_new(None);

/// Installs or upgrades the cluster-wide operator with these values, and waits until it leads.
///
/// Only for tests that run alone, because it would conflict with the operators of other tests.
pub async fn ensure(values: &[&str]) -> Result<Operator> {
    let mut has = EVERYWHERE.lock().await;
    if has.as_ref().is_none_or(|has| has != values) {
        *has = None;
        install(&chart()?, NAMESPACE, values).await?;
        *has = Some(values.iter().map(|&value| value.to_owned()).collect());
    }
    let operator = everywhere(&client().await?);
    operator.leading().await?;
    Ok(operator)
}

/// Like [`ensure`] with default values, but for a Kubernetes cluster that has since been recreated.
pub async fn install_again() -> Result<Operator> {
    *EVERYWHERE.lock().await = None;
    ensure(&[]).await
}

/// Like [`ensure`], with the CRDs, the chart and the image of the last release. The next `ensure` upgrades them.
pub async fn install_last_release(values: &[&str]) -> Result<()> {
    *EVERYWHERE.lock().await = None;
    let sources = variable("RIVVEN_E2E_LAST_RELEASE")?;
    // The CRDs of this checkout exist already, and Helm would adopt them as they are.
    let mut apply = Command::new(format!("{}/kubectl", variable("RIVVEN_BIN")?));
    apply.args(["apply", "--server-side", "--force-conflicts", "-f"]);
    commands::output(apply.arg(format!("{sources}/deploy/crds"))).await?;
    let chart = format!("{sources}/charts/rivven-operator");
    let values = [values, &["image.tag=last-release"]].concat();
    install(&chart, NAMESPACE, &values).await?;
    everywhere(&client().await?).leading().await
}

/// The cluster-wide operator.
pub fn everywhere(client: &Client) -> Operator {
    Operator {
        client: client.clone(),
        namespace: NAMESPACE.to_owned(),
    }
}

/// Uninstalls the cluster-wide operator, and waits until it is gone.
pub async fn uninstall() -> Result<()> {
    *EVERYWHERE.lock().await = None;
    helm(&["uninstall", RELEASE, "--namespace", NAMESPACE, "--wait"])
        .await
        .map(drop)
}

async fn install(chart: &str, namespace: &str, values: &[&str]) -> Result<()> {
    let mut args = vec![
        "upgrade",
        "--install",
        RELEASE,
        chart,
        "--namespace",
        namespace,
    ];
    args.extend([
        "--create-namespace",
        "--wait",
        "--timeout",
        "2m",
        "--take-ownership",
        // Helm would download and parse the large OpenAPI schema. The API server validates the
        // objects anyway.
        "--disable-openapi-validation",
    ]);
    // The tag is the same after a rebuild, so an annotation with the binary's modification time
    // triggers the pod's restart.
    let binary = std::fs::metadata(variable("RIVVEN_E2E_OPERATOR")?)?.modified()?;
    let built = binary.duration_since(std::time::UNIX_EPOCH)?.as_secs();
    let annotation = format!("podAnnotations.rivven\\.io/built=at-{built}");
    for value in ["image.tag=dev", &annotation].iter().chain(values) {
        args.extend(["--set", value]);
    }
    helm(&args).await.map(drop)
}

impl Operator {
    /// Upgrades the release with one more value, and waits until the new operator leads.
    pub async fn set(&self, value: &str) -> Result<()> {
        let (chart, namespace) = (chart()?, &self.namespace);
        let options = [
            "--reuse-values",
            "--wait",
            "--disable-openapi-validation",
            "--set",
            value,
        ];
        helm(
            &[
                &["upgrade", RELEASE, &chart, "--namespace", namespace][..],
                &options,
            ]
            .concat(),
        )
        .await?;
        self.leading().await
    }

    /// Installs an operator for one namespace. No cluster-wide operator runs during such tests.
    pub(crate) async fn of(
        client: &Client,
        watched: &str,
        namespace: String,
        values: &[&str],
    ) -> Result<Self> {
        let watched = format!("watchNamespaces={{{watched}}}");
        install(
            &chart()?,
            &namespace,
            &[
                &[
                    "crds.enabled=false",
                    "admissionPolicy.enabled=true",
                    watched.as_str(),
                ][..],
                values,
            ]
            .concat(),
        )
        .await?;
        let operator = Self {
            client: client.clone(),
            namespace,
        };
        operator.leading().await?;
        Ok(operator)
    }

    /// Waits until a running pod of this operator holds the Lease.
    pub async fn leading(&self) -> Result<()> {
        let leases = Api::<Lease>::namespaced(self.client.clone(), &self.namespace);
        let mut gone = String::new();
        loop {
            let another = |lease: Option<Lease>| {
                let holder = lease?.spec?.holder_identity?;
                (!holder.is_empty() && holder != gone).then_some(holder)
            };
            let holder = wait::watched("an operator that leads", &leases, RELEASE, another).await?;
            let leads = |pod: &Pod| {
                pod.metadata.deletion_timestamp.is_none() && holder.starts_with(&pod.name_any())
            };
            if self.pods().await?.iter().any(leads) {
                return Ok(());
            }
            gone = holder;
        }
    }

    /// Deletes the cluster-scoped objects of this operator's Helm release.
    pub(crate) async fn leave(&self) -> Result<()> {
        let (name, params) = (
            format!("{RELEASE}.{}", self.namespace),
            DeleteParams::default(),
        );
        let bindings = Api::<ValidatingAdmissionPolicyBinding>::all(self.client.clone());
        bindings.delete(&name, &params).await?;
        let policies = Api::<ValidatingAdmissionPolicy>::all(self.client.clone());
        policies.delete(&name, &params).await?;
        Ok(())
    }

    /// Returns the operator's pods.
    pub async fn pods(&self) -> Result<Vec<Pod>> {
        let ours = "app.kubernetes.io/name=rivven-operator,app.kubernetes.io/component!=test";
        let api = Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
        Ok(api.list(&ListParams::default().labels(ours)).await?.items)
    }

    /// Kills the operator's pods like a node failure: with no grace period and no release of the Lease.
    pub async fn kill(&self) -> Result<()> {
        let api = Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
        for pod in self.pods().await? {
            api.delete(&pod.name_any(), &DeleteParams::default().grace_period(0))
                .await?;
        }
        Ok(())
    }
}

/// The resident memory of the operator's process in KiB, as this machine's kernel reports it.
pub fn resident_kib() -> Result<u64> {
    memory_kib("VmRSS:")
}

/// Like [`resident_kib`], without file-backed pages.
pub fn anonymous_kib() -> Result<u64> {
    memory_kib("RssAnon:")
}

/// The operator's peak resident memory in KiB.
pub fn peak_kib() -> Result<u64> {
    memory_kib("VmHWM:")
}

fn memory_kib(figure: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", pid()?))?;
    let line = status.lines().find_map(|line| line.strip_prefix(figure));
    let kib = line.with_context(|| format!("no {figure}"))?;
    Ok(kib.trim_end_matches("kB").trim().parse()?)
}

/// The id of the operator's process on this machine.
pub fn pid() -> Result<u32> {
    for entry in fs::read_dir("/proc")?.flatten() {
        let exe = fs::read_link(entry.path().join("exe"));
        if exe.is_ok_and(|exe| exe.as_os_str() == "/rivven-operator") {
            return Ok(entry.file_name().to_string_lossy().parse()?);
        }
    }
    bail!("no process of the operator was found")
}
