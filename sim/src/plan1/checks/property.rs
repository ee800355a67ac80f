//! The properties that the simulator checks, each with a short name and one sentence.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::incident::verdicts::Promise;

macro_rules! properties {
    ($($name:ident $statement:literal)*) => {
        /// A property that must hold in every run.
        #[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
        pub enum Property {
            $(#[doc = $statement] $name,)*
        }

        impl Property {
            /// Every property.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The short name, such as `M1`.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }

            /// The sentence that states the property.
            pub const fn statement(self) -> &'static str {
                match self { $(Self::$name => $statement,)* }
            }
        }
    };
}

properties! {
    M1 "A process never lowers its own incarnation, and joins with a higher boot number than any earlier process of its name."
    M2 "A node replaces what it believes about a member only by newer information, until the member is reaped."
    M3 "No node believes an incarnation that the member itself has not minted."
    M4 "A member that was down or has left comes back only at a higher incarnation."
    M5 "A node that was told about an incarnation of a member holds at least that incarnation afterwards."
    M6 "The incrementally updated digest of a view equals the digest computed from scratch."
    M7 "Every member in a view is a node that has really run."
    M8 "Of two processes with one name exactly one gives it up, and never a healthy one that all nodes can reach."
    M9 "All nodes hold the same record of a process at a given incarnation."
    M10 "A process refutes every accusation while it handles the message that carries it."
    M13 "No member and no message of one cluster gets into a view of another."
    M14 "Two views have the same digest if, and only if, they hold the same records."
    M15 "Every member is probed regularly, and by enough different nodes."
    M16 "Every message stays within its size limit, and decoding and encoding it again gives the same bytes."
    M17 "Claims by other nodes raise a process's boot number only slowly, so that it cannot run out."
    L2 "Running nodes are declared down no more often than the plan allows."
    L4 "After the faults end, the core (the nodes that are healed) agrees on one view within the plan's time limit."
    L5 "Calls that begin a while after the core has agreed are answered."
    L7 "Once the core has agreed it stays in agreement; there are no message storms and no endless loops."
    L8 "A process that is leaving starts no more calls of other nodes."
    L9 "A node sends no more bytes and begins no more handshakes than the plan allows."
    L12 "A node that is slow or was stalled suspects only a few healthy members."
    L13 "No node declares a healthy member down that it can reach."
    R1 "A ring that was updated step by step equals the ring built from the same members."
    R2 "Nodes with equal views have equal rings."
    R3 "A key changes its owner only if the old owner left or lost weight, or the new one joined or gained weight."
    R4 "Once the core has agreed, every view shows each node's configured weight, and each node owns its share of the keys."
    R5 "The first owners of a key are distinct nodes, and asking for more of them does not change their order."
    R6 "A ring holds exactly the members of its view that can own keys."
    R8 "The views by which a process routes its calls never go back to an older version or a lower fence."
    R9 "Once the core has agreed, all its nodes hold their keys under the same fence."
    O3 "Once the core has agreed, all its views name the same owner for every key, and that owner accepts keys."
    F1 "Every call has exactly one outcome, by its deadline."
    F2 "A call that is not idempotent runs at most once."
    F3 "A call that is reported as not executed has not run, and never will."
    F5 "A call takes at most two hops, and follows a refusal to the owner that it names."
    F6 "A process runs a call only if it owns the key by its own view; if it knows another owner, its refusal names it."
    F7 "No call starts after its deadline or after it was cancelled."
    F8 "A caller gets the answer to its own call."
    F10 "Every call is either in flight or finished, and the limits count exactly the calls and bytes that are running."
    F11 "While nodes only join, leave and restart in an orderly way, calls of the nodes that stay do not fail."
    F12 "Retries stay within their budget, which is a share of the new calls."
    F13 "A process refuses a call as overloaded only if it has reached a limit."
    F14 "Trouble elsewhere does not delay a call between two healthy nodes."
    F15 "No call is handed to a process that has been silent for too long."
    F16 "A call does not fail while a retry could succeed, and neither waits nor retries once none can."
    F17 "A call that breaks a limit, or is addressed to another process, does not run."
    F18 "No call is ignored while its caller waits for the answer."
    F19 "Once the core has agreed, an owner runs calls under a higher fence than all earlier owners of the key."
    O7 "A process that was stalled runs no calls until a peer has confirmed it."
    B1 "No more calls run at once than the limits allow."
    B2 "No process holds more connections than its limits allow, in total or to one node."
    B3 "No more dials are in flight than the limit allows."
    B4 "What a process remembers about its callers is bounded, and is forgotten in time."
    B5 "Members that are gone disappear from every view in time."
    H1 "No address is dialled, and no node reached, more often than the backoff allows."
    H2 "After a failed dial a node waits before it dials again, and longer after each further failure, unless the peer connects meanwhile."
    P1 "When the run ends, two nodes keep no duplicate gossip connections."
    P2 "A process connects neither to itself nor to strangers, disconnects faulty peers, and accepts no connection while it shuts down."
    P4 "Everything that waits for a connection waits for an event that will come, such as the end of a dial."
    P5 "A node has connections to one process of a peer at most, and closes them when that process is gone."
    P6 "A connection is closed as a duplicate only while there is another one to the same node."
    P7 "A node keeps dialling the shared address, whichever seed has answered there before."
    S1 "A value that was acknowledged is not lost or replaced by an older one while a process that has it is in the cluster."
    S2 "A write is acknowledged only after other nodes have as many copies as were asked for, or as there are nodes for them."
    S3 "Once the core has agreed, each key is served by its owner alone. Whenever the stores say that nothing moves, each value has all its copies."
    S4 "Once the core has agreed, a counter has each addition that was acknowledged, and none twice."
    D1 "A node that asks all members how they are knows it within two seconds, or two probe periods if these are longer. Once the core has agreed, it misses no member, and finds nothing wrong but the dead."
    W1 "No node rejects a gossip message or the protocol version of another node."
    W2 "No node rejects a call frame or a member record of another node."
    // New properties come last, so that released ones keep their numbers.
    F20 "Two nodes that cannot reach each other call each other through a third one that reaches both, from 5 s after the cut on."
    S5 "Of two writes of a key, the later one wins, even if they were made on both sides of a partition."
}

impl Property {
    pub(crate) fn promise(self) -> Promise {
        use Property::{D1, F11, F13, F14, F16, F18, F20, L2, L4, L5, L7, L12, L13, M15, P4, P7};
        match self {
            M15 | L2 | L4 | L5 | L7 | L12 | L13 | F11 | F13 | F14 | F16 | F18 | F20 | P4 | P7 | D1 => {
                Promise::Availability
            }
            _ => Promise::Safety,
        }
    }
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl Serialize for Property {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for Property {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let known = Self::ALL.iter().find(|property| property.name() == name);
        known.copied().ok_or_else(|| serde::de::Error::custom(format!("there is no property {name}")))
    }
}

/// A counter for each property.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Counts([u64; Property::ALL.len()]);

impl Default for Counts {
    fn default() -> Self {
        Self([0; Property::ALL.len()])
    }
}

impl Counts {
    /// Adds one to the counter of `property`.
    pub fn count(&mut self, property: Property) {
        self.0[property as usize] += 1;
    }

    /// The counter of `property`.
    pub fn of(&self, property: Property) -> u64 {
        self.0[property as usize]
    }

    /// Adds the counters of `other`.
    pub fn add(&mut self, other: &Self) {
        for (count, more) in self.0.iter_mut().zip(other.0) {
            *count += more;
        }
    }

    /// The counters that are not zero.
    pub fn iter(&self) -> impl Iterator<Item = (Property, u64)> {
        Property::ALL.iter().map(|property| (*property, self.0[*property as usize])).filter(|(_, count)| *count > 0)
    }
}

impl Serialize for Counts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Counts {
    /// Ignores properties that no longer exist.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let held = BTreeMap::<String, u64>::deserialize(deserializer)?;
        Ok(Self(std::array::from_fn(|index| held.get(Property::ALL[index].name()).copied().unwrap_or(0))))
    }
}
