//! After a loss, only a person can say which state is wanted: the newest one may lack most records.

use anyhow::Result;
use chrono::Utc;

use super::deleted;
use crate::archive::Archive;
use crate::failure::Blocked;
use crate::format::point::rfc3339;
use crate::format::topics::Choice;
use crate::state::{State, loss};

/// Fails if the archive has a loss that nobody has confirmed, and says how to choose each state.
pub(crate) async fn refuse_loss(archive: &Archive, choice: &Choice) -> Result<()> {
    let protected = loss::protected(archive).await?;
    let Some((point, losses)) = protected
        .last()
        .zip(loss::describe(archive, &protected).await?)
    else {
        return Ok(());
    };
    let before = match loss::until(archive, point).await? {
        Some(time) => format!("until: {}", rfc3339(time)),
        None => format!("point: {point}"),
    };
    let newest = State::newest(archive).await?;
    let began = newest.bases.first().map(|base| base.notes.began);
    let after = Utc::now().max(began.max(newest.last_time()).unwrap_or_default());
    // The choices come first, because a long message is cut.
    let mut parts = vec![format!(
        "the archive has an unconfirmed loss, so choose a state: set `{before}` for the state before the loss, or `until: {}` for the newest state, which was saved at {} (without the operator: --until or --point)",
        rfc3339(after),
        rfc3339(newest.until.unwrap_or_default()),
    )];
    parts.extend(deleted::advice(archive, &newest, choice).await?);
    parts.push(losses);
    Err(Blocked::UnconfirmedLoss(parts.join("; ")).into())
}
