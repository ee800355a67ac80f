//! The same random commands at three nodes and at a Redis or Valkey server, whose answers are the right ones.
//!
//! `.ci/long redis` runs this test. It starts `redis-server`, or what `REDIS_SERVER` names.
//! `COMMANDS` and `SEED` change how many commands there are, and which. Valkey 9 words some errors differently.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use self::grammar::Grammar;
use crate::harness::redis::{Answer, REDIS, RedisClient, RedisServer};
use crate::harness::{SetOnDrop, Testbed, wait_for_agreement};

mod answers;
mod grammar;

/// Sends each command to a node and to the peer.
struct Comparison {
    nodes: [RedisClient; 2],
    peer: RedisClient,
    /// Redis 7.0 writes scores with 17 digits, and lacks `ZRANK WITHSCORE`.
    is_peer_old: bool,
    /// The node that gets the next command.
    at: usize,
    /// The names of the commands in the open transaction.
    queued: Option<Vec<String>>,
}

impl Comparison {
    fn can_compare(&self, command: &[String]) -> bool {
        match &*command[0] {
            "ZRANK" | "ZREVRANK" => !self.is_peer_old || command.len() <= 3,
            // These need further commands to be checked.
            "SPOP" | "SRANDMEMBER" | "HSCAN" | "SSCAN" | "ZSCAN" => self.queued.is_none(),
            _ => true,
        }
    }

    /// Describes the difference, if there is one.
    fn run(&mut self, command: &[String], is_in_script: bool) -> Result<(), String> {
        // A transaction belongs to its connection.
        if self.queued.is_none() {
            self.at = (self.at + 1) % self.nodes.len();
        }
        let name = &*command[0];
        let [ours, theirs] = match name {
            "SPOP" | "SRANDMEMBER" => return self.draw(command, is_in_script),
            "HSCAN" | "SSCAN" | "ZSCAN" => {
                [&mut self.nodes[self.at], &mut self.peer].map(|at| at.scan(is_in_script, command))
            }
            _ => [&mut self.nodes[self.at], &mut self.peer].map(|at| at.ask_in(is_in_script, command)),
        };
        match (name, &mut self.queued) {
            ("MULTI", None) => self.queued = Some(Vec::new()),
            ("EXEC" | "DISCARD", queued) => {
                if let (Some(names), Answer::Array(ours), Answer::Array(theirs)) = (queued.take(), &ours, &theirs)
                    && ours.len() == theirs.len()
                {
                    let mut parts = names.iter().zip(ours.iter().zip(theirs));
                    return parts.try_for_each(|(name, (ours, theirs))| self.compare(name, ours, theirs));
                }
            }
            (_, Some(names)) if !theirs.is_error() => names.push(name.into()),
            _ => {}
        }
        self.compare(name, &ours, &theirs)
    }

    fn compare(&self, name: &str, ours: &Answer, theirs: &Answer) -> Result<(), String> {
        let ours = ours.clone().comparable(name, self.is_peer_old);
        let theirs = theirs.clone().comparable(name, self.is_peer_old);
        let seconds = ours.number().zip(theirs.number());
        let is_close =
            name == "TTL" && seconds.is_some_and(|(ours, theirs)| ours.min(theirs) > 40 && (ours - theirs).abs() <= 1);
        if ours == theirs || is_close { Ok(()) } else { Err(format!("{name}: {ours:?} instead of {theirs:?}")) }
    }

    /// A draw has as many members as the peer's, all from the set. They repeat only after a negative count.
    fn draw(&mut self, command: &[String], is_in_script: bool) -> Result<(), String> {
        let name = &*command[0];
        let key = &*command[1];
        let members = self.peer.call(&["SMEMBERS", key]).texts();
        let ours = self.nodes[self.at].ask_in(is_in_script, command);
        // The peer draws from a copy, and then loses what the node has lost.
        self.peer.call(&["COPY", key, "copy"]);
        let theirs = self.peer.ask_in(is_in_script, &[&[name.into(), "copy".into()], &command[2..]].concat());
        self.peer.call(&["DEL", "copy"]);
        let drawn = ours.texts();
        if name == "SPOP" && !drawn.is_empty() {
            self.peer.call(&[&["SREM".into(), key.into()], &drawn[..]].concat());
        }
        let may_repeat = command.get(2).is_some_and(|count| count.starts_with('-'));
        let is_possible = !drawn.is_empty()
            && std::mem::discriminant(&ours) == std::mem::discriminant(&theirs)
            && drawn.len() == theirs.texts().len()
            && drawn.iter().all(|member| members.contains(member))
            && (may_repeat || drawn.iter().collect::<BTreeSet<_>>().len() == drawn.len());
        if is_possible { Ok(()) } else { self.compare(name, &ours, &theirs) }
    }

    /// After a difference, later answers would differ as well.
    fn begin_again(&mut self) {
        self.queued = None;
        for at in [&mut self.nodes[self.at], &mut self.peer] {
            at.call(&["DISCARD"]);
            at.call(&["FLUSHDB"]);
        }
    }

    /// Runs the given number of commands, and returns the differences.
    fn run_all(&mut self, mut grammar: Grammar, commands: usize) -> Vec<String> {
        let mut history = Vec::<Vec<String>>::new();
        let mut differences = Vec::new();
        while history.len() < commands {
            let command = grammar.command();
            if !self.can_compare(&command) {
                continue;
            }
            let name = &*command[0];
            let is_on_one_collection = name.starts_with(['H', 'L', 'R', 'S', 'X', 'Z'])
                && !["SELECT", "SUNION", "SINTER", "SDIFF", "RENAME", "RENAMENX", "LMPOP", "ZMPOP", "XREAD"]
                    .contains(&name);
            if let Err(difference) = self.run(&command, is_on_one_collection && grammar.below(6) == 0) {
                let is_related = |earlier: &&Vec<String>| command.len() == 1 || earlier.contains(&command[1]);
                let before: Vec<_> = history.iter().rev().filter(is_related).take(9).map(|of| of.join(" ")).collect();
                differences.push(format!("{command:?}: {difference}, after, the last one first, {before:#?}"));
                self.begin_again();
            }
            history.push(command);
        }
        differences
    }
}

#[test]
#[ignore = "needs redis-server"]
fn random_commands_have_the_same_answers_at_redis_while_nodes_restart() {
    compare_in_protocol("2");
}

#[test]
#[ignore = "needs redis-server"]
fn random_commands_have_the_same_answers_in_resp3() {
    compare_in_protocol("3");
}

fn compare_in_protocol(version: &str) {
    let setting = |name: &str| std::env::var(name).ok().and_then(|value| value.parse::<usize>().ok());
    let commands = setting("COMMANDS").unwrap_or(10_000);
    let seed = setting("SEED").unwrap_or(1);
    let testbed = Testbed::new();
    let program = std::env::var("REDIS_SERVER").unwrap_or_else(|_| "redis-server".into());
    let server = RedisServer::start(&program, &testbed, &["--hz", "500"]);
    let mut peer = server.client;
    let is_peer_old = peer.call(&["ZRANK", "key", "member", "WITHSCORE"]).is_error();

    let [a, b] = testbed.cluster(REDIS);
    let mut nodes = [&a, &b].map(RedisClient::of);
    for client in nodes.iter_mut().chain([&mut peer]) {
        assert!(!client.call(&["HELLO", version]).is_error());
    }
    let mut comparison = Comparison { nodes, peer, is_peer_old, at: 0, queued: None };
    let is_over = AtomicBool::new(false);
    let (differences, moves) = std::thread::scope(|scope| {
        let third = scope.spawn(|| {
            let mut moves = 0;
            while !is_over.load(Ordering::Relaxed) {
                // Each name takes other keys.
                let mut node = testbed.node(["c", "d", "e", "f"][moves / 2 % 4], &[&a], REDIS);
                wait_for_agreement(&[&a, &b, &node], 3);
                node.stop();
                moves += 2;
            }
            moves
        });
        let running = SetOnDrop(&is_over);
        let differences = comparison.run_all(Grammar::new(seed as u64), commands);
        drop(running);
        (differences, third.join().expect("the third node has restarted"))
    });
    println!("{commands} commands with seed {seed}, {moves} joins and leaves, {} differences", differences.len());
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
