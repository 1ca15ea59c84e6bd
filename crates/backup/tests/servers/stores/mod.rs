//! Every store and login. Each test runs in a network namespace without a route, which needs root.

mod cloud;
mod credentials;
mod errors;
mod identity;
mod isolation;
mod keys;
mod manual;
mod minio;
mod pod;
mod signatures;
mod volumes;
