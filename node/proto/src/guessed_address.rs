//! When a node that has guessed its address guesses again. An address that an operator has named never gets here.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use swimring_membership::Instant;

/// For how long members must fail to dial a node before it tries its next address. Two tests of its ports fit into that.
const UNREACHED_FOR: Duration = Duration::from_secs(10);

/// What a node finds out about its machine.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct Observation {
    /// The address that it advertises.
    pub present: IpAddr,
    /// Whether the machine still has that address.
    pub is_local: bool,
    /// The local addresses on the routes to the seeds on other machines.
    pub to_seeds: Vec<IpAddr>,
    /// Those on the routes to other members.
    pub to_members: Vec<IpAddr>,
    /// Whether the node owns no keys, because members cannot dial it.
    pub is_unreached: bool,
}

#[derive(Debug, Default)]
pub struct Guess {
    /// The routes to the seeds at the last observation.
    to_seeds: Option<BTreeSet<IpAddr>>,
    unreached_since: Option<Instant>,
}

/// Only machines on the same link can reach such an address, and an interface has one before it gets its real address.
pub fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

impl Guess {
    /// Returns the address to advertise from now on, if that is another one.
    pub fn revise(&mut self, now: Instant, observation: &Observation) -> Option<IpAddr> {
        let Observation { present, is_local, is_unreached, .. } = *observation;
        let has_left_route = self.follow_routes(observation);
        let unreached_since = *self.unreached_since.get_or_insert(now);
        let candidates = observation.candidates();
        let next = if !is_local || has_left_route || !candidates.contains(&present) && is_link_local(present) {
            candidates.first()
        } else if is_unreached && now.since(unreached_since) >= UNREACHED_FOR {
            candidates.iter().skip_while(|candidate| **candidate != present).nth(1).or(candidates.first())
        } else {
            None
        };
        // Nodes on loopback share a machine, whatever its other routes are.
        let next = next.copied().filter(|next| *next != present && !present.is_loopback());
        if next.is_some() || !is_unreached {
            self.unreached_since = None;
        }
        next
    }

    /// Returns whether the routes to the seeds have just changed, so that none begins at the advertised address.
    fn follow_routes(&mut self, observation: &Observation) -> bool {
        let routes = BTreeSet::from_iter(observation.to_seeds.iter().copied());
        let lead_elsewhere = !routes.is_empty() && !routes.contains(&observation.present);
        let have_changed = self.to_seeds.as_ref().is_some_and(|before| *before != routes);
        self.to_seeds = Some(routes);
        have_changed && lead_elsewhere
    }
}

impl Observation {
    /// The addresses worth advertising, the best first. Link-local ones count only if the node has no other.
    fn candidates(&self) -> Vec<IpAddr> {
        let mut seen = BTreeSet::new();
        let routes = self.to_seeds.iter().chain(&self.to_members).copied();
        let mut candidates = Vec::from_iter(routes.filter(|address| !address.is_loopback() && seen.insert(*address)));
        let has_better = candidates.iter().any(|address| !is_link_local(*address));
        if has_better || self.is_local && !is_link_local(self.present) {
            candidates.retain(|address| !is_link_local(*address));
        }
        candidates.sort_by_key(|address| address.is_ipv4() != self.present.is_ipv4());
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTER: &str = "192.0.2.7";
    const VPN: &str = "100.64.0.7";
    const LINK_LOCAL: &str = "169.254.0.7";

    fn observation(present: &str, to_seeds: &[&str]) -> Observation {
        Observation {
            present: present.parse().unwrap(),
            is_local: true,
            to_seeds: to_seeds.iter().map(|address| address.parse().unwrap()).collect(),
            to_members: Vec::new(),
            is_unreached: false,
        }
    }

    /// What the last of these observations leads to, if they are 10 s apart.
    fn revised(observations: &[Observation]) -> Option<String> {
        let mut guess = Guess::default();
        let times = (0..).map(|step| Instant::ORIGIN + UNREACHED_FOR * step);
        let results = Vec::from_iter(times.zip(observations).map(|(now, observation)| guess.revise(now, observation)));
        results.last()?.map(|address| address.to_string())
    }

    #[test]
    fn a_guess_follows_the_route_to_the_seeds_when_that_changes() {
        assert_eq!(revised(&[observation(OUTER, &[OUTER]), observation(OUTER, &[VPN])]).as_deref(), Some(VPN));
        assert_eq!(revised(&[observation(OUTER, &[OUTER]), observation(OUTER, &[VPN, OUTER])]), None);
        assert_eq!(revised(&[observation(OUTER, &[OUTER]), observation(OUTER, &[])]), None);
        assert_eq!(revised(&[observation(OUTER, &[VPN]), observation(OUTER, &[VPN])]), None);
    }

    #[test]
    fn a_vanished_address_is_replaced_also_without_seeds() {
        let to_members = vec![OUTER.parse().unwrap()];
        assert_eq!(
            revised(&[Observation { is_local: false, to_members, ..observation(VPN, &[]) }]).as_deref(),
            Some(OUTER)
        );
    }

    #[test]
    fn a_node_that_members_cannot_dial_tries_its_routes_in_turn() {
        for (present, next) in [(OUTER, VPN), (VPN, OUTER)] {
            let unreached = Observation { is_unreached: true, ..observation(present, &[OUTER, VPN]) };
            assert_eq!(revised(std::slice::from_ref(&unreached)), None);
            assert_eq!(revised(&[unreached.clone(), unreached]).as_deref(), Some(next));
        }
    }

    #[test]
    fn a_link_local_address_is_the_last_resort() {
        assert_eq!(revised(&[observation(LINK_LOCAL, &[LINK_LOCAL, VPN])]).as_deref(), Some(VPN));
        assert_eq!(revised(&[observation(VPN, &[VPN]), observation(VPN, &[LINK_LOCAL])]), None);
        let vanished = Observation { is_local: false, ..observation(VPN, &[LINK_LOCAL]) };
        assert_eq!(revised(&[vanished]).as_deref(), Some(LINK_LOCAL));
    }
}
