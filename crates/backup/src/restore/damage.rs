//! Lets a restore pass damaged files, if a person has confirmed exactly these.

use anyhow::{Result, bail};
use rivven_fsm::backup::{DAMAGE_ID_PREFIX, EFFECTS_OF_GAPS};

use crate::archive::missed::Summary;
use crate::archive::sha256;
use crate::failure::Blocked;
use crate::state::Restorable;

/// A restore is tried a second time if it meets a damaged file. So an intact archive is read only once,
/// also with a confirmation that is left from an earlier restore.
#[derive(Clone, Copy)]
pub(crate) enum Attempt<'a> {
    First,
    AfterDamage { confirmed: Option<&'a str> },
}

impl Attempt<'_> {
    /// Removes the confirmed files from `source`. Fails if others are damaged.
    pub async fn pass_damage(
        self,
        source: &mut Restorable,
        restored: impl Fn(&str) -> bool,
    ) -> Result<()> {
        let Self::AfterDamage { confirmed } = self else {
            return Ok(());
        };
        source.leave_out_damage(restored).await?;
        let unreadable = &source.passed;
        for missed in &unreadable.missed {
            eprintln!("DAMAGED: {missed}");
        }
        let hash = sha256(&serde_json::to_vec(&unreadable.paths)?);
        let id = format!("{DAMAGE_ID_PREFIX}{hash:.12}");
        if unreadable.paths.is_empty() || confirmed.map(str::trim) == Some(&id) {
            return Ok(());
        }
        // The ways out come first, because a status shows only the beginning of a long message.
        bail!(Blocked::UnconfirmedDamage(format!(
            "{} of the archive's files cannot be read. Put intact copies back, choose another time or point, or restore all other records with the annotation rivven.io/confirm-damage={id} (without the operator: --confirm-damage {id}); {EFFECTS_OF_GAPS}. {}",
            unreadable.paths.len(),
            Summary::of(&unreadable.missed).damaged
        )))
    }
}
