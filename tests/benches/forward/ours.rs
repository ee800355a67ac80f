//! The contender `swimring`: calls from one node to another.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use swimring::{CallRequest, Name, Outcome, Preset, Request, Swimring, certs, handler};
use tokio::runtime::Runtime;

use super::figures::Figures;
use super::{BODY, drive, runtime};

/// Two nodes. `node` makes the calls, and the other one owns `key`.
pub(crate) struct Ours {
    client: Runtime,
    _server: Runtime,
    node: Swimring,
    key: String,
    directory: PathBuf,
}

impl Ours {
    pub(crate) fn start() -> Self {
        let directory = std::env::temp_dir().join(format!("swimring-bench-{}", std::process::id()));
        let cluster = Name::new("bench").expect("the name is valid");
        certs::make_authority(&cluster, &directory.join("ca")).expect("the CA can be created");
        for name in ["a", "b"] {
            certs::issue(
                &directory.join("ca"),
                &Name::new(name).expect("the name is valid"),
                &[],
                2,
                &directory.join(name),
            )
            .expect("the identity can be issued");
        }
        let client = runtime();
        let server = runtime();
        let listen: SocketAddr = "127.0.0.1:0".parse().expect("the address is valid");
        let echo = || handler(|request: Request| async move { Ok(request.body) });
        let builder = |name: &str| {
            Swimring::builder(directory.join(name)).listen(listen).preset(Preset::Local).quick_service("echo", echo())
        };
        let a = client.block_on(builder("a").start()).expect("the node starts");
        let b = server.block_on(builder("b").seed(a.gossip_address().to_string()).start()).expect("the node starts");
        let owner = b.view().me().node;
        while !(a.is_ready() && b.is_ready() && a.view().ring().members().len() == 2) {
            std::thread::yield_now();
        }
        let there = |key: &String| a.owner(key.as_bytes()) == Ok(owner);
        let key = (0..).map(|number| format!("k{number}")).find(there).expect("each node owns about half of the keys");
        Self { client, _server: server, node: a, key, directory }
    }

    pub(crate) fn measure(&self, in_flight: usize, span: Duration) -> Figures {
        let node = self.node.clone();
        let key = self.key.clone();
        drive(&self.client, in_flight, span, move || {
            let node = node.clone();
            let key = key.clone();
            async move {
                let answered = node.call(CallRequest::new("echo", key, vec![7; BODY])).await;
                assert!(matches!(answered.outcome, Outcome::Ok(_)), "{answered:?}");
            }
        })
    }
}

impl Drop for Ours {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}
