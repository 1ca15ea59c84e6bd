//! Runs commands as a user does.

use anyhow::{Result, ensure};
use tokio::process::Command;

use crate::{Place, variable};

impl Place {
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
        ensure!(output.status.success(), "{commands}\n{printed}");
        Ok(printed)
    }
}
