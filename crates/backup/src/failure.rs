//! How failures are reported: one line and an exit code.

use std::fmt;

use rivven_contract::backup::{Owner, Refusal, Times, exit};

/// The termination message of a container takes 4 KiB, and a result may hold two such lines.
const LONGEST: usize = 1100;
/// It may hold two lists as well.
const LONGEST_LIST: usize = 350;

/// A failure that only a person can resolve. Each kind has its own exit code.
#[derive(Debug)]
pub(crate) enum Blocked {
    OtherCluster(String),
    UnconfirmedLoss(String),
    NoSuchPoint(String),
    UnconfirmedDamage(String),
    VolumeFull(String),
}

impl fmt::Display for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::OtherCluster(message)
        | Self::UnconfirmedLoss(message)
        | Self::NoSuchPoint(message)
        | Self::UnconfirmedDamage(message)
        | Self::VolumeFull(message)) = self;
        f.write_str(message)
    }
}

impl std::error::Error for Blocked {}

/// The archive refuses the broker until a person takes it over.
#[derive(Debug)]
pub(crate) struct NotOwner {
    pub owner: Owner,
    /// The owner's unconfirmed losses, once they were read.
    pub times: Option<Times>,
    message: String,
}

impl NotOwner {
    pub fn error(owner: Owner, message: String) -> anyhow::Error {
        anyhow::Error::msg(Self {
            owner,
            times: None,
            message,
        })
    }
}

impl fmt::Display for NotOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// The content of the result file: the error, after a line of JSON if the archive has refused a backup.
pub(crate) fn result(error: &anyhow::Error) -> String {
    match error.downcast_ref::<NotOwner>() {
        Some(NotOwner {
            owner,
            times: Some(times),
            ..
        }) => {
            let (owner, times) = (owner.clone(), times.clone());
            let refusal = serde_json::json!(Refusal { owner, times });
            format!("{refusal}\n{}", describe(error))
        }
        _ => describe(error),
    }
}

pub(crate) fn exit_code(error: &anyhow::Error) -> u8 {
    let refusal = error.downcast_ref::<NotOwner>();
    let code = match error.downcast_ref() {
        Some(Blocked::OtherCluster(_)) => exit::FOREIGN_ARCHIVE,
        Some(Blocked::UnconfirmedLoss(_)) => exit::UNCONFIRMED_LOSS,
        Some(Blocked::NoSuchPoint(_)) => exit::NO_SUCH_POINT,
        Some(Blocked::UnconfirmedDamage(_)) => exit::UNCONFIRMED_DAMAGE,
        Some(Blocked::VolumeFull(_)) => exit::VOLUME_FULL,
        None if refusal.is_some_and(|it| it.owner.cluster.is_some()) => exit::FOREIGN_ARCHIVE,
        None => 1,
    };
    code.try_into().unwrap_or(1)
}

/// The root cause comes first, because a status shows only the beginning of a long message.
pub(crate) fn describe(error: &anyhow::Error) -> String {
    let causes: Vec<_> = error.chain().rev().map(ToString::to_string).collect();
    one_line(&causes)
}

pub(crate) fn one_line(parts: &[String]) -> String {
    let mut line = parts
        .join("; ")
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ");
    if line.len() > LONGEST {
        line.truncate(line.floor_char_boundary(LONGEST));
        line.push('…');
    }
    line
}

/// A list that fits into a termination message beside the rest of a result.
pub(crate) fn short_list(items: impl ExactSizeIterator<Item = impl AsRef<str>>) -> String {
    let (mut list, count) = (String::new(), items.len());
    for (listed, item) in items.enumerate() {
        if listed > 0 && list.len() + item.as_ref().len() > LONGEST_LIST {
            return format!("{list} and {} more", count - listed);
        }
        list += if listed > 0 { ", " } else { "" };
        list += item.as_ref();
    }
    list
}

/// The same, or `None` if there are no items.
pub(crate) fn short_list_of_any(items: &[String]) -> Option<String> {
    (!items.is_empty()).then(|| short_list(items.iter()))
}
