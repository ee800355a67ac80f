//! Written histories, in pairs: one that the checks accept, and a similar one that they reject.

use self::story::{N1, N2, N3, N4, N5, Story};
use crate::incident::findings::{Property, Rule};
use crate::incident::history::{Outcome, Task};
use crate::incident::known_faults::KnownFault;

mod disks;
mod episodes;
mod full_stores;
mod limits;
mod owners;
mod rules;
mod story;

const DEFAULT: &str = "nodes 3";
const SAVING: &str = "nodes 3 ; options --expect 3 --save /values";
const MAJORITY: &str = "nodes 3 ; options --expect 3 --majority";
const SYNCED: &str = "nodes 3 ; options --expect 3 --majority --save /values --save-sync";
const ALL: &[usize] = &[N1, N2, N3];
/// The owner of the key and the node with its copy, while all nodes are present.
const HOLDERS: &[usize] = &[N1, N2];
