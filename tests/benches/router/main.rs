//! One axum application: plain, wrapped at the owner, forwarded by another node, and behind nginx. Each server has one thread.
//!
//! Needs Linux, `nginx`, `wrk` and `h2load`, and a machine without other UDP traffic.

use self::load::{Client, Load};
use self::servers::Servers;

mod application;
mod load;
mod servers;

const ROUNDS: usize = 5;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [role, port, node @ ..] = &arguments[..]
        && role == "--serve"
    {
        return application::serve(port.parse().expect("it is a port"), node);
    }
    let servers = Servers::start();
    let small = |port| Load { client: Client::Get, connections: 64, port, key: &servers.key, bytes: 128 };
    let post = |port| Load { client: Client::Post, ..small(port) };
    let large = |port| Load { bytes: 100_000, ..small(port) };
    let lone = |port| Load { connections: 1, ..small(port) };
    let http2 = Load { client: Client::Http2, ..small(servers.entry) };

    println!("requests a second with 64 connections: the median of {ROUNDS} rounds, and the range of the ratio");
    compare("forwarded, 128 bytes, to nginx", small(servers.entry), small(servers.nginx));
    compare("forwarded POST, 128 bytes, to nginx", post(servers.entry), post(servers.nginx));
    compare("forwarded, 100 kB, to nginx with TLS", large(servers.entry), large(servers.nginx_with_tls));
    compare("one connection, to nginx with TLS", lone(servers.entry), lone(servers.nginx_with_tls));
    compare("forwarded from HTTP/2, to HTTP/1", http2, small(servers.entry));
    compare("local, to plain axum", small(servers.owner), small(servers.plain));
    println!("datagrams of a lone GET: {:.1}", small(servers.entry).datagrams_of_lone_request());
}

/// The two take turns, so that a change of the machine's speed affects both.
fn compare(title: &str, ours: Load<'_>, theirs: Load<'_>) {
    let mut rounds: Vec<(f64, f64)> = (0..ROUNDS).map(|_| (ours.rate(), theirs.rate())).collect();
    let ratio = |(ours, theirs): (f64, f64)| ours / theirs;
    rounds.sort_by(|one, other| ratio(*one).total_cmp(&ratio(*other)));
    let (our_rate, their_rate) = rounds[ROUNDS / 2];
    let [lowest, median, highest] = [0, ROUNDS / 2, ROUNDS - 1].map(|index| ratio(rounds[index]));
    println!("{title:<38} {our_rate:>7.0} {their_rate:>7.0}  {median:.2} ({lowest:.2} to {highest:.2})");
}
