//! MySQL or MariaDB, with a binary log and TLS.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, Row};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::certificate::Certificate;
use super::process::{Process, address, data_directory, output, program, until};
use super::template;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Flavor {
    Mysql,
    Mariadb,
}

pub(crate) struct Mysql {
    pub(crate) flavor: Flavor,
    pub(crate) process: Process,
    pub(crate) address: SocketAddr,
    certificate: Certificate,
    data: TempDir,
}

impl Flavor {
    fn prefix(self) -> PathBuf {
        match self {
            Self::Mysql => program("RIVVEN_MYSQL", "mysql/bin"),
            Self::Mariadb => program("RIVVEN_MARIADB", "mariadb/usr"),
        }
    }

    fn server(self) -> PathBuf {
        self.prefix().join(match self {
            Self::Mysql => "mysqld",
            Self::Mariadb => "sbin/mariadbd",
        })
    }

    fn command(self, data: &Path) -> Command {
        let prefix = self.prefix();
        // The server of a newer Debian comes with its C library, which needs its own loader.
        let loader = prefix.join("lib/x86_64-linux-gnu/ld-linux-x86-64.so.2");
        let mut command = Command::new(self.server());
        if loader.exists() {
            command = Command::new(loader);
            command.arg(self.server());
        }
        command.args(["--no-defaults", "--user=root", "--innodb-use-native-aio=0"]);
        command.arg(format!("--datadir={}", data.display()));
        match self {
            Self::Mysql => command.args([
                "--innodb-redo-log-capacity=32M",
                "--innodb-doublewrite=OFF",
                "--innodb-flush-method=fsync",
                "--innodb-flush-log-at-trx-commit=2",
                "--innodb-log-writer-threads=OFF",
                "--performance-schema=OFF",
                "--character-set-server=utf8mb4",
                "--collation-server=utf8mb4_0900_ai_ci",
            ]),
            Self::Mariadb => command
                .args(["--innodb-log-file-size=8M", "--debug-no-sync"])
                .arg(format!("--basedir={}", prefix.display()))
                .arg(format!("--tmpdir={}", data.display()))
                .env(
                    "LD_LIBRARY_PATH",
                    prefix.join(format!("lib/{}-linux-gnu", std::env::consts::ARCH)),
                ),
        };
        command
    }
}

fn install_mariadb(data: &Path) {
    let prefix = Flavor::Mariadb.prefix();
    let mut script =
        "CREATE DATABASE mysql;\nUSE mysql;\nSET @auth_root_socket = NULL;\n".to_owned();
    for name in ["system_tables", "system_tables_data"] {
        let read = |product| {
            std::fs::read_to_string(prefix.join(format!("share/{product}/{product}_{name}.sql")))
        };
        script += &read("mysql").or_else(|_| read("mariadb")).unwrap();
    }
    let path = data.join("bootstrap.sql");
    std::fs::write(&path, script).unwrap();
    let script = std::fs::File::open(path).unwrap();
    output(
        Flavor::Mariadb
            .command(data)
            .arg("--bootstrap")
            .stdin(script),
    );
}

fn install_mysql(data: &Path, options: &[&str]) {
    // The only option that cannot change after the first start.
    let case = options.iter().find(|option| option.contains("lower-case"));
    template::fill(data, &Flavor::Mysql.server(), case.unwrap_or(&""), || {
        let mut command = Flavor::Mysql.command(data);
        output(
            command
                .args(case)
                .args(["--initialize-insecure", "--auto-generate-certs=OFF"]),
        );
        // Each server creates its own UUID.
        std::fs::remove_file(data.join("auto.cnf")).unwrap();
    });
}

impl Mysql {
    /// Starts MariaDB and runs the statements.
    pub(crate) async fn mariadb(sql: &str) -> Self {
        let server = Self::start(Flavor::Mariadb, &[]).await;
        server.sql(sql).await;
        server
    }

    /// Starts a server with the database `shop` and the user `cdc`, created without binary logging.
    /// MySQL uses GTIDs unless `options` has `--gtid-mode=OFF`.
    pub(crate) async fn start(flavor: Flavor, options: &[&str]) -> Self {
        // InnoDB does not find its files in a hidden folder.
        let hidden = data_directory();
        let data = TempDir::with_prefix_in("mysql", hidden.path().parent().unwrap()).unwrap();
        let (address, certificate) = (address(), Certificate::new());
        let mut command = flavor.command(data.path());
        if flavor == Flavor::Mysql {
            install_mysql(data.path(), options);
            command.args(["--mysqlx=OFF", "--sync-binlog=0"]);
            command.args(["--gtid-mode=ON", "--enforce-gtid-consistency=ON"]);
        } else {
            template::fill(data.path(), &flavor.server(), "", || {
                install_mariadb(data.path());
            });
            command.arg("--binlog-format=ROW");
        }
        certificate.write(data.path());
        let directory = data.path().display();
        command.args([
            "--log-bin=log",
            "--relay-log=relay",
            "--binlog-row-metadata=FULL",
            "--skip-name-resolve",
            "--default-time-zone=+09:00",
        ]);
        command.args([
            format!("--bind-address={}", address.ip()),
            format!("--port={}", address.port()),
            format!("--socket={directory}/socket"),
            format!("--ssl-cert={directory}/server.crt"),
            format!("--ssl-key={directory}/server.key"),
        ]);
        command.args(options);
        let mut server = Self {
            flavor,
            process: Process::start(command, Signal::KILL),
            address,
            certificate,
            data,
        };
        let options = server.root();
        let is_up = async || {
            server.process.assert_running();
            Conn::new(options.clone()).await.ok()
        };
        until("the database", is_up)
            .await
            .disconnect()
            .await
            .unwrap();
        server
            .sql(
                "SET sql_log_bin = 0; CREATE USER cdc IDENTIFIED BY 'hunter22' REQUIRE SSL;
                GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO cdc;
                CREATE DATABASE shop CHARACTER SET utf8mb4",
            )
            .await;
        server
    }

    fn root(&self) -> OptsBuilder {
        OptsBuilder::default()
            .user(Some("root"))
            .socket(self.data.path().join("socket").to_str())
            .max_allowed_packet(Some(1 << 30))
            .init(vec!["SET NAMES utf8mb4"])
    }

    /// A session of `root`. Waits for a server that restarts.
    pub(crate) async fn connect(&self) -> Conn {
        until("the database", async || Conn::new(self.root()).await.ok()).await
    }

    /// Runs statements in a new session. Each semicolon ends one.
    pub(crate) async fn sql(&self, sql: &str) {
        let mut connection = self.connect().await;
        for statement in sql.split(';').filter(|text| !text.trim().is_empty()) {
            if let Err(error) = connection.query_drop(statement).await {
                panic!("{statement:.300}: {error}");
            }
        }
        connection.disconnect().await.unwrap();
    }

    /// The file and the offset at which the binary log ends.
    pub(crate) async fn log_end(&self) -> (String, u64) {
        let show = match self.flavor {
            Flavor::Mysql => "SHOW BINARY LOG STATUS",
            Flavor::Mariadb => "SHOW MASTER STATUS",
        };
        let mut row = self.rows(show).await.remove(0).into_iter().flatten();
        (row.next().unwrap(), row.next().unwrap().parse().unwrap())
    }

    /// The result of a query, as text.
    pub(crate) async fn rows(&self, query: &str) -> Vec<Vec<Option<String>>> {
        let mut connection = self.connect().await;
        let rows: Vec<Row> = connection.query(query).await.unwrap();
        connection.disconnect().await.unwrap();
        let texts = |row: Row| {
            row.unwrap()
                .into_iter()
                .map(mysql_async::from_value)
                .collect()
        };
        rows.into_iter().map(texts).collect()
    }

    pub(crate) fn source(&self, tables: &Value) -> Value {
        json!({ "connector": "mysql-cdc", "topic": "cdc.events", "config": {
            "host": self.address.ip(), "port": self.address.port(), "user": "cdc", "password": "hunter22",
            "include_tables": tables, "tls": { "ca_cert": self.certificate.pem() },
        } })
    }
}

pub(crate) async fn replicate(primary: &Mysql, replica: &Mysql) {
    let (host, port) = (primary.address.ip(), primary.address.port());
    let change = match primary.flavor {
        Flavor::Mysql => format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}', SOURCE_PORT = {port}, SOURCE_USER = 'cdc',
            SOURCE_PASSWORD = 'hunter22', SOURCE_SSL = 1, SOURCE_AUTO_POSITION = 1"
        ),
        Flavor::Mariadb => format!(
            "CHANGE MASTER TO MASTER_HOST = '{host}', MASTER_PORT = {port}, MASTER_USER = 'cdc',
            MASTER_PASSWORD = 'hunter22', MASTER_SSL = 1, MASTER_USE_GTID = slave_pos"
        ),
    };
    replica.sql(&format!("{change}; START REPLICA")).await;
}

pub(crate) async fn replicated(primary: &Mysql, replica: &Mysql) {
    let query = match primary.flavor {
        Flavor::Mysql => "SELECT @@GLOBAL.gtid_executed",
        Flavor::Mariadb => "SELECT @@gtid_current_pos",
    };
    let wanted = primary.rows(query).await;
    until("the replica", async || {
        (replica.rows(query).await == wanted).then_some(())
    })
    .await;
}
