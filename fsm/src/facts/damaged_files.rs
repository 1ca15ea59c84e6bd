//! Offers the confirmation with which a failed restore or rebuild passes the damaged files of its archive.

use rivven_contract::backup::exit::UNCONFIRMED_DAMAGE;
use rivven_contract::keys;

use super::pod::Pod;
use crate::status::{Confirmation, Finding, Reason};

/// Adds only to `status.confirmations`, because the message already reports the `failed` attempt.
pub(crate) fn finding(failed: Option<&Pod>) -> Option<Finding> {
    let exit = failed?
        .last_exit
        .as_ref()
        .filter(|it| it.code == UNCONFIRMED_DAMAGE)?;
    // With this exit code, `rivven-backup` names the annotation before any topic or file.
    let (_, rest) = exit.log.split_once(&format!("{}=", keys::CONFIRM_DAMAGE))?;
    let id = rest
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '-')
        .next()?;
    let finding = Finding::new(Reason::RestoreFailed, &exit.log).unlisted();
    Some(finding.confirmed_by(Confirmation::set(keys::CONFIRM_DAMAGE, id)))
}
