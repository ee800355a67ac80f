//! The released items of `swimring-proto`: the decisions of one node, as values without sockets, clocks or tasks.
//!
//! These are lists and not whole modules, so that a new item of that package does not become public.

pub use crate::compat::proto::{redis, store};

pub mod arcs {
    pub use swimring_proto::arcs::{ArcEvent, Arcs};
}
pub mod backlog {
    pub use swimring_proto::backlog::{Backlog, Large};
}
pub mod breaker {
    pub use swimring_proto::breaker::ASKED_AFTER;
}
pub mod control {
    pub use swimring_proto::control::{Control, ControlEvent, Sending};
}
pub mod hello {
    pub use swimring_proto::hello::{
        Class, HELLO_BYTES_MAX, Hello, HelloReply as Answer, HelloReply, OLDEST, Refusal, VERSION,
    };
}
pub mod link {
    pub use swimring_proto::link::{Arrival, CutOff, Link, LinkLimits, Opening, Outbound, Payload, UPKEEP_EVERY};
}
pub mod outbound_call {
    pub use swimring_proto::outbound_call::{Caller, Next, OutboundCall, Report};
}
pub mod peers {
    pub use swimring_proto::peers::{
        Command, ConnId, DialId, Goodbye, Peers, PeersConfig, PeersEvent, Route, SILENCE_MAX, Target,
    };
}
pub mod publishing {
    pub use swimring_proto::publishing::{Edition, Publishing};
}
pub mod transient_owners {
    pub use swimring_proto::transient_owners::{TransientChanges, TransientOwners};
}
pub mod view {
    pub use swimring_proto::view::{Owners, Rings, View, ring_member};
}
pub mod detours {
    pub use swimring_proto::detours::{Detour, Detours, Followed};
    pub mod packet {
        pub use swimring_proto::detours::packet::{Envelopes, Header, is_relayed};
    }
}
pub mod diagnosis {
    pub use swimring_proto::survey::{Death, Difference, ViewGroup};
    pub use swimring_proto::wording::{duration, names};

    pub use crate::status::compat::{MemberSeen, Situation};
    pub use crate::status::{Problem, Severity};
}
pub mod inbound_call {
    pub use swimring_proto::inbound_call::{Refused, begin, refusal, reply};
}
pub mod losses {
    pub use swimring_proto::losses::{Losses, Lost};
}
pub mod reach {
    pub use swimring_proto::reach::{ClusterState as Surroundings, Ports, Reach, ReachEvent, ReachMessage};
}
pub mod report {
    pub use swimring_proto::report::{
        CallCounts, ConnectionCounts, DataCounts, DeathImpact, DeathImpact as Toll, Entry, FILES, Finding, FrontReport,
        KeyReport, Question, Report, SERVICE, SavingReport, SetAside, Unreachable,
    };
}
pub mod shutdown {
    pub use swimring_proto::shutdown::{POLL_EVERY as LOOK_EVERY, Shutdown, ShutdownStep, Unfinished};
}
pub mod survey {
    pub use swimring_proto::survey::{Round, ask_all, ask_first, beliefs, question};

    pub use crate::status::compat::{Answers, answer_of, ask_missing, conclude, second_round, unfold};
}
