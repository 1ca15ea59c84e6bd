//! Lets a restore pass damaged files, if a person has confirmed exactly these.

use std::fmt;

use anyhow::{Result, bail, ensure};
use rivven_contract::backup::{DAMAGE_ID_PREFIX, EFFECTS_OF_GAPS, damage_annotation};

use crate::archive::Archive;
use crate::archive::missed::summarize;
use crate::failure::Blocked;
use crate::format::point::sha256;
use crate::state::Restorable;

/// A restore is tried a second time if it meets a damaged file. So an intact archive is read only once,
/// also with a confirmation that is left from an earlier restore.
#[derive(Clone, Copy)]
pub(crate) enum Attempt<'a> {
    First,
    AfterDamage { confirmed: Option<&'a str> },
}

/// The state that an attempt has loaded lacks files that may be intact, so the restore must begin again.
#[derive(Debug)]
pub(crate) enum Restart {
    /// All files must be checked, so that those that fail are retried together.
    CheckAll,
    /// A file that had failed can be read again.
    AfterOutage,
}

impl fmt::Display for Restart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CheckAll => "the store cannot read a file",
            Self::AfterOutage => "the store can read a file again",
        })
    }
}

impl std::error::Error for Restart {}

impl Attempt<'_> {
    /// Removes the confirmed files from `source`. Fails if others are damaged.
    pub async fn pass_damage(
        self,
        archive: &Archive,
        source: &mut Restorable,
        restored: impl Fn(&str) -> bool,
    ) -> Result<()> {
        let Self::AfterDamage { confirmed } = self else {
            ensure!(archive.doubtful_files().await.is_empty(), Restart::CheckAll);
            return Ok(());
        };
        source.leave_out_damage(restored).await?;
        let unreadable = &source.passed;
        let hash = sha256(&serde_json::to_vec(&unreadable.paths)?);
        let id = format!("{DAMAGE_ID_PREFIX}{hash:.12}");
        let is_confirmed = confirmed.map(str::trim) == Some(&id);
        if is_confirmed {
            archive.give_up_unreadable().await;
        }
        ensure!(!archive.wait_for_unreadable().await?, Restart::AfterOutage);
        for missed in &unreadable.missed {
            eprintln!("DAMAGED: {missed}");
        }
        if unreadable.paths.is_empty() || is_confirmed {
            return Ok(());
        }
        // The ways out come first, because a status shows only the beginning of a long message.
        bail!(Blocked::UnconfirmedDamage(format!(
            "{} of the archive's files cannot be read. Put intact copies back, choose another time or point, or restore all other records with the annotation {} (without the operator: --confirm-damage {id}); {EFFECTS_OF_GAPS}. {}",
            unreadable.paths.len(),
            damage_annotation(&id),
            summarize(&unreadable.missed).damaged
        )))
    }
}
