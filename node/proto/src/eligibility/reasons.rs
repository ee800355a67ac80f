//! The table of the reasons why a node does not serve: what follows from each, and what people are told.

/// What a reason does to the node.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    /// The node is not ready. Other reasons decide about its keys.
    Explains,
    /// It gives up its keys on request.
    Drains,
    /// It has the phase of a joiner.
    WithholdsKeys,
    /// It runs no calls of other nodes, and drops its tasks.
    RevokesLease,
}

/// How `swimring status` reports a member with a reason.
#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Diagnosis {
    /// Another rule knows more about it, or it is over within a moment.
    Elsewhere,
    /// It is a part of each start, and a problem only if it lasts.
    IfItLasts(Wording),
    AtOnce(Wording),
}

#[derive(Copy, Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Wording {
    pub kind: &'static str,
    /// Follows the member's name.
    pub predicate: &'static str,
    pub advice: &'static str,
}

struct Row {
    code: &'static str,
    effect: Effect,
    forwards_calls: bool,
    text: &'static str,
    diagnosis: Diagnosis,
}

/// Declares each variant together with its [`Row`].
macro_rules! reasons {
    ($($variant:ident { $($field:ident: $value:expr,)+ })+) => {
        /// Why a node does not serve. A reason comes before those that it causes.
        #[derive(Copy, Clone, PartialEq, Eq, Debug)]
        #[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
        pub enum Reason {
            $($variant,)+
        }

        impl Reason {
            pub const ALL: &[Self] = &[$(Self::$variant),+];
        }

        static ROWS: &[Row] = &[$(Row { $($field: $value),+ }),+];
    };
}

reasons! {
    NameLost {
        code: "name_lost",
        effect: Effect::RevokesLease,
        forwards_calls: false,
        text: "another process has this node's name: give each node a name of its own",
        diagnosis: Diagnosis::AtOnce(Wording {
            kind: "name_lost",
            predicate: "takes no keys, because another process has its name",
            advice: "stop this process, and start it under a name of its own",
        }),
    }
    OtherCluster {
        code: "other_cluster",
        effect: Effect::Explains,
        forwards_calls: false,
        text: "no seed has let this node in yet: a seed is in another cluster, or a certificate was refused; give all \
               nodes the same token or CA, label and ring settings, and check their clocks, or remove that seed",
        diagnosis: Diagnosis::Elsewhere,
    }
    SeedEmpty {
        code: "seed_empty",
        effect: Effect::Explains,
        forwards_calls: false,
        text: "this node waits for another one, because its seed is set but empty and --expect is above 1: set --seed or \
               SWIMRING_SEED to a member, or remove the empty setting to begin a new cluster",
        diagnosis: Diagnosis::AtOnce(Wording {
            kind: "seed_empty",
            predicate: "waits for another node, because its seed is set but empty and --expect is above 1",
            advice: "set --seed or SWIMRING_SEED to a member, and restart it. Only for the first node of a new cluster, \
                     remove the empty setting",
        }),
    }
    SeedsUnresolved {
        code: "seeds_unresolved",
        effect: Effect::Explains,
        forwards_calls: false,
        text: "no seed has let this node in yet: its seeds cannot be resolved; check their host names, or the source \
               that lists them",
        diagnosis: Diagnosis::Elsewhere,
    }
    LacksRule {
        code: "lacks_rule",
        effect: Effect::WithholdsKeys,
        forwards_calls: true,
        text: "this node takes no keys, because its cluster is linearizable and it runs without the majority rule: \
               restart it with --majority",
        diagnosis: Diagnosis::AtOnce(Wording {
            kind: "cannot_follow_epochs",
            predicate: "takes no keys, because it runs without --majority",
            advice: "restart it with --majority. To turn the rule off instead, restart it with --end-linearizability",
        }),
    }
    AwaitsSavedNodes {
        code: "awaits_saved_nodes",
        effect: Effect::Explains,
        forwards_calls: false,
        text: "the cluster waits for nodes with saved values",
        diagnosis: Diagnosis::Elsewhere,
    }
    AwaitsSeeds {
        code: "awaits_seeds",
        effect: Effect::Explains,
        forwards_calls: false,
        text: "some seeds are silent and may have a cluster, so this node waits up to 30 s before it begins a new one",
        diagnosis: Diagnosis::Elsewhere,
    }
    StuckRuntime {
        code: "stuck_runtime",
        effect: Effect::Explains,
        forwards_calls: false,
        text: "the runtime of this node was stuck: it takes keys again once it has run for a while",
        diagnosis: Diagnosis::Elsewhere,
    }
    BlockedPort {
        code: "blocked_port",
        effect: Effect::Explains,
        forwards_calls: false,
        text: "most members have not answered this node on the port for calls: check the firewall (UDP)",
        diagnosis: Diagnosis::Elsewhere,
    }
    Ejected {
        code: "ejected",
        effect: Effect::WithholdsKeys,
        forwards_calls: false,
        text: "this node was ejected",
        diagnosis: Diagnosis::Elsewhere,
    }
    NoMajority {
        code: "no_majority",
        effect: Effect::WithholdsKeys,
        forwards_calls: false,
        text: "this node reaches no majority of its cluster",
        diagnosis: Diagnosis::Elsewhere,
    }
    Leaving {
        code: "leaving",
        effect: Effect::Drains,
        forwards_calls: true,
        text: "this node leaves",
        diagnosis: Diagnosis::Elsewhere,
    }
    KeptCordon {
        code: "kept_cordon",
        effect: Effect::Drains,
        forwards_calls: true,
        text: "this node is cordoned, also across restarts, until an operator uncordons it",
        diagnosis: Diagnosis::Elsewhere,
    }
    Cordoned {
        code: "cordoned",
        effect: Effect::Drains,
        forwards_calls: true,
        text: "this node is cordoned",
        diagnosis: Diagnosis::Elsewhere,
    }
    NotReady {
        code: "not_ready",
        effect: Effect::Drains,
        forwards_calls: true,
        text: "the application of this node is not ready",
        diagnosis: Diagnosis::Elsewhere,
    }
    LacksStore {
        code: "lacks_store",
        effect: Effect::WithholdsKeys,
        forwards_calls: true,
        text: "this node takes no keys, because its cluster is linearizable and it has no store: give it a store, or \
               let it run only its services",
        diagnosis: Diagnosis::AtOnce(Wording {
            kind: "cannot_follow_epochs",
            predicate: "takes no keys, because it has no store",
            advice: "give it a store, or the weight 0, or build it with `Builder::services_only`",
        }),
    }
    ListFull {
        code: "list_full",
        effect: Effect::WithholdsKeys,
        forwards_calls: true,
        text: "this node takes no keys, because a linearizable cluster has room for no more owners: give it the \
               weight 0",
        diagnosis: Diagnosis::AtOnce(Wording {
            kind: "cannot_follow_epochs",
            predicate: "takes no keys, because the list of owners is full",
            advice: "give it the weight 0, remove a member, or use shorter names and zones; about 250 members may own \
                     keys under --majority",
        }),
    }
    DiskFails {
        code: "disk_fails",
        effect: Effect::WithholdsKeys,
        forwards_calls: true,
        text: "this node has to sync its writes, and its disk fails or hangs: see its log",
        diagnosis: Diagnosis::AtOnce(Wording {
            kind: "not_saved",
            predicate: "has given up its keys, because its disk fails or hangs",
            advice: "free space, or repair the disk; the node takes keys again once it saves all its values in time",
        }),
    }
    SilentStore {
        code: "silent_store",
        effect: Effect::WithholdsKeys,
        forwards_calls: false,
        text: "another member got no answer from this node's store: check the firewall (UDP) and the load",
        diagnosis: Diagnosis::AtOnce(Wording {
            kind: "silent_store",
            predicate: "has given up its keys, because its store has not answered another member",
            advice: "check its links to each member, its load and its disk. It returns by itself after 3 s, and waits \
                     twice as long each further time, up to 5 minutes",
        }),
    }
    SeedsSilent {
        code: "seeds_silent",
        effect: Effect::WithholdsKeys,
        forwards_calls: false,
        text: "no seed has let this node in yet: no other node has answered; start one, or check the seeds, their \
               ports and the firewall (UDP)",
        diagnosis: Diagnosis::IfItLasts(Wording {
            kind: "joining",
            predicate: "takes no keys yet: no seed has let it in",
            advice: "check its --seed, and read its log",
        }),
    }
    Unreached {
        code: "unreached",
        effect: Effect::WithholdsKeys,
        forwards_calls: true,
        text: "no other member has dialled both ports of this node yet: check --advertise, the port mapping and the \
               firewall (UDP)",
        diagnosis: Diagnosis::IfItLasts(Wording {
            kind: "joining",
            predicate: "takes no keys yet: no other member reaches both of its ports",
            advice: "open both UDP ports in its firewall, and check --advertise",
        }),
    }
    Loading {
        code: "loading",
        effect: Effect::WithholdsKeys,
        forwards_calls: true,
        text: "this node still loads its saved values",
        diagnosis: Diagnosis::IfItLasts(Wording {
            kind: "joining",
            predicate: "takes no keys yet: it still loads its saved values",
            advice: "wait. Its log says if it waits for the answer of another member",
        }),
    }
    CrashLoop {
        code: "crash_loop",
        effect: Effect::WithholdsKeys,
        forwards_calls: true,
        text: "this node has crashed several times in a row, so it waits up to a minute before it takes keys",
        diagnosis: Diagnosis::AtOnce(Wording {
            kind: "crash_loop",
            predicate: "takes no keys yet, because it has crashed several times in a row",
            advice: "look for a panic in its log, and for a lack of memory in that of its machine. It takes keys by \
                     itself within a minute",
        }),
    }
    Flapping {
        code: "flapping",
        effect: Effect::WithholdsKeys,
        forwards_calls: true,
        text: "this node is on probation, because the other members have declared it dead several times: it takes keys \
               again once it has been steady for a while",
        diagnosis: Diagnosis::AtOnce(Wording {
            kind: "flapping",
            predicate: "takes no keys, because the others keep losing it",
            advice: "check its network link, and whether its machine pauses. It takes keys by itself once it has been \
                     steady for a while",
        }),
    }
    NoRoom {
        code: "no_room",
        effect: Effect::WithholdsKeys,
        forwards_calls: true,
        text: "this node takes no keys, because its share of the values would not fit: lower its weight, raise its \
               memory, or start a second node in its zone",
        diagnosis: Diagnosis::Elsewhere,
    }
    Preparing {
        code: "preparing",
        effect: Effect::WithholdsKeys,
        forwards_calls: true,
        text: "this node still builds its ring, connects to the other members, or fetches its values",
        diagnosis: Diagnosis::IfItLasts(Wording {
            kind: "joining",
            predicate: "takes no keys yet: it still builds its ring, connects to the other members, or fetches its values",
            advice: "no values arrive there just now. If that lasts, check its network, its disk and its CPU time",
        }),
    }
    Unconfirmed {
        code: "unconfirmed",
        effect: Effect::RevokesLease,
        forwards_calls: true,
        text: "this node does not take keys yet",
        diagnosis: Diagnosis::Elsewhere,
    }
}

impl Reason {
    fn row(self) -> &'static Row {
        &ROWS[self as usize]
    }

    /// Its name in reports and in JSON. It never changes.
    pub fn code(self) -> &'static str {
        self.row().code
    }

    /// `None` for a reason of a later release.
    pub fn from_code(code: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.code() == code)
    }

    /// Anonymous HTTP clients see this text, also in a header. So it is ASCII, and has no names or addresses.
    pub fn text(self) -> &'static str {
        self.row().text
    }

    /// Whether the node only owns no keys itself. If so, the reason explains no failed call for another owner.
    pub fn forwards_calls(self) -> bool {
        self.row().forwards_calls
    }

    /// Whether the node stays without keys, so that those of the others stay linearizable.
    pub fn protects_epochs(self) -> bool {
        matches!(self, Self::LacksRule | Self::LacksStore | Self::ListFull)
    }

    pub(super) fn effect(self) -> Effect {
        self.row().effect
    }

    pub fn diagnosis(self) -> Diagnosis {
        self.row().diagnosis
    }
}

/// A set of reasons, one bit each.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Reasons(u64);

impl Reasons {
    pub(crate) fn contains(self, reason: Reason) -> bool {
        self.0 & 1 << reason as u32 != 0
    }

    pub(crate) fn set(&mut self, reason: Reason, holds: bool) {
        let bit = 1 << reason as u32;
        self.0 = if holds { self.0 | bit } else { self.0 & !bit };
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Reason> {
        // Nearly always, the set is empty.
        let candidates = if self.0 == 0 { &[] } else { Reason::ALL };
        candidates.iter().copied().filter(move |reason| self.contains(*reason))
    }
}

impl FromIterator<Reason> for Reasons {
    fn from_iter<I: IntoIterator<Item = Reason>>(reasons: I) -> Self {
        Self(reasons.into_iter().fold(0, |bits, reason| bits | 1 << reason as u32))
    }
}
