//! `Builder::from_env`: gives the `SWIMRING_…` variables of `swimring node` to a builder. Their parsers are in `swimring_runtime::options`.

mod deferred;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::{self, Debug, Display, Formatter};
use std::path::PathBuf;

use swimring_runtime::log_event;
use swimring_runtime::options::numbers::{size, whole};
use swimring_runtime::options::parsers::{address, seeds, switch, tag};
use swimring_runtime::options::variables::{
    OF_ALL_NODES, OF_OTHER_COMMANDS, OF_STANDALONE_NODES, UnusedVariable, is_blank, unused_variables,
};
use swimring_runtime::options::{alone, secrets, seed_file};
use swimring_values::store::options::{StoreOptions, eviction};

pub(crate) use self::deferred::Deferred;
use crate::certs::{Token, contains_token};
use crate::{Builder, Name, Preset};

const TOKEN: &str = "SWIMRING_TOKEN";
const CONFIG: &str = "SWIMRING_CONFIG";
/// The variables that only the store of `from_env` obeys.
const OF_STORE: [&str; 5] =
    ["SWIMRING_COPIES", "SWIMRING_EVICTION", "SWIMRING_MAX_ENTRIES", "SWIMRING_MAX_MEMORY", "SWIMRING_SAVE"];

/// Why [`Builder::from_env`] has failed. It names the variable, and shows no secret.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidEnvironment(String);

impl InvalidEnvironment {
    fn of(name: &str, problem: impl Display) -> Self {
        Self(format!("invalid value for {name}: {}", secrets::redact(problem.to_string())))
    }
}

/// The message, because that is what `main` prints of an error.
impl Debug for InvalidEnvironment {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Builder {
    /// A node that is configured by the `SWIMRING_…` variables of `swimring node`, with the same syntax and defaults. An empty variable
    /// counts as unset. Methods that are called afterwards override the variables; [`seed`](Self::seed) and [`tag`](Self::tag) add to them.
    ///
    /// | for | `SWIMRING_…` |
    /// |---|---|
    /// | the identity, which is required | `TOKEN_FILE`, `TOKEN` or `IDENTITY`: the first that is set |
    /// | the node | `NAME`, `STATE`, `ZONE`, `WEIGHT`, `TAG`, `PRESET` |
    /// | its addresses | `LISTEN`, `LISTEN_CALLS`, `ADVERTISE`, `ADVERTISE_CALLS` |
    /// | its cluster | `SEED`, `SEED_FILE`, `EXPECT`, `MAJORITY` |
    /// | its store, unless [`store`](Self::store) replaces it | `SAVE`, `MAX_ENTRIES`, `MAX_MEMORY`, `EVICTION` |
    /// | the admin endpoint, with the feature `admin` | `ADMIN` |
    /// | the values of Redis clients, with the feature `runtime` | `COPIES` |
    ///
    /// Misspelt variables, and those that only a standalone node reads, cause a warning in the log and in `swimring events`.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = swimring::Builder::from_env()?.start().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If a value is invalid, if the identity is missing, or if `SWIMRING_CONFIG` is set: only the command reads that file.
    pub fn from_env() -> Result<Self, InvalidEnvironment> {
        Variables::new(std::env::vars_os()).builder()
    }
}

/// The variables that are set and not blank.
struct Variables(BTreeMap<String, OsString>);

impl Variables {
    fn new(all: impl Iterator<Item = (OsString, OsString)>) -> Self {
        let set = all.filter(|(_, value)| !is_blank(&value.to_string_lossy()));
        Self(set.filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect())
    }

    fn parse<T, E: Display>(
        &self,
        name: &str,
        parser: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, InvalidEnvironment> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        let text = value.to_str().ok_or_else(|| InvalidEnvironment::of(name, "it is not UTF-8"))?;
        parser(text).map(Some).map_err(|problem| InvalidEnvironment::of(name, problem))
    }

    fn text(&self, name: &str) -> Result<Option<String>, InvalidEnvironment> {
        self.parse(name, str::parse::<String>)
    }

    fn path(&self, name: &str) -> Option<PathBuf> {
        self.0.get(name).map(PathBuf::from)
    }

    fn builder(&self) -> Result<Builder, InvalidEnvironment> {
        self.check()?;
        let unused = self.unused();
        let expect = self.parse("SWIMRING_EXPECT", whole(0..=usize::MAX))?.unwrap_or(1);
        let builder = self.with_identity(&unused)?;
        let builder = self.with_profile(builder)?;
        let builder = self.with_cluster(builder, expect)?;
        let builder = self.with_store(builder, expect)?;
        #[cfg(feature = "admin")]
        let builder = self.with_admin(builder, expect)?;
        self.warn(&builder, &unused);
        let deferred = Deferred {
            advertise: self.text("SWIMRING_ADVERTISE")?,
            advertise_calls: self.parse("SWIMRING_ADVERTISE_CALLS", whole(0..=u16::MAX))?,
            store_variables: OF_STORE.into_iter().filter(|name| self.0.contains_key(*name)).collect(),
            expect,
            unused,
        };
        Ok(builder.deferring(deferred))
    }

    fn check(&self) -> Result<(), InvalidEnvironment> {
        // Without its file, the node would miss its seeds, and begin a cluster of its own.
        if self.0.contains_key(CONFIG) {
            let text = format!(
                "{CONFIG} is set, but only `swimring node` reads that file: unset it, and set each option as a variable"
            );
            return Err(InvalidEnvironment(text));
        }
        // Later errors and the log show paths and names.
        for name in OF_ALL_NODES.iter().filter(|name| **name != TOKEN) {
            let value = self.0.get(*name).map(|value| value.to_string_lossy()).unwrap_or_default();
            if contains_token(&value) {
                return Err(InvalidEnvironment::of(name, format!("this is a token, which belongs in {TOKEN}")));
            }
            if value.contains("-----BEGIN") {
                return Err(InvalidEnvironment::of(name, "this is the content of a PEM file, which no variable takes"));
            }
        }
        Ok(())
    }

    fn unused(&self) -> Vec<UnusedVariable> {
        let set = self.0.iter().map(|(name, value)| (name.clone(), value.to_string_lossy().into_owned())).collect();
        let names = |lists: &[&[&str]]| lists.concat().into_iter().map(String::from).collect::<Vec<_>>();
        let of_nodes = names(&[OF_ALL_NODES, OF_STANDALONE_NODES]);
        let all = names(&[OF_ALL_NODES, OF_STANDALONE_NODES, OF_OTHER_COMMANDS]);
        unused_variables(&set, &of_nodes, &all)
    }

    fn warn(&self, builder: &Builder, unused: &[UnusedVariable]) {
        let log = &builder.host.log;
        for unused in unused {
            log_event!(log, WARN, "{unused}");
        }
        for name in self.0.keys() {
            if let Some(why) = why_ignored(name) {
                log_event!(log, WARN, "the variable {name} has no effect: {why}");
            }
        }
    }

    fn with_identity(&self, unused: &[UnusedVariable]) -> Result<Builder, InvalidEnvironment> {
        if let Some(path) = self.path("SWIMRING_TOKEN_FILE") {
            return Ok(Builder::from_token_file(path));
        }
        if let Some(token) = self.parse(TOKEN, str::parse::<Token>)? {
            return Ok(Builder::from_token(token));
        }
        if let Some(directory) = self.path("SWIMRING_IDENTITY") {
            return Ok(Builder::new(directory));
        }
        let missing = "a node needs SWIMRING_TOKEN, SWIMRING_TOKEN_FILE or SWIMRING_IDENTITY: create a cluster with \
                       `swimring certs ca --cluster NAME --out DIR`, and set SWIMRING_TOKEN to what \
                       `swimring certs token --ca DIR` prints";
        let mut lines = vec![missing.to_owned()];
        lines.extend(unused.iter().map(ToString::to_string));
        Err(InvalidEnvironment(lines.join("\n")))
    }

    fn with_profile(&self, mut builder: Builder) -> Result<Builder, InvalidEnvironment> {
        if let Some(name) = self.parse("SWIMRING_NAME", str::parse::<Name>)? {
            builder = builder.name(name);
        }
        if let Some(directory) = self.path("SWIMRING_STATE") {
            builder = builder.state(directory);
        }
        if let Some(address) = self.parse("SWIMRING_LISTEN", address)? {
            builder = builder.listen(address);
        }
        if let Some(address) = self.parse("SWIMRING_LISTEN_CALLS", address)? {
            builder = builder.listen_calls(address);
        }
        if let Some(zone) = self.text("SWIMRING_ZONE")? {
            builder = builder.zone(zone);
        }
        if let Some(weight) = self.parse("SWIMRING_WEIGHT", whole(0..=1_024))? {
            builder = builder.weight(weight);
        }
        for (key, value) in self.parse("SWIMRING_TAG", tags)?.unwrap_or_default() {
            builder = builder.tag(key, value);
        }
        Ok(builder)
    }

    fn with_cluster(&self, mut builder: Builder, expect: usize) -> Result<Builder, InvalidEnvironment> {
        for seed in self.parse("SWIMRING_SEED", seeds)?.unwrap_or_default() {
            builder = builder.seed(seed);
        }
        if let Some(path) = self.parse("SWIMRING_SEED_FILE", seed_file::path)? {
            builder = builder.discover(move || seed_file::read(path.clone()));
        }
        if let Some(preset) = self.parse("SWIMRING_PRESET", preset)? {
            builder = builder.preset(preset);
        }
        if self.parse("SWIMRING_MAJORITY", switch)? == Some(true) {
            alone::warn_if_own_majority(&builder.host.log, expect);
            builder = builder.majority(expect);
        }
        Ok(builder)
    }

    fn with_store(&self, builder: Builder, expect: usize) -> Result<Builder, InvalidEnvironment> {
        let options = StoreOptions {
            max_entries: self.parse("SWIMRING_MAX_ENTRIES", whole(0..=usize::MAX))?,
            max_memory: self.parse("SWIMRING_MAX_MEMORY", size)?,
            eviction: self.parse("SWIMRING_EVICTION", eviction)?.unwrap_or_default(),
            save: self.path("SWIMRING_SAVE"),
            copies: self.parse("SWIMRING_COPIES", whole(0..=2))?.unwrap_or(1),
            expect,
        };
        let store = options.store(builder.host.system.memory_limit());
        Ok(builder.store(store))
    }

    #[cfg(feature = "admin")]
    fn with_admin(&self, mut builder: Builder, expect: usize) -> Result<Builder, InvalidEnvironment> {
        builder.admin.expect = expect;
        if let Some(address) = self.parse("SWIMRING_ADMIN", str::parse::<crate::server::admin::AdminAddress>)? {
            builder = builder.admin_at(address);
        }
        Ok(builder)
    }
}

/// Why a variable of `swimring node` has no effect in this program, if it has none.
fn why_ignored(name: &str) -> Option<&'static str> {
    match name {
        "SWIMRING_ADMIN" if !cfg!(feature = "admin") => Some("this program was built without the feature `admin`"),
        "SWIMRING_COPIES" if !cfg!(feature = "runtime") => Some("the program chooses the copies of each map"),
        _ if OF_STANDALONE_NODES.contains(&name) => Some("only `swimring node` reads it, and this node is embedded"),
        _ => None,
    }
}

fn tags(list: &str) -> Result<Vec<(String, String)>, String> {
    list.split(',').map(tag).collect()
}

fn preset(name: &str) -> Result<Preset, &'static str> {
    match &*name.to_ascii_lowercase() {
        "lan" => Ok(Preset::Lan),
        "wan" => Ok(Preset::Wan),
        "local" => Ok(Preset::Local),
        _ => Err("possible values: lan, wan, local"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Eviction, Settings, Store};

    const IDENTITY: (&str, &str) = ("SWIMRING_IDENTITY", "identity");

    fn builder(set: &[(&str, &str)]) -> Result<Builder, InvalidEnvironment> {
        Variables::new(set.iter().map(|(name, value)| (name.into(), value.into()))).builder()
    }

    fn warnings(builder: &Builder) -> Vec<String> {
        builder.host.journal.after(0, 100).into_iter().map(|entry| entry.text).collect()
    }

    #[test]
    fn variables_become_settings() {
        let builder = builder(&[
            IDENTITY,
            ("SWIMRING_NAME", "a"),
            ("SWIMRING_STATE", "/var/lib/a"),
            ("SWIMRING_LISTEN", "fd00::7:7946"),
            ("SWIMRING_LISTEN_CALLS", " "),
            ("SWIMRING_SEED", "a:1, b:2\n"),
            ("SWIMRING_SEED_FILE", "seeds"),
            ("SWIMRING_ZONE", "west"),
            ("SWIMRING_WEIGHT", "1e+02"),
            ("SWIMRING_TAG", "role=web, shape=a=b"),
            ("SWIMRING_PRESET", "WAN"),
            ("SWIMRING_EXPECT", "3"),
            ("SWIMRING_MAJORITY", "yes"),
            ("SWIMRING_MAX_ENTRIES", "500"),
            ("SWIMRING_MAX_MEMORY", "64Mi"),
            ("SWIMRING_EVICTION", "allkeys-lru"),
        ])
        .unwrap();
        let host = &builder.host;
        assert_eq!(host.name, Some(Name::new("a").unwrap()));
        assert_eq!(host.state, Some("/var/lib/a".into()));
        assert_eq!(host.listen.to_string(), "[fd00::7]:7946");
        assert_eq!(host.listen_calls, None);
        assert_eq!(host.seeds, ["a:1", "b:2"]);
        assert!(host.discover.is_some());
        assert_eq!(host.zone.as_deref(), Some("west"));
        assert_eq!(host.weight, 100);
        assert_eq!(host.tags, [("role".into(), "web".into()), ("shape".into(), "a=b".into())]);
        assert_eq!(host.membership, Settings::preset(Preset::Wan));
        assert_eq!(host.majority, Some(3));
        let store = builder.values.store.as_ref().unwrap();
        assert_eq!(store.limits().entries_max, 500);
        assert_eq!(store.limits().bytes_max, 64 << 20);
        assert_ne!(store.eviction(), Eviction::None);
        assert_eq!(warnings(&builder), [""; 0]);
    }

    #[test]
    fn an_error_names_the_variable_and_shows_no_token() {
        let token = Token::generate(&Name::new("test").unwrap()).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        token.write(&file).unwrap();
        let token = std::fs::read_to_string(file).unwrap();
        assert!(builder(&[(TOKEN, &token)]).is_ok());
        for (name, value) in [
            ("SWIMRING_LISTEN", "localhost"),
            ("SWIMRING_WEIGHT", "1025"),
            ("SWIMRING_MAX_MEMORY", "512"),
            ("SWIMRING_PRESET", "fast"),
            ("SWIMRING_SEED", "a"),
            (CONFIG, "node.toml"),
            (TOKEN, &token[..60]),
            ("SWIMRING_TOKEN_FILE", &token),
        ] {
            let error = builder(&[IDENTITY, (name, value)]).unwrap_err().to_string();
            assert!(error.contains(name) && !error.contains(&token[30..50]), "{error}");
        }
        let error = builder(&[("SWIMRING_TOKN", &token)]).unwrap_err().to_string();
        assert!(error.contains("did you mean SWIMRING_TOKEN?"), "{error}");
    }

    #[test]
    fn variables_without_effect_are_named() {
        let set = [IDENTITY, ("SWIMRING_SEEDS", "a:1"), ("SWIMRING_REDIS", "0.0.0.0:6379"), ("SWIMRING_JSON", "1")];
        let [misspelt, standalone] = &*warnings(&builder(&set).unwrap()) else { panic!("two are expected") };
        assert!(misspelt.contains("SWIMRING_SEEDS") && misspelt.contains("SWIMRING_SEED?"), "{misspelt}");
        assert!(standalone.contains("SWIMRING_REDIS"), "{standalone}");

        let replaced = builder(&[IDENTITY, ("SWIMRING_SAVE", "values")]).unwrap().store(Store::default());
        assert!(warnings(&replaced)[0].contains("SWIMRING_SAVE"));
    }
}
