//! Notices DDL that waits for a long query, because all other statements on the table queue behind it.

use std::time::Duration;

use anyhow::Result;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::connection::error_code;
use super::server::Server;

pub(super) const LOCK_TIMEOUT: u16 = 1205;
const QUERY_TIMEOUT: u16 = 3024;
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// Returns when a new query of the table would hang. Listing the locks would need more grants.
pub(super) async fn wait_for_ddl(watcher: &mut Conn, server: &Server, table: &str) -> Result<()> {
    // MySQL's shortest timeout for a lock is a second.
    let probe = if server.is_mariadb {
        format!("SET STATEMENT lock_wait_timeout = 0 FOR SELECT 1 FROM {table} LIMIT 0")
    } else {
        format!("SELECT /*+ MAX_EXECUTION_TIME(500) */ 1 FROM {table} LIMIT 0")
    };
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        match watcher.query_drop(&probe).await.map_err(anyhow::Error::new) {
            Err(error) if matches!(error_code(&error), Some(LOCK_TIMEOUT | QUERY_TIMEOUT)) => {
                return Ok(());
            }
            result => result?,
        }
    }
}
