//! MariaDB with a binary log and TLS, from Debian's unpacked packages.

use std::net::SocketAddr;
use std::process::Command;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::certificate::Certificate;
use super::process::{Process, address, data_directory, output, program, until};

pub(crate) struct Mariadb {
    pub(crate) process: Process,
    certificate: Certificate,
    address: SocketAddr,
    data: TempDir,
}

impl Mariadb {
    pub(crate) async fn start(schema: &str) -> Self {
        let (data, address, certificate) = (data_directory(), address(), Certificate::new());
        let (prefix, directory) = (
            program("RIVVEN_MARIADB", "mariadb/usr"),
            data.path().display(),
        );
        let command = || {
            let mut command = Command::new(prefix.join("sbin/mariadbd"));
            command.env(
                "LD_LIBRARY_PATH",
                prefix.join(format!("lib/{}-linux-gnu", std::env::consts::ARCH)),
            );
            command.args([
                "--no-defaults",
                "--user=root",
                "--innodb-log-file-size=8M",
                "--innodb-use-native-aio=0",
                "--debug-no-sync",
            ]);
            command.arg(format!("--basedir={}", prefix.display()));
            command.args([
                format!("--datadir={directory}"),
                format!("--tmpdir={directory}"),
            ]);
            command
        };
        let mut script =
            "CREATE DATABASE mysql;\nUSE mysql;\nSET @auth_root_socket = NULL;\n".to_owned();
        for name in ["system_tables", "system_tables_data"] {
            let read = |product| {
                std::fs::read_to_string(
                    prefix.join(format!("share/{product}/{product}_{name}.sql")),
                )
            };
            script += &read("mysql").or_else(|_| read("mariadb")).unwrap();
        }
        let path = data.path().join("bootstrap.sql");
        std::fs::write(&path, script).unwrap();
        output(
            command()
                .arg("--bootstrap")
                .stdin(std::fs::File::open(path).unwrap()),
        );

        certificate.write(data.path());
        let mut server = command();
        server.args([
            "--log-bin=log",
            "--binlog-format=ROW",
            "--binlog-row-metadata=FULL",
            "--skip-name-resolve",
            "--default-time-zone=+09:00",
        ]);
        server.args([
            format!("--bind-address={}", address.ip()),
            format!("--port={}", address.port()),
            format!("--socket={directory}/socket"),
            format!("--ssl-cert={directory}/server.crt"),
            format!("--ssl-key={directory}/server.key"),
        ]);
        let mut mariadb = Self {
            process: Process::start(server, Signal::KILL),
            certificate,
            address,
            data,
        };
        mariadb
            .sql("CREATE USER cdc IDENTIFIED BY 'hunter22' REQUIRE SSL")
            .await;
        mariadb
            .sql("GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO cdc")
            .await;
        mariadb
            .sql("CREATE DATABASE shop CHARACTER SET utf8mb4")
            .await;
        mariadb.sql(schema).await;
        mariadb
    }

    pub(crate) async fn sql(&mut self, sql: &str) {
        let options = OptsBuilder::default()
            .user(Some("root"))
            .socket(self.data.path().join("socket").to_str());
        let mut connection = until("MariaDB", async || {
            self.process.assert_running();
            Conn::new(options.clone()).await.ok()
        })
        .await;
        for statement in sql.split(';') {
            connection.query_drop(statement).await.unwrap();
        }
        connection.disconnect().await.unwrap();
    }

    pub(crate) fn source(&self, tables: &Value) -> Value {
        json!({ "connector": "mysql-cdc", "topic": "cdc.events", "config": {
            "host": self.address.ip(), "port": self.address.port(), "user": "cdc", "password": "hunter22",
            "include_tables": tables, "tls": { "ca_cert": self.certificate.pem() },
        } })
    }
}
