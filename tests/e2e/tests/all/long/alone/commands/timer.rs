//! Measures the processor time and the peak memory of commands.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use rivven_e2e::{Place, variable};
use tempfile::TempDir;

/// How often a command runs that can be repeated. The median counts.
const RUNS: usize = 5;
/// Bash reports the processor time to a millisecond, and GNU time the memory. The kernel would add the memory of
/// this test to that of a direct child.
const TIMED: &str = r#"TIMEFORMAT='%3U %3S'
    timed() {
        local code=0
        { time command time --quiet -f %M -o memory "$@" >output 2>&1 || code=$?; } 2>seconds
        echo $code $(cat seconds memory)
    }"#;

#[derive(Clone, Copy)]
pub struct Cost {
    pub milliseconds: f64,
    pub mib: f64,
}

pub struct Timer<'a> {
    place: &'a Place,
    /// The commands run in this folder.
    pub folder: TempDir,
    /// The title and the cost of each command so far.
    pub costs: Vec<(String, Cost)>,
}

/// A command line, and the title of its row.
pub struct Command {
    title: String,
    line: String,
    /// The exit codes with which it has done its work.
    codes: &'static [i32],
    runs: usize,
}

impl Command {
    /// The plugin's exit code 1 reports a finding, such as an open check.
    pub fn plugin(title: &str, arguments: &str) -> Self {
        let line = format!(r#"./kubectl-rivven --namespace "$NAMESPACE" {arguments}"#);
        Self {
            codes: &[0, 1],
            ..Self::new(&format!("kubectl rivven {title}"), &line)
        }
    }

    pub fn backup(title: &str, arguments: &str) -> Self {
        Self::new(
            &format!("rivven-backup {title}"),
            &format!("./rivven-backup {arguments}"),
        )
    }

    pub fn new(title: &str, line: &str) -> Self {
        Self {
            title: title.to_owned(),
            line: line.to_owned(),
            codes: &[0],
            runs: RUNS,
        }
    }

    /// For a command that must succeed, and that would do other work the second time.
    pub fn once(self) -> Self {
        Self {
            runs: 1,
            codes: &[0],
            ..self
        }
    }

    /// For a command that runs until it is stopped.
    pub fn stopped_after(self, seconds: u32) -> Self {
        /// The exit code of `timeout` if the command has run until then.
        const TIMED_OUT: i32 = 124;
        Self {
            line: format!("timeout {seconds} {}", self.line),
            codes: &[TIMED_OUT],
            runs: 1,
            ..self
        }
    }
}

impl<'a> Timer<'a> {
    pub fn new(place: &'a Place) -> Result<Self> {
        let (folder, plugin) = (TempDir::new()?, variable("RIVVEN_E2E_PLUGIN")?);
        for name in ["kubectl-rivven", "rivven-backup", "rivven-wal-trimmer"] {
            let program = Path::new(&plugin).with_file_name(name);
            std::os::unix::fs::symlink(program, folder.path().join(name))?;
        }
        Ok(Self {
            place,
            folder,
            costs: Vec::new(),
        })
    }

    /// Runs shell commands in the folder, without measuring them.
    pub async fn shell(&self, commands: &str) -> Result<String> {
        let folder = self.folder.path().display();
        self.place
            .shell(&format!("cd '{folder}'\n{commands}"))
            .await
    }

    pub async fn measure(&mut self, command: Command) -> Result<()> {
        let mut costs = Vec::new();
        for _ in 0..command.runs {
            costs.push(self.run(&command).await?);
        }
        costs.sort_by(|a, b| a.milliseconds.total_cmp(&b.milliseconds));
        let cost = costs[costs.len() / 2];
        println!(
            "{}: {:.0} ms, {:.0} MiB",
            command.title, cost.milliseconds, cost.mib
        );
        self.costs.push((command.title, cost));
        Ok(())
    }

    async fn run(&self, command: &Command) -> Result<Cost> {
        let line = &command.line;
        let printed = self.shell(&format!("{TIMED}\ntimed {line}")).await?;
        let mut words = printed.split_whitespace();
        let mut next = || words.next().with_context(|| format!("{line}: {printed}"));
        let code: i32 = next()?.parse()?;
        let output = std::fs::read_to_string(self.folder.path().join("output"))?;
        ensure!(
            command.codes.contains(&code),
            "{line} has exited with {code}: {output}"
        );
        Ok(Cost {
            milliseconds: (next()?.parse::<f64>()? + next()?.parse::<f64>()?) * 1000.0,
            mib: next()?.parse::<f64>()? / 1024.0,
        })
    }
}
