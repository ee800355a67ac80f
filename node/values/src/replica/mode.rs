//! Which of the two protocols copies and moves the entries of a replica. `switching.rs` changes it.

use super::epochs::Epochs;
use super::moving::{Moving, Retired};
use super::outages::Outages;
use super::transfer::Transfers;

#[derive(Debug)]
pub(super) enum Mode<W> {
    /// Each side of a partition can continue.
    Moving(Box<Moving<W>>),
    /// Each key is linearizable or refused. It keeps what the other mode needs if it returns.
    Epochs(Box<Epochs<W>>, Box<Retired>),
}

impl<W> Mode<W> {
    pub(super) fn epochs(&self) -> Option<&Epochs<W>> {
        match self {
            Self::Moving(_) => None,
            Self::Epochs(epochs, _) => Some(epochs),
        }
    }

    pub(super) fn moving(&self) -> Option<&Moving<W>> {
        match self {
            Self::Moving(moving) => Some(moving),
            Self::Epochs(..) => None,
        }
    }

    pub(super) fn transfers(&self) -> &Transfers {
        match self {
            Self::Moving(moving) => &moving.transfers,
            Self::Epochs(epochs, _) => &epochs.transfers,
        }
    }

    pub(super) fn transfers_mut(&mut self) -> &mut Transfers {
        match self {
            Self::Moving(moving) => &mut moving.transfers,
            Self::Epochs(epochs, _) => &mut epochs.transfers,
        }
    }

    /// Saved files have these in both modes, because the next start may be in either.
    pub(super) fn outages(&self) -> &Outages {
        match self {
            Self::Moving(moving) => &moving.outages,
            Self::Epochs(_, retired) => &retired.outages,
        }
    }
}
