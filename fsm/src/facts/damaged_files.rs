//! Offers the confirmation with which a failed restore or rebuild passes the damaged files of its archive.

use rivven_contract::backup::damage_id;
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
    let id = damage_id(&exit.log)?;
    let finding = Finding::new(Reason::RestoreFailed, &exit.log).unlisted();
    Some(finding.confirmed_by(Confirmation::set(keys::CONFIRM_DAMAGE, id)))
}
