//! What a client's node and the owners of its keys send each other. Nodes of all releases have to read it.

pub(crate) use self::asking::ask;
pub(crate) use self::batch::{
    ANSWER_BYTES_MAX, COMMANDS_MAX, ProgramStart, REPLY_COPIES, ReceivedBatch, Senders, Ticket, Tickets, unix_ms,
};
pub use self::batch::{Batch, BatchReplies, SERVICE};
pub(crate) use self::shared::SharedBatch;

mod asking;
mod batch;
pub(crate) mod delays;
pub(crate) mod parcels;
pub(crate) mod replies;
mod shared;
