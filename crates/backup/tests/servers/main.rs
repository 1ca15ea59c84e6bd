//! What is saved comes back: from folders and buckets, and on a released broker.
#![cfg(test)]
#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    reason = "small numbers"
)]

mod age;
mod broker;
#[allow(dead_code, reason = "the tests without servers use the rest")]
mod bucket;
mod campaign;
mod cli;
mod compacted;
mod concurrent;
mod continuous;
mod copies;
mod cut;
mod damage;
mod deleted;
mod documents;
mod earlier;
mod encrypted;
mod expired;
mod full_disk;
mod generations;
mod histories;
mod limits;
mod load;
mod losses;
mod made;
mod missed;
mod mistakes;
mod others;
mod pod;
mod rebuilds;
mod released;
mod rot;

mod selected;
mod snapshots;
mod speed;
mod stores;
mod times;
