//! Runs commands as a user does.

use anyhow::{Context, Result, ensure};
use rivven_test_support::manual;
use tokio::process::Command;

use crate::{Place, variable};

/// Runs a program that must succeed, and returns its standard output.
pub async fn output(command: &mut Command) -> Result<String> {
    let output = command.output().await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{:?}: {errors}", command.as_std());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a script of `tests/cluster`.
pub async fn script(name: &str, args: &[&str]) -> Result<String> {
    let path = format!("{}/tests/cluster/{name}", variable("RIVVEN_E2E_ROOT")?);
    let printed = output(Command::new(path).args(args)).await?;
    Ok(printed.trim().to_owned())
}

/// Returns the `N` code blocks between a heading of a page and the next one. Another number is an
/// error, so that a new block does not stay untested.
pub fn blocks<const N: usize>(page: &str, heading: &str) -> Result<[String; N]> {
    let text = std::fs::read_to_string(format!("{}/{page}", variable("RIVVEN_E2E_ROOT")?))?;
    let section = manual::section(&text, heading)
        .with_context(|| format!("{page} has no heading {heading:?}"))?;
    manual::blocks(section, "")
        .iter()
        .map(|block| block.trim_end().to_owned())
        .collect::<Vec<_>>()
        .try_into()
        .ok()
        .with_context(|| format!("{heading:?} in {page} does not have {N} code blocks"))
}

/// Returns the commands of a section of the on-call page, for the cluster `x`.
pub fn on_call<const N: usize>(heading: &str) -> Result<[String; N]> {
    Ok(blocks("docs/on-call.md", heading)?.map(|block| block.replace("NAME", "x")))
}

impl Place {
    /// Deletes the claim and the pod of a single broker.
    pub async fn lose_claim(&self, cluster: &str) -> Result<()> {
        let delete = format!(
            "kubectl delete pvc/data-rivven-{cluster}-0 pod/rivven-{cluster}-0 --wait=false"
        );
        self.shell(&delete).await.map(drop)
    }

    /// Gets an HTTP path from a pod or workload through `kubectl port-forward`.
    pub async fn http(&self, target: &str, port: u16, path: &str) -> Result<String> {
        self.shell(&format!(
            r#"exec 3< <(exec "$RIVVEN_BIN/kubectl" -n "$NAMESPACE" port-forward --address 127.0.0.1 {target} :{port} 2>&1)
            trap "kill $! 2>/dev/null || true" EXIT
            read -r first _ address _ <&3
            [ "$first" = Forwarding ]
            curl --silent --fail --noproxy '*' --max-time 60 "http://$address{path}""#
        ))
        .await
    }

    /// Runs shell commands with `kubectl` and its plugin in this namespace, and returns their output.
    pub async fn shell(&self, commands: &str) -> Result<String> {
        const KUBECTL: &str = r#"kubectl() {
            if [ "$1" = rivven ]; then shift; "$RIVVEN_E2E_PLUGIN" --namespace "$NAMESPACE" "$@"
            else "$RIVVEN_BIN/kubectl" --namespace "$NAMESPACE" "$@"; fi
        }"#;
        let output = Command::new("bash")
            .args(["-euc", &format!("{KUBECTL}\n{commands}")])
            .env("NAMESPACE", &self.namespace)
            .current_dir(variable("RIVVEN_E2E_ROOT")?)
            .output()
            .await?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        // The summary of a run repeats only the first line of an error.
        let last = printed.lines().last().unwrap_or_default();
        ensure!(output.status.success(), "{last}\n{commands}\n{printed}");
        Ok(printed)
    }
}
