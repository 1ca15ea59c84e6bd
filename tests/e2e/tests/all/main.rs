//! All end-to-end tests, in one binary so that the operator is linked only once. Each file's header
//! describes its tests. `cargo xtask e2e rollout::` runs one file.

mod access;
mod alone;
mod api;
mod backups;
mod chart;
mod external;
mod game_day;
mod guests;
mod http_server;
mod life;
mod lifecycle;
mod long;
mod mesh;
mod model;
mod one_broker;
mod operator;
mod own_objects;
mod records;
mod refused;
mod rows;
mod unreadable;
