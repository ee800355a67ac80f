//! What each profile draws, in one line for `--help`.

/// The name of each profile, and its line.
pub(crate) const DESCRIPTIONS: &[(&str, &str)] = &[
    ("partitions", "3 to 7 nodes in the default mode, through one to three partitions of 1 to 150 s"),
    ("majority", "The same partitions in majority mode, after nodes have joined, left, restarted or been replaced"),
    ("disks", "Power cuts of nodes with persistence, and data files that are missing, old or damaged"),
    ("work", "Effects, messages, transactions, locks, shards and jobs, through one crash or deploy at a time"),
    ("overlap", "Two to four faults that overlap, with random options and workloads, in either mode"),
    ("overlap-default", "Like `overlap`, always in the default mode"),
    ("overlap-majority", "Like `overlap`, always in majority mode, also with job queues and drifting clocks"),
    ("overlap-synced", "Like `overlap-majority`, with --save-sync, more power cuts, slow disks and late volumes"),
    ("overlap-prepared", "Like `overlap-synced`, with --require-init, and with late volumes in every plan"),
    ("moves-default", "A join, leave or restart that moves stored data over slow links, mostly with faults meanwhile"),
    ("moves-synced", "Like `moves-default`, in majority mode with --save-sync"),
    ("upgrades", "An upgrade from 0.1.4, 0.1.5 or 0.1.6 that may stop halfway or be rolled back, mostly with faults"),
    ("full-default", "Like `overlap-default`, with stores that are full, and that evict in half of the plans"),
    ("full-majority", "Like `overlap-majority`, with stores that are full, and that evict in half of the plans"),
    ("owners", "Requests for services, routers and the front door in majority mode, while short partitions move"),
    ("clusters", "Two clusters with one token and the same names, which swap addresses and nodes"),
    ("vpn", "A cluster whose VPN restarts on some or all machines, also while nodes start"),
    ("flapping-default", "The link of one or two nodes, or the whole network, fails five to seven times"),
    ("flapping-majority", "Like `flapping-default`, in majority mode"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::incident::profiles::NAMES;

    #[test]
    fn each_profile_has_a_description() {
        let mut described = Vec::from_iter(DESCRIPTIONS.iter().map(|(name, _)| *name));
        let mut names = NAMES.to_vec();
        described.sort_unstable();
        names.sort_unstable();
        assert_eq!(described, names);
    }
}
