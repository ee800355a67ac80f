//! Turns options into the settings of a node, for `swimring node` and `Builder::from_env` alike.

use swimring_membership::Settings;

use super::given::Given;
use super::table::NodeOptions;
use super::{alone, seed_file};
use crate::host::HostSettings;
use crate::transport::certs::InvalidToken;
use crate::transport::identity_source::IdentitySource;

impl NodeOptions {
    /// The identity from the strongest source. Within one source the last option below wins, because an image may set
    /// `SWIMRING_IDENTITY` for all its containers.
    pub fn identity_source(&self, given: &Given) -> Option<Result<IdentitySource, InvalidToken>> {
        let strongest = ["identity", "token", "token_file"].into_iter().max_by_key(|id| given.setting(id).source)?;
        Some(match strongest {
            "identity" => Ok(IdentitySource::Directory(self.identity.clone()?)),
            "token" => self.token.as_ref()?.parse().map(IdentitySource::Token),
            _ => Ok(IdentitySource::TokenFile(self.token_file.clone()?)),
        })
    }

    /// Leaves out `--advertise`, which has to wait for DNS.
    pub fn host_settings(&self, identity: IdentitySource) -> HostSettings {
        let mut host = HostSettings {
            name: self.name.clone(),
            state: self.state.clone(),
            listen: self.listen,
            listen_calls: self.listen_calls,
            seeds: self.seed.concat(),
            zone: self.zone.clone(),
            weight: self.weight,
            expected: self.expect,
            fence_above: self.fence_above.unwrap_or_default(),
            tags: self.tags(),
            membership: Settings::preset(self.preset),
            ..HostSettings::new(identity)
        };
        if let Some(path) = self.seed_file.clone() {
            host.discover = Some(seed_file::SeedFile::discover(path, host.log.clone()));
        }
        if self.majority {
            alone::warn_if_own_majority(&host.log, self.expect);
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

    pub fn has_seeds(&self) -> bool {
        !self.seed.concat().is_empty() || self.seed_file.is_some()
    }
}
