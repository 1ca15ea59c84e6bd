//! `mysql-cdc` with MySQL and MariaDB. Many cases share a server, each with a database of its own.

mod case;
mod copies;
mod decoder;
mod exclusions;
mod failover;
mod invalidation;
mod resuming;
mod transactions;
mod values;
mod window;
