//! Runs `cargo xtask many` and `cargo xtask measure` in their short forms.

use anyhow::{Result, ensure};
use rivven_e2e::{operator, variable};
use tokio::process::Command;

/// Runs these measurements with small sizes, and checks that they write these lines. Returns the page's folder.
async fn measure(parts: &[&str], lines: &[&str]) -> Result<tempfile::TempDir> {
    let folder = tempfile::tempdir()?;
    let page = folder.path().join("performance.md");
    let sections =
        ["requests", "time", "scale"].map(|part| format!("<!-- {part} --><!-- /{part} -->"));
    std::fs::write(&page, sections.join("\n"))?;
    let output = Command::new(variable("RIVVEN_E2E_MEASURE")?)
        .args(["--runs=1", "--clusters=3", "--simulated=20", "--page"])
        .arg(&page)
        .args(parts)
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
    for line in lines {
        ensure!(written.contains(line), "no {line:?} in {written}");
    }
    Ok(folder)
}

#[tokio::test]
async fn the_measurement_of_requests_fills_its_section_of_the_performance_page() -> Result<()> {
    measure(&["requests"], &["| – objects created | 7 (7 to 7) |"]).await?;
    Ok(())
}

#[tokio::test]
async fn every_measurement_runs_and_fills_its_section_of_the_performance_page() -> Result<()> {
    let lines = [
        "| – objects created | 7 (7 to 7) |",
        "| **Ratio within a pair** |",
        "| Topics | 200 |",
        "| a restart writes nothing | yes |",
    ];
    let folder = measure(&[], &lines).await?;
    ensure!(folder.path().join("performance.svg").exists(), "no picture");
    Ok(())
}

mod benchmark {
    use super::*;

    #[tokio::test]
    async fn many_topics_keep_pace_with_bare_clients_and_then_cause_no_requests() -> Result<()> {
        operator::ensure(&[]).await?;
        let output = Command::new(variable("RIVVEN_E2E_MANY")?)
            .arg("200")
            .output()
            .await?;
        println!("{}", String::from_utf8_lossy(&output.stdout));
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }
}
