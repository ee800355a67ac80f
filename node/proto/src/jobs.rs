//! The one record of each job: its schedule, its present run and its last result. All times are milliseconds since 1970.
//!
//! Only the member that runs the job writes its [`Record`]. The *keepers* hold all records on their [`Board`]s, outside any store.
#![expect(missing_docs, clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]

pub use self::board::{Board, Exchange};
pub use self::keepers::Keepers;
pub use self::record::{Calendar, FinishedRun, JobId, Record, Run};
pub use self::report::{JobReport, Trouble, newest_reports};

mod board;
mod keepers;
mod record;
mod report;
