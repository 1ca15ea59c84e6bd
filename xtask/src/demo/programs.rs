//! Provides the programs in the order in which the tour needs them, so that a first run shows phases early.

use anyhow::Result;

use super::kubectl::CLUSTER;
use crate::background::Background;
use crate::{checkout, images};

/// What the first phases need: the operator and the test broker.
pub(super) const FIRST: [&str; 2] = ["rivven-operator", "rivvend"];
/// The released broker's sidecars, and the worker.
const LATER: [&str; 3] = ["rivven-wal-trimmer", "rivven-proxy", "rivven-worker"];

/// Where pods find the programs.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Programs {
    /// Processes run them where they were built.
    BuildFolder,
    /// The operator's image gets more programs as the tour goes on.
    GrowingImage,
    /// The operator's image has all programs from the start, because pods of an earlier run may use any.
    WholeImage,
}

impl Programs {
    /// Provides [`FIRST`], which must be built.
    pub(super) fn provide_first(self) -> Result<()> {
        if self != Self::BuildFolder {
            CLUSTER.load_test_broker()?;
        }
        self.load_beside_operator(&[])
    }

    pub(super) fn provide_load_generator(self) -> Result<()> {
        checkout::build(&["load"])?;
        if self != Self::BuildFolder {
            CLUSTER.load(
                &images::load_generator(),
                &[(&checkout::path("load"), "/load")],
            )?;
        }
        Ok(())
    }

    /// Builds the worker before it is needed, because it leaves a core to the released broker's build.
    pub(super) fn provide_rest(self, released_broker: Background) -> Result<()> {
        checkout::build(&LATER)?;
        self.load_beside_operator(&LATER)?;
        released_broker.finish()?;
        if self != Self::BuildFolder {
            CLUSTER.load_released_broker()?;
        }
        Ok(())
    }

    /// Adds what the tour does not use, so that a backup or a restore works afterwards.
    pub(super) fn complete_image(self) -> Result<()> {
        if self == Self::GrowingImage {
            println!("==> the tour is over, and the image now gets the program for backups");
            checkout::build(&images::BESIDE_OPERATOR)?;
        }
        self.load_beside_operator(&images::BESIDE_OPERATOR)
    }

    fn load_beside_operator(self, others: &[&str]) -> Result<()> {
        if self == Self::GrowingImage {
            CLUSTER.load_operator_with(&checkout::path("rivven-operator"), others)?;
        }
        Ok(())
    }
}
