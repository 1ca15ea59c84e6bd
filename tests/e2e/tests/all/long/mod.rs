//! The features that only the long suites try on Kubernetes. Here cert-manager and Rivven's own worker are available.

mod alone;
mod certificates;
mod commits;
mod connect;
mod daily;
mod edited_pipelines;
mod first_manifest;
mod formation;
mod installation;
mod killed;
mod login;
mod manual;
mod monitoring;
mod nodes;
mod own_ca;
mod pipeline;
mod postgres;
mod rebuild;
mod retention;
mod rollout;
mod scaling;
mod soak;
mod storage;
mod tls_proxy;
mod unprotected;
mod wal;
