//! Chooses the worker program for a RivvenConnect that names no image.
//!
//! The released worker loses records with some types of connector, which are called lossy here. The bundled
//! worker does not, but it lacks some types, and writes other objects and checkpoints.

use super::connector::Connector;

/// An enabled connector of the requested spec.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Candidate {
    pub id: Connector,
    /// The bundled worker has its type.
    pub is_bundled: bool,
    /// The released worker has its type.
    pub is_released: bool,
    /// Its type is lossy, and the released worker does not run it yet.
    pub is_lossy_addition: bool,
    /// The released worker runs it with a lossy type.
    pub runs_lossy: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DefaultWorker {
    Bundled,
    /// The released worker, with what prevents a switch to the bundled one.
    Released(Option<Obstacle>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The bundled worker lacks the type of this connector.
    Lacks(Connector),
    /// The bundled worker would change what this running connector writes.
    Changes(Connector),
}

impl DefaultWorker {
    /// `was_bundled` is `None` if the RivvenConnect has neither worker yet. `is_edited` is false if only the operator
    /// has changed.
    pub fn choose(was_bundled: Option<bool>, is_edited: bool, connectors: &[Candidate]) -> Self {
        let first = |holds: fn(&Candidate) -> bool| {
            let found = connectors.iter().find(|it| holds(it));
            found.map(|it| it.id.clone())
        };
        let obstacle = match was_bundled {
            Some(true) => return Self::Bundled,
            // A type that neither worker has is probably misspelled, and must not choose for the others.
            None => first(|it| it.is_released && !it.is_bundled).map(Obstacle::Lacks),
            // Here a misspelled connector may be running with its accepted type.
            Some(false) => first(|it| !it.is_bundled)
                .map(Obstacle::Lacks)
                .or_else(|| first(|it| it.runs_lossy).map(Obstacle::Changes)),
        };
        let is_wanted =
            was_bundled.is_none() || (is_edited && first(|it| it.is_lossy_addition).is_some());
        if is_wanted && obstacle.is_none() {
            Self::Bundled
        } else {
            Self::Released(obstacle)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DefaultWorker::{Bundled, Released};
    use super::*;

    fn id(name: &str) -> Connector {
        Connector::parse(&format!("sink/{name}")).unwrap()
    }

    fn choose(was_bundled: Option<bool>, is_edited: bool, names: &[&str]) -> DefaultWorker {
        let candidate = |name: &&str| Candidate {
            id: id(name),
            is_bundled: !matches!(*name, "mqtt" | "misspelled"),
            is_released: *name != "misspelled",
            is_lossy_addition: *name == "added-s3",
            runs_lossy: *name == "running-s3",
        };
        let connectors: Vec<_> = names.iter().map(candidate).collect();
        DefaultWorker::choose(was_bundled, is_edited, &connectors)
    }

    #[test]
    fn a_new_connect_gets_the_released_worker_only_for_a_connector_that_needs_it() {
        assert_eq!(choose(None, false, &["stdout", "misspelled"]), Bundled);
        let lacks = Released(Some(Obstacle::Lacks(id("mqtt"))));
        assert_eq!(choose(None, true, &["added-s3", "mqtt"]), lacks);
        assert_eq!(choose(Some(true), true, &["mqtt"]), Bundled);
    }

    #[test]
    fn only_an_edit_that_adds_a_lossy_connector_and_harms_no_other_switches_the_worker() {
        let edited = |names: &[&str]| choose(Some(false), true, names);
        assert_eq!(edited(&["stdout", "added-s3"]), Bundled);
        assert_eq!(edited(&["stdout"]), Released(None));
        assert_eq!(choose(Some(false), false, &["added-s3"]), Released(None));
        let changes = Released(Some(Obstacle::Changes(id("running-s3"))));
        assert_eq!(edited(&["running-s3", "added-s3"]), changes);
        for name in ["mqtt", "misspelled"] {
            let lacks = Released(Some(Obstacle::Lacks(id(name))));
            assert_eq!(edited(&[name, "added-s3"]), lacks);
        }
    }
}
