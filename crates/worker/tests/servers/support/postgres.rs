//! PostgreSQL with logical replication, SCRAM and TLS.

use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::certificate::Certificate;
use super::process::{Process, address, data_directory, output, program, until};
use super::template;

/// Workers get the password in an environment variable, escaped as the operator escapes it.
pub(crate) const PASSWORD: &str = r#"s3"c'r${e}t@:/?%41"#;

pub(crate) struct Postgres {
    pub(crate) process: Process,
    pub(crate) certificate: Certificate,
    pub(crate) address: SocketAddr,
    data: TempDir,
    programs: PathBuf,
}

/// PostgreSQL refuses to run as root.
fn user() -> u32 {
    const NOBODY: u32 = 65534;
    let user = rustix::process::getuid();
    if user.is_root() {
        NOBODY
    } else {
        user.as_raw()
    }
}

/// The folder `bin` of the version that most tests use.
pub(crate) fn default_programs() -> PathBuf {
    std::env::var_os("RIVVEN_POSTGRES").map_or_else(programs_of_debian, PathBuf::from)
}

pub(crate) fn programs_of_debian() -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql")
        .expect("install postgresql, or set RIVVEN_POSTGRES");
    versions
        .map(|version| version.unwrap().path().join("bin"))
        .filter(|bin| bin.join("initdb").exists())
        .max()
        .unwrap()
}

pub(crate) fn programs_of_18() -> PathBuf {
    program(
        "RIVVEN_POSTGRES_18",
        "/var/cache/rivven-operator/postgres-18/bin",
    )
}

fn empty_folder() -> TempDir {
    let data = data_directory();
    chown(&data, Some(user()), None).unwrap();
    std::fs::set_permissions(&data, Permissions::from_mode(0o700)).unwrap();
    data
}

fn initialize(programs: &Path, data: &Path) {
    let options = [
        "-Upostgres",
        "-EUTF8",
        "--no-sync",
        "--auth-host=scram-sha-256",
    ];
    output(command(programs.join("initdb")).args(options).arg(data));
}

fn command(program: PathBuf) -> Command {
    let mut command = Command::new(program);
    command.uid(user()).current_dir("/").env_clear();
    command
}

impl Postgres {
    pub(crate) async fn start(schema: &str) -> Self {
        Self::start_with(default_programs(), Certificate::new(), schema).await
    }

    pub(crate) async fn start_with(
        programs: PathBuf,
        certificate: Certificate,
        schema: &str,
    ) -> Self {
        let data = empty_folder();
        let create = || initialize(&programs, data.path());
        template::fill(data.path(), &programs.join("postgres"), "", create);
        Self::run(programs, certificate, data).await.with(schema)
    }

    /// Starts a server with a system identifier of its own. All others have that of their template.
    pub(crate) async fn start_unrelated(schema: &str) -> Self {
        let (programs, data) = (default_programs(), empty_folder());
        initialize(&programs, data.path());
        Self::run(programs, Certificate::new(), data)
            .await
            .with(schema)
    }

    /// Starts a standby that synchronizes failover slots. Its own slot is `standby`.
    pub(crate) async fn start_standby(&self) -> Self {
        let data = empty_folder();
        let primary = format!(
            "host={} port={} user=postgres dbname=postgres",
            self.data.path().display(),
            self.address.port()
        );
        let mut backup = command(self.programs.join("pg_basebackup"));
        backup.args(["--write-recovery-conf", "--create-slot", "--slot=standby"]);
        backup.args(["--checkpoint=fast", "--no-sync", "-d", &primary, "-D"]);
        output(backup.arg(data.path()));
        let standby = Self::run(self.programs.clone(), Certificate::new(), data).await;
        standby.set("hot_standby_feedback = on");
        standby.set("sync_replication_slots = on");
        standby
    }

    /// Stops this server, and returns a promoted standby with its data and slots, on any version.
    pub(crate) async fn fork(&mut self) -> Self {
        self.process.signal(Signal::INT);
        assert_eq!(self.process.exit_code().await, Some(0));
        let data = empty_folder();
        output(
            Command::new("cp")
                .arg("-aT")
                .args([self.data.path(), data.path()]),
        );
        let signal = data.path().join("standby.signal");
        std::fs::write(&signal, "").unwrap();
        chown(&signal, Some(user()), None).unwrap();
        let standby = Self::run(self.programs.clone(), Certificate::new(), data).await;
        standby.wait_for("pg_promote()").await;
        standby
    }

    pub(crate) async fn restart(&mut self) {
        self.process.restart();
        self.wait_for("true").await;
    }

    pub(crate) fn set(&self, setting: &str) {
        self.sql(&format!("ALTER SYSTEM SET {setting}"));
        self.sql("SELECT pg_reload_conf()");
    }

    /// Promotes this standby, and moves it to the address of the primary, which is killed.
    pub(crate) async fn replace(mut self, primary: Self) -> Self {
        let address = primary.address;
        drop(primary);
        self.wait_for("pg_promote()").await;
        self.process.signal(Signal::INT);
        assert_eq!(self.process.exit_code().await, Some(0));
        Self::run_at(address, self.programs, self.certificate, self.data).await
    }

    fn with(self, schema: &str) -> Self {
        self.sql(&format!(
            "ALTER USER postgres PASSWORD $q${PASSWORD}$q$; {schema}"
        ));
        self
    }

    async fn run(programs: PathBuf, certificate: Certificate, data: TempDir) -> Self {
        Self::run_at(address(), programs, certificate, data).await
    }

    async fn run_at(
        address: SocketAddr,
        programs: PathBuf,
        certificate: Certificate,
        data: TempDir,
    ) -> Self {
        for path in certificate.write(data.path()) {
            chown(&path, Some(user()), None).unwrap();
            std::fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        }
        let mut server = command(programs.join("postgres"));
        server.arg("-D").arg(data.path()).arg("-k").arg(data.path());
        server.args([
            format!("-h{}", address.ip()),
            format!("-p{}", address.port()),
        ]);
        server.args(["--wal_level=logical", "--fsync=off", "--ssl=on"]);
        // Unusual server defaults, which must not affect the records.
        server.args([
            "--timezone=Asia/Tokyo",
            "--datestyle=German",
            "--bytea_output=escape",
        ]);
        let postgres = Self {
            process: Process::start(server, Signal::QUIT),
            certificate,
            address,
            data,
            programs,
        };
        postgres.wait_for("true").await;
        postgres
    }

    /// A program of the server's folder `bin`, with the options that connect it.
    pub(crate) fn client(&self, name: &str) -> Command {
        let mut client = command(self.programs.join(name));
        client
            .args(["-Upostgres", "-p", &self.address.port().to_string(), "-h"])
            .arg(self.data.path());
        client
    }

    pub(crate) fn psql(&self, sql: &str) -> Command {
        let mut psql = self.client("psql");
        psql.args(["-XqtA", "-c", sql]);
        psql
    }

    pub(crate) fn sql(&self, sql: &str) -> String {
        output(&mut self.psql(sql))
    }

    pub(crate) async fn wait_for(&self, condition: &str) {
        let mut psql = self.psql(&format!("SELECT {condition}"));
        until(condition, async || {
            (psql.output().unwrap().stdout == b"t\n").then_some(())
        })
        .await;
    }

    /// A fast shutdown, and a promotion that keeps the slots, as in a switchover.
    pub(crate) async fn switch_over(&mut self) {
        self.become_standby().await;
        self.wait_for("pg_promote()").await;
    }

    pub(crate) async fn become_standby(&mut self) {
        self.process.signal(Signal::INT);
        assert_eq!(self.process.exit_code().await, Some(0));
        let signal = self.data.path().join("standby.signal");
        std::fs::write(&signal, "").unwrap();
        chown(&signal, Some(user()), None).unwrap();
        self.process.restart();
        self.wait_for("pg_is_in_recovery()").await;
    }

    /// Waits until the worker has published all commits so far, and has no pending copy.
    pub(crate) async fn published(&self) {
        let end = self.sql("SELECT pg_current_wal_flush_lsn()");
        self.wait_for(&format!(
            "bool_or(replay_lsn >= '{end}') FROM pg_stat_replication WHERE application_name <> 'walreceiver'"
        ))
        .await;
    }

    pub(crate) fn source(&self, tables: &Value) -> Value {
        json!({ "connector": "postgres-cdc", "topic": "cdc.events", "config": {
            "host": self.address.ip(), "port": self.address.port(), "database": "postgres",
            "user": "postgres", "password": "${SOURCE_KEY_in_KEY_password}", "tables": tables,
        } })
    }
}
