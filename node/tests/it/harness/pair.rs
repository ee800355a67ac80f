//! Nodes of the library in the process of the test, over real QUIC.

use swimring::{Builder, CallRequest, CallResponse, NodeId, Request, Swimring, handler};

use super::{Testbed, in_time, wait_until};

/// Two nodes that both own keys. Requests are sent by `one`.
pub(crate) struct Pair {
    pub(crate) runtime: tokio::runtime::Runtime,
    pub(crate) testbed: Testbed,
    pub(crate) one: Swimring,
    pub(crate) two: Swimring,
}

impl Pair {
    /// Starts two nodes, each with the services and settings that `configure` adds.
    pub(crate) fn new(configure: impl Fn(Builder) -> Builder) -> Self {
        let testbed = Testbed::new();
        let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
        let start = |builder: Builder| runtime.block_on(configure(builder).start()).expect("the node starts");
        let one = start(testbed.builder("one"));
        let two = start(testbed.builder("two").seed(one.gossip_address().to_string()));
        for node in [&one, &two] {
            runtime.block_on(in_time(node.wait_for(|view| view.ring().members().len() == 2)));
        }
        Self { runtime, testbed, one, two }
    }

    /// Two nodes whose service `echo` returns the body of each call.
    pub(crate) fn echo() -> Self {
        Self::new(|builder| builder.service("echo", handler(async |request: Request| Ok(request.body))))
    }

    /// A key that `owner` owns.
    pub(crate) fn key_owned_by(&self, owner: &Swimring) -> String {
        let id = owner.view().me().node;
        let own = |key: &String| self.one.owner(key.as_bytes()) == Ok(id);
        (0..).map(|number| format!("k{number}")).find(own).expect("each node owns about half of the keys")
    }

    /// Makes a call from node `one`.
    pub(crate) fn call(&self, request: CallRequest) -> CallResponse {
        self.runtime.block_on(self.one.call(request))
    }
}

pub(crate) fn id_of(node: &Swimring) -> NodeId {
    node.view().me().node
}

/// Waits until all nodes see `count` members that are present.
pub(crate) fn wait_for_members(nodes: &[&Swimring], count: usize) {
    let present = |node: &Swimring| node.members().iter().filter(|member| member.state.is_present()).count();
    wait_until(&format!("{count} members"), || nodes.iter().all(|node| present(node) == count));
}
