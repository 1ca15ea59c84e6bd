//! Decides which RivvenTopic manages a topic that several name.

use chrono::{DateTime, Utc};

/// A RivvenTopic that names a topic of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Claimant {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub created_at: Option<DateTime<Utc>>,
    /// It has the ownership mark: it has created or adopted the topic on this cluster.
    pub is_marked: bool,
    /// The cluster allows its namespace, and lets that use the topic's name.
    pub is_permitted: bool,
    pub is_in_cluster_namespace: bool,
    pub is_deleted: bool,
}

/// One object, and the others that compete with it for its topic.
#[derive(Clone, Debug)]
pub struct Ownership {
    pub(crate) object: Claimant,
    /// In order of precedence.
    competitors: Vec<Claimant>,
}

impl Claimant {
    /// The lowest wins. The mark comes first, because an older object may become permitted at any time, and must
    /// not bring its retention to the records of another.
    fn precedence(&self) -> impl Ord {
        let standing = match (self.is_marked, self.is_in_cluster_namespace) {
            (true, true) => 0,
            (true, false) => 1,
            (false, _) => 2,
        };
        (standing, self.created_at, &self.uid)
    }

    fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

impl Ownership {
    /// `others` name the same topic of the same cluster. An object that is not permitted competes with none of
    /// them, and so learns none of their names.
    pub fn new(object: Claimant, mut others: Vec<Claimant>) -> Self {
        // A deleted owner may still hand its topic to a renamed copy, which no other namespace must overtake.
        let is_handing_over =
            |it: &Claimant| it.is_marked && !object.is_marked && it.namespace != object.namespace;
        others.retain(|it| {
            object.is_permitted && it.is_permitted && (!it.is_deleted || is_handing_over(it))
        });
        others.sort_by(|one, other| one.precedence().cmp(&other.precedence()));
        Self {
            object,
            competitors: others,
        }
    }

    /// Returns the object that has precedence over this one, as `namespace/name`.
    pub fn other_owner(&self) -> Option<String> {
        let first = self.competitors.first()?;
        (first.precedence() < self.object.precedence()).then(|| first.key())
    }

    /// Whether the settings and the access rules of this object apply to the topic.
    pub fn manages(&self) -> bool {
        self.object.is_marked && self.object.is_permitted && self.other_owner().is_none()
    }

    /// Returns an object that has the mark as well as this one, as `namespace/name`. The records may be those of
    /// either, so neither deletes any.
    pub fn competing_owner(&self) -> Option<String> {
        let first = self.competitors.first()?;
        (self.object.is_marked && first.is_marked).then(|| first.key())
    }

    /// Returns the object that needs the mark when this one is deleted. It must be in the same namespace, so that
    /// no other namespace gets the records implicitly.
    pub fn next_owner(&self) -> Option<&Claimant> {
        self.competitors
            .iter()
            .find(|it| it.namespace == self.object.namespace)
            .filter(|it| !it.is_marked)
    }
}
