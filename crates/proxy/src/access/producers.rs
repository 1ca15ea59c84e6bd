//! Chooses producer ids.
//!
//! The broker counts from 1 after each start, so it can give a new producer the id that an old one
//! has claimed again, and then drop its records as duplicates. An id of the proxy has the bits `01`,
//! a tag of 30 bits and a serial number of 32. The tag is a MAC of the user and the serial number,
//! so ownership survives a restart without any state.

use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::Result;
use rivven_broker_client::scram::{Key, hmac};

use crate::random;

pub(crate) struct ProducerIds {
    /// Counts from a random start. Random numbers would collide after some 65,000 producers.
    serial: AtomicU32,
    /// For clients without a login.
    key: Key,
}

#[derive(Clone, Copy)]
pub(crate) struct Owner<'a> {
    pub(super) key: &'a Key,
    pub(super) name: &'a str,
}

impl ProducerIds {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self {
            serial: u32::from_be_bytes(random::bytes()?).into(),
            key: random::bytes()?,
        })
    }

    pub(crate) fn choose(&self, owner: Option<Owner>, claimed: Option<u64>) -> u64 {
        match (owner, claimed) {
            // A producer that is older than its login goes on with an id of its own. The same claim
            // gives the same id, so that a new instance still fences the previous one.
            (Some(owner), Some(id)) if !owner.owns(id) => owner.id(owner.mac(b"claim", id)),
            (_, Some(id)) => id,
            (_, None) => {
                let nobody = Owner {
                    key: &self.key,
                    name: "",
                };
                owner
                    .unwrap_or(nobody)
                    .id(self.serial.fetch_add(1, Ordering::Relaxed))
            }
        }
    }
}

impl Owner<'_> {
    #[allow(clippy::cast_possible_truncation, reason = "the lower half")]
    pub(super) fn owns(self, id: u64) -> bool {
        self.id(id as u32) == id
    }

    fn id(self, serial: u32) -> u64 {
        let tag = self.mac(b"producer", serial.into()) >> 2;
        (1 << 62) | (u64::from(tag) << 32) | u64::from(serial)
    }

    fn mac(self, purpose: &[u8], number: u64) -> u32 {
        let message = [purpose, &number.to_be_bytes(), self.name.as_bytes()].concat();
        let mac = hmac(self.key, &message);
        u32::from_be_bytes([mac[0], mac[1], mac[2], mac[3]])
    }
}
