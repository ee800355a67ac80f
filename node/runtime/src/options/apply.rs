//! Turns options into the settings of a node, for `swimring node` and `Builder::from_env` alike.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use swimring_membership::Settings;
use swimring_proto::leases::Tolerance;

use super::given::Given;
use super::table::NodeOptions;
use super::{advertise, seed_file};
use crate::credentials::certs::InvalidToken;
use crate::credentials::identity_source::IdentitySource;
use crate::development::refusal;
use crate::host::{Advertise, HostSettings, StartError, check_syncing};

/// Stands for the address of a host name that is not resolved yet.
const ADDRESS_OF_ANY_NAME: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

impl NodeOptions {
    /// The identity from the strongest source. Within one source the last option below wins, because an image may set
    /// `SWIMRING_IDENTITY` for all its containers.
    pub fn identity_source(&self, given: &Given) -> Option<Result<IdentitySource, InvalidToken>> {
        if self.dev {
            return Some(Ok(IdentitySource::Development(self.dev_cluster.clone())));
        }
        let strongest = ["identity", "token", "token_file"].into_iter().max_by_key(|id| given.setting(id).source)?;
        Some(match strongest {
            "identity" => Ok(IdentitySource::Directory(self.identity.clone()?)),
            "token" => self.token.as_ref()?.parse().map(IdentitySource::Token),
            _ => Ok(IdentitySource::TokenFile(self.token_file.clone()?)),
        })
    }

    /// Checks how the options fit together, by the rules of a node's start. Reads no file, and resolves no name.
    pub fn check(&self) -> Result<(), String> {
        self.check_credentials().map_err(|problem| problem.to_string())?;
        // No further rule depends on which credentials a node has.
        let identity =
            if self.dev { IdentitySource::Development(None) } else { IdentitySource::Directory(PathBuf::new()) };
        let mut host = self.host_settings(identity);
        let advertised = self.advertise.as_deref().map(advertise::host_and_port);
        let gossip_port = advertised.and_then(|(_, port)| port);
        host.advertise_ports = advertise::ports(gossip_port, self.advertise_calls, self.listen_calls)?;
        if advertised.is_some() || self.advertises_host_name() {
            let literal = advertised.map_or(Ok(None), |(host, _)| advertise::literal(host));
            let literal = literal.map_err(|problem| format!("--advertise: {problem}"))?;
            host.advertise = literal.unwrap_or(Advertise::Given(ADDRESS_OF_ANY_NAME));
        }
        host.check().map_err(|problem| problem.to_string())?;
        check_syncing(self.save_sync, self.save.is_some(), self.majority).map_err(|problem| problem.to_string())
    }

    /// A forgotten `SWIMRING_DEV` must not take a node out of its real cluster.
    pub fn check_credentials(&self) -> Result<(), StartError> {
        let credentials = [
            ("--token-file, SWIMRING_TOKEN_FILE", self.token_file.is_some()),
            ("--token, SWIMRING_TOKEN", self.token.is_some()),
            ("--identity, SWIMRING_IDENTITY", self.identity.is_some()),
        ];
        match credentials.into_iter().find(|(_, is_given)| *is_given) {
            Some((option, _)) if self.dev => Err(refusal(format!("the credentials of a cluster ({option})"))),
            _ => Ok(()),
        }
    }

    /// Whether this is a node in the container image that has no other way to find its address.
    pub fn advertises_host_name(&self) -> bool {
        let is_in_image = self.default_listen == Some(self.listen) && self.listen.ip().is_unspecified();
        is_in_image && self.advertise.is_none() && !self.has_seeds()
    }

    /// Leaves out `--advertise`, which has to wait for DNS.
    pub fn host_settings(&self, identity: IdentitySource) -> HostSettings {
        let mut host = HostSettings {
            name: self.name.clone(),
            state: self.state.clone(),
            requires_init: self.require_init,
            listen: self.listen,
            listen_calls: self.listen_calls,
            seeds: self.seed.concat(),
            has_empty_seed: self.has_empty_seed(),
            label: self.label.clone(),
            zone: self.zone.clone(),
            weight: self.weight,
            ends_linearizability: self.end_linearizability,
            expected: self.expect,
            fence_above: self.fence_above.unwrap_or_default(),
            tags: self.tags(),
            membership: Settings::preset(self.preset),
            tolerance: self.tolerate.map(Duration::from_secs).map(Tolerance::of).unwrap_or_default(),
            ..HostSettings::new(identity)
        };
        if let Some(path) = self.seed_file.clone() {
            host.discover = Some(seed_file::SeedFile::discover(path, host.log.clone()));
        }
        if self.majority {
            host.majority = Some(self.expect);
        }
        host
    }

    /// The command line overrides only the tags that it names.
    fn tags(&self) -> Vec<(String, String)> {
        let is_overridden = |key: &String| self.tag.iter().any(|(given, _)| given == key);
        let others = self.environment_tags.iter().filter(|(key, _)| !is_overridden(key));
        self.tag.iter().chain(others).cloned().collect()
    }

    /// About options that are valid together, and probably a mistake.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.majority && self.expect < 2 && !self.dev {
            let text = "with --majority, set --expect to the number of nodes: otherwise a single new node is a majority of its own";
            warnings.push(text.into());
        }
        if self.weight > 0 && (self.max_memory == Some(0) || self.max_entries == Some(0)) {
            warnings.push(
                "0 for --max-memory or --max-entries does not mean unlimited: the node refuses all values".into(),
            );
        }
        if self.weight > 0 && self.memory == Some(0) {
            warnings.push("0 for --memory does not mean unlimited: the node refuses all values".into());
        }
        if self.dev_cluster.is_some() && !self.dev {
            warnings.push("--dev-cluster has no effect without --dev".into());
        }
        warnings
    }

    /// Whether a template has probably lost the seeds. Such a node must not begin a cluster alone.
    pub fn has_empty_seed(&self) -> bool {
        self.mentions_seeds && !self.has_seeds() && self.expect > 1 && !self.dev
    }

    pub fn has_seeds(&self) -> bool {
        !self.seed.concat().is_empty() || self.seed_file.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::given::Source;
    use crate::options::meaning::Machine;

    fn has_empty_seed(expect: &str, set: impl FnOnce(&mut Given)) -> bool {
        let mut given = Given::defaults();
        given.set("expect", Source::File, [expect]);
        set(&mut given);
        assert!(given.interpret(&Machine::simulated()).is_ok());
        let Ok(options) = NodeOptions::parse(&given) else { panic!("an option is invalid") };
        options.has_empty_seed()
    }

    #[test]
    fn a_seed_is_empty_whichever_source_has_set_it_to_nothing() {
        for text in ["", " \n", ",", "\"\""] {
            assert!(has_empty_seed("3", |given| given.set("seed", Source::CommandLine, [text])), "{text:?}");
            assert!(has_empty_seed("3", |given| given.set_variables(|row| (row.id == "seed").then(|| text.into()))));
        }
        assert!(has_empty_seed("3", |given| given.set("seed", Source::File, [""; 0])));
        assert!(has_empty_seed("3", |given| given.set_variables(|row| (row.id == "seed_file").then(|| "".into()))));
    }

    #[test]
    fn a_first_node_a_single_node_and_one_with_another_seed_have_no_empty_seed() {
        assert!(!has_empty_seed("3", |given| given.set_variables(|_| None)));
        assert!(!has_empty_seed("1", |given| given.set("seed", Source::CommandLine, [""])));
        assert!(!has_empty_seed("3", |given| given.set("seed", Source::CommandLine, ["", "a:1"])));
    }
}
