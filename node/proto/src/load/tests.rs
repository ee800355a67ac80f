//! Which keys a window lists, at which rates and for how long.

use swimring_membership::{Rng, codec};

use super::*;

/// Drives a window as the runtime does.
struct Member {
    window: LoadWindow,
    now: Instant,
    served: u64,
    samples: u64,
}

const HOT: u64 = 0;

fn key(number: u64) -> SampledKey {
    SampledKey::new("chat", format!("k{number}").as_bytes(), number)
}

impl Member {
    fn new() -> Self {
        Self { window: LoadWindow::new(Instant::ORIGIN), now: Instant::ORIGIN, served: 0, samples: 0 }
    }

    /// `key_of` gets the number of each call, from 1.
    fn serve(&mut self, seconds: u64, per_s: u64, mut key_of: impl FnMut(u64) -> u64) {
        for _ in 0..seconds {
            for _ in 0..per_s {
                self.served += 1;
                let stride = self.window.stride();
                if stride.picks(self.served) {
                    self.samples += 1;
                    self.window.handle_sample(stride, key(key_of(self.served)));
                }
            }
            self.now = self.now + Duration::from_secs(1);
            self.window.handle_timeout(self.now);
        }
    }

    fn load(&self) -> Load {
        self.window.report(self.now, |hash| format!("#{hash}"))
    }

    fn listed(&self) -> Vec<String> {
        self.load().hot_keys.into_iter().filter_map(|hot| hot.key).collect()
    }
}

#[test]
fn a_key_with_a_twentieth_of_the_calls_is_listed_alone_among_distinct_cold_keys() {
    for (seconds, per_s) in [(60, 20), (1, 4_000), (25, 1_000), (1, 300_000)] {
        for seed in 0..20 {
            let mut rng = Rng::new(seed);
            let mut member = Member::new();
            member.serve(seconds, per_s, |number| if rng.below(20) == 0 { HOT } else { number });
            assert_eq!(member.listed(), ["k0"], "{per_s} calls a second, seed {seed}");
            let load = member.load();
            let share = load.share_of(&load.hot_keys[0]);
            assert!((0.03..0.07).contains(&share), "{share} at {per_s} calls a second, seed {seed}");
        }
    }
}

#[test]
fn a_key_that_comes_in_a_cycle_is_listed() {
    for cycle in [20, 64, 199, 246, 377] {
        for first in [0, 7, 19] {
            let mut member = Member::new();
            member.serve(1, 1_000_000, |number| if (number + first) % cycle * 20 < cycle { HOT } else { number });
            assert_eq!(member.listed(), ["k0"], "in a cycle of {cycle} calls");
        }
    }
}

#[test]
fn a_busy_member_samples_few_calls_and_still_knows_their_number() {
    let mut member = Member::new();
    member.serve(10, 500_000, |number| number);
    assert!(member.samples < 13_000, "{} samples", member.samples);
    assert!(member.load().recent_calls.abs_diff(5_000_000) < 400_000);
    assert_eq!(member.listed(), [""; 0]);
    assert_eq!(member.window.stride(), Stride(0), "the next period begins with every call");
}

#[test]
fn a_burst_is_listed_at_once_and_for_a_minute_but_is_not_steady() {
    let mut member = Member::new();
    member.serve(9, 1, |_| HOT);
    assert_eq!(member.listed(), [""; 0], "these are too few calls");
    member.serve(1, 4_000, |_| HOT);
    assert_eq!(member.listed(), ["k0"]);
    assert_eq!(member.load().steady_per_s, None);
    member.serve(59, 3, |number| number);
    assert_eq!(member.listed(), ["k0"]);
    assert_eq!(member.load().steady_per_s, Some(3));
    member.serve(1, 3, |number| number);
    assert_eq!(member.listed(), [""; 0]);
    assert_eq!(member.load().recent_s, 60);
}

#[test]
fn a_key_is_listed_although_each_proxy_sees_few_of_its_requests() {
    let mut member = Member::new();
    for proxy in 0..50 {
        let mut proxied = Proxied::default();
        for number in 0..20 {
            proxied.handle_request(|| key(number * (1 + 20 * proxy)));
        }
        member.window.handle_proxied(proxied.counts());
    }
    let load = member.load();
    assert_eq!(load.recent_calls, 1_000);
    assert_eq!(
        load.hot_keys,
        [HotKey { service: "chat".into(), key: Some("k0".into()), hash: "#0".into(), calls: 50 }]
    );
}

/// Nodes of all later releases have to read these.
#[test]
fn the_bytes_of_a_proxys_counts_stay_the_same() {
    let mut proxied = Proxied::default();
    proxied.handle_request(|| key(7));
    let mut bytes = Vec::new();
    codec::encode(&proxied.counts(), &mut bytes);
    assert_eq!(bytes, b"\x01\x01\x07\x04chat\x02k7\x01");
    assert_eq!(codec::decode(&bytes), Ok(ProxiedCounts { requests: 1, keys: vec![(key(7), 1)] }));
}
