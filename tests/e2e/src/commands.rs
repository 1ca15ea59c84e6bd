//! Runs commands as a user does.

use anyhow::{Result, ensure};
use tokio::process::Command;

use crate::{Place, variable};

impl Place {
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
