//! Runs `cargo xtask measure` in its short form.

use anyhow::{Result, ensure};
use rivven_e2e::variable;
use tokio::process::Command;

#[tokio::test]
async fn every_measurement_runs_and_fills_its_section_of_the_performance_page() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let page = folder.path().join("performance.md");
    let sections = ["requests", "time", "scale", "secured-scale"]
        .map(|part| format!("<!-- {part} --><!-- /{part} -->"));
    std::fs::write(&page, sections.join("\n"))?;
    let output = Command::new(variable("RIVVEN_E2E_MEASURE")?)
        .args(["--runs=1", "--clusters=3", "--simulated=20", "--page"])
        .arg(&page)
        .output()
        .await?;
    println!("{}", String::from_utf8_lossy(&output.stdout));
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    // Timing targets are not checked, because they need an idle machine and several runs.
    let written = std::fs::read_to_string(&page)?;
    for line in [
        "| each operation keeps its budget | yes |",
        "| **Ratio within a pair** |",
        "| Topics | 200 |",
        "| a restart writes nothing | yes |",
    ] {
        ensure!(written.contains(line), "no {line:?} in {written}");
    }
    ensure!(folder.path().join("performance.svg").exists(), "no picture");
    Ok(())
}
