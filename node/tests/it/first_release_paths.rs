//! Every public path of the first release still exists, and so do the methods that have been renamed.

#![expect(unused_imports, reason = "the test is that these imports compile")]

mod runtime {
    use swimring::runtime::{Answered, ArcEvents, DUPLEX_MAX, LANES, RingChange, Unfinished};
    mod admin {
        use swimring::runtime::admin::{
            Admin, AdminAddress, AdminListener, Lookup, MemberLine, Members, Render, RingLines, metrics_router,
        };
    }
    mod bodies {
        use swimring::runtime::bodies::{BodyReader, BodyWriter, Cut, Duplex};
    }
    mod builder {
        use swimring::runtime::builder::{Builder, StartError, is_seed};
    }
    mod certs {
        use swimring::runtime::certs::{CertsError, describe, issue, make_authority, renew, validity_of};
    }
    mod gather {
        use swimring::runtime::gather::{CALLS_AT_ONCE_MAX, Gathered, OWNERS_MAX};
    }
    mod http {
        use swimring::runtime::http::{VALUE_BYTES_MAX, router};
    }
    mod identity {
        use swimring::runtime::identity::{Identity, IdentityError};
    }
    mod kv {
        use swimring::runtime::kv::{ABSENT, BYTES_MAX, Command, ENTRIES_MAX, FOUND, MISROUTED, MOVED, SERVICE, Store};
    }
    mod metrics {
        use swimring::runtime::metrics::{
            ADMISSIONS, BREAKERS_OPEN, CALLS, CERTIFICATE_EXPIRES, CONNECTIONS, CONNECTIONS_MALFORMED,
            CONNECTIONS_SILENT, DATAGRAMS, DATAGRAMS_REFUSED, DIALS_FAILED, DROPPED, FINDINGS, HANDSHAKES_REFUSED,
            HTTP_REFUSED, MEMBERS, MEMBERSHIP, REFUSAL, REMEMBERED, REPEATS_LEFT, RUNNING, WAITING,
        };
    }
    mod node {
        use swimring::runtime::node::{CALL_TIMEOUT, CALL_TIMEOUT_MAX, CallRequest, NameLost, NeverReady, Swimring};
    }
    mod readiness {
        use swimring::runtime::readiness::{Departure, Health, router};
    }
    mod service {
        use swimring::runtime::service::{Handler, Request, ServiceError, handler};
    }
    mod system {
        use swimring::runtime::system::{OperatingSystem, Socket, System};
    }
    mod typed {
        use swimring::runtime::typed::{CallError, TypedFuture, Unencodable, typed};
    }
    mod web {
        use swimring::runtime::web::{WebLimits, serve};
    }
}

mod core {
    mod arcs {
        use swimring::core::arcs::{ArcEvent, Arcs};
    }
    mod backlog {
        use swimring::core::backlog::{Backlog, Large};
    }
    mod breaker {
        use swimring::core::breaker::ASKED_AFTER;
    }
    mod control {
        use swimring::core::control::{Control, ControlEvent, Sending};
    }
    mod hello {
        use swimring::core::hello::{Answer, Class, HELLO_BYTES_MAX, Hello, OLDEST, Refusal, VERSION};
    }
    mod link {
        use swimring::core::link::{Link, LinkLimits};
    }
    mod passing {
        use swimring::core::passing::{Passed, Passing};
    }
    mod peers {
        use swimring::core::peers::{Command, ConnId, DialId, Goodbye, Peers, PeersConfig, PeersEvent, Route, Target};
    }
    mod publishing {
        use swimring::core::publishing::{Edition, Publishing};
    }
    mod view {
        use swimring::core::view::{Owners, Rings, View, ring_member};
    }
}

/// A store can pass `catch_unwind`, as it could in the first release.
const _: fn() = || {
    fn is_unwind_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    is_unwind_safe::<swimring::runtime::kv::Store>();
};

const _: fn() = || {
    use swimring::core::peers::{ConnId, Peers};
    type Link = swimring::core::link::Link<(), Vec<u8>>;
    _ = (Link::keep_clock, Link::is_idle, Link::in_use, Link::is_choked, Link::is_deaf, Link::open_count);
    _ = (Link::has_returns_on, Link::returns_on, Peers::route_to_process, Peers::why_unreached, Peers::is_anew);
    _ = |peers: &mut Peers, now, node| (peers.keep_room(now, None::<ConnId>), peers.make_way(node, None, |_| true));
};
