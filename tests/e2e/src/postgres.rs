//! Debian's PostgreSQL with logical replication: one server per test, reachable from pods.

use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::sync::Mutex;

use crate::wait;

/// A PostgreSQL server and its files. The server stops when the test ends.
pub struct Postgres {
    folder: TempDir,
    programs: PathBuf,
    user: u32,
    /// The port on which the server listens, on every address of this machine.
    pub port: u16,
    server: Mutex<Option<Child>>,
}

impl Postgres {
    /// Creates a server whose superuser, `postgres`, has this password.
    pub async fn start(password: &str) -> Result<Self> {
        let versions =
            std::fs::read_dir("/usr/lib/postgresql").context("Debian's package postgresql")?;
        let programs = versions
            .flatten()
            .map(|entry| entry.path().join("bin"))
            .filter(|bin| bin.join("initdb").exists())
            .max()
            .context("a version of PostgreSQL")?;
        // PostgreSQL refuses to run as root.
        let id = Command::new("id").args(["-u", "postgres"]).output().await?;
        let user = String::from_utf8_lossy(&id.stdout)
            .trim()
            .parse()
            .context("the user postgres")?;
        let folder = TempDir::new()?;
        chown(folder.path(), Some(user), None)?;
        let secret = folder.path().join("password");
        std::fs::write(&secret, password)?;
        chown(&secret, Some(user), None)?;
        let port = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0))?
            .local_addr()?
            .port();
        let this = Self {
            folder,
            programs,
            user,
            port,
            server: Mutex::default(),
        };
        let data = this.data();
        let made = this
            .program("initdb")
            .args([
                "--username=postgres",
                "--auth=scram-sha-256",
                "--no-sync",
                "--pwfile",
            ])
            .arg(&secret)
            .arg(&data)
            .output()
            .await?;
        ensure!(
            made.status.success(),
            "initdb: {}",
            String::from_utf8_lossy(&made.stderr)
        );
        let rules = "local all all trust\nhost all all 0.0.0.0/0 scram-sha-256\nhost replication all 0.0.0.0/0 scram-sha-256\n";
        std::fs::write(data.join("pg_hba.conf"), rules)?;
        this.resume().await?;
        Ok(this)
    }

    /// Starts the server, and waits until it answers.
    pub async fn resume(&self) -> Result<()> {
        let settings = ["listen_addresses=*", "wal_level=logical", "fsync=off"];
        let server = self
            .program("postgres")
            .arg("-D")
            .arg(self.data())
            .arg("-k")
            .arg(self.folder.path())
            .args(["-p", &self.port.to_string()])
            .args(settings.into_iter().flat_map(|setting| ["-c", setting]))
            // Nothing reads the server's log, and a full pipe would block the server.
            .stderr(Stdio::null())
            .spawn()?;
        *self.server.lock().await = Some(server);
        wait::until("PostgreSQL", || async {
            Ok(self.sql("SELECT 1").await.ok().map(drop))
        })
        .await
    }

    /// Shuts the server down cleanly. Fails if a replication client delays that for half a minute.
    pub async fn stop(&self) -> Result<()> {
        let stopped = self
            .program("pg_ctl")
            .args(["stop", "--mode=fast", "--timeout=30", "-D"])
            .arg(self.data())
            .output()
            .await?;
        let printed = String::from_utf8_lossy(&stopped.stderr);
        ensure!(stopped.status.success(), "pg_ctl: {printed}");
        if let Some(mut server) = self.server.lock().await.take() {
            server.wait().await?;
        }
        Ok(())
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn program(&self, name: &str) -> Command {
        let mut command = Command::new(self.programs.join(name));
        command
            .uid(self.user)
            .current_dir("/")
            .env_clear()
            .env("LC_ALL", "C")
            .kill_on_drop(true);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Runs statements, and returns the output of the last one.
    pub async fn sql(&self, statements: &str) -> Result<String> {
        let socket: &Path = self.folder.path();
        let port = self.port.to_string();
        let psql = self
            .program("psql")
            .args([
                "-X",
                "-q",
                "-t",
                "-A",
                "-v",
                "ON_ERROR_STOP=1",
                "-U",
                "postgres",
                "-d",
                "postgres",
                "-p",
                &port,
            ])
            .arg("-h")
            .arg(socket)
            .args(["-c", statements])
            .output()
            .await?;
        ensure!(
            psql.status.success(),
            "{}",
            String::from_utf8_lossy(&psql.stderr)
        );
        Ok(String::from_utf8_lossy(&psql.stdout).trim().to_owned())
    }
}
