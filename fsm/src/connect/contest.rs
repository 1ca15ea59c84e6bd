//! Decides which source of a connect keeps a replication slot, a server id or a port that several want.

/// A source that wants the contested thing.
#[derive(Clone, Copy, Debug)]
pub struct Contender<'a> {
    pub source: &'a str,
    /// It has the thing already.
    pub is_holder: bool,
}

/// Returns the source to which this `source` must leave the thing. The `contenders` are in the order of the spec.
///
/// The holder keeps it, so that an edit of another source never stops one that runs. Without a holder, the first
/// one gets it.
pub fn yields_to<'a>(
    source: &str,
    contenders: impl IntoIterator<Item = Contender<'a>>,
) -> Option<&'a str> {
    let contenders: Vec<_> = contenders.into_iter().collect();
    let mut holders = contenders.iter().filter(|it| it.is_holder);
    if holders.clone().any(|it| it.source == source) {
        return None;
    }
    let keeper = holders.next().or(contenders.first())?;
    (keeper.source != source).then_some(keeper.source)
}
