//! `Builder::from_env`: reads the variables of `swimring_runtime::options::table` that apply to an embedded node.

mod deferred;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::{self, Debug, Display, Formatter};

use swimring_runtime::credentials::certs::contains_token;
use swimring_runtime::options::given::{Given, InvalidValue};
use swimring_runtime::options::meaning::Machine;
use swimring_runtime::options::row::{Row, Scope};
use swimring_runtime::options::secrets;
use swimring_runtime::options::table::{NodeOptions, ROWS};
use swimring_runtime::options::variables::{OF_OTHER_COMMANDS, UnusedVariable, is_blank, of_nodes, unused_variables};
use swimring_runtime::telemetry::event_log::warn_user;
use swimring_values::store::options::store;

pub(crate) use self::deferred::Deferred;
use crate::{Builder, Eviction};

const TOKEN: &str = "SWIMRING_TOKEN";
const CONFIG: &str = "SWIMRING_CONFIG";
const OF_SEEDS: [&str; 2] = ["SWIMRING_SEED", "SWIMRING_SEED_FILE"];

/// Why [`Builder::from_env`] has failed. It names the variable, and shows no secret.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidEnvironment(String);

impl InvalidEnvironment {
    fn of(name: &str, problem: impl Display) -> Self {
        Self(format!("invalid value for {name}: {}", secrets::redact(problem.to_string())))
    }

    fn of_value(invalid: InvalidValue) -> Self {
        Self::of(invalid.row.variable.unwrap_or_default(), invalid.problem)
    }

    fn without_identity(unused: &[UnusedVariable]) -> Self {
        let missing = "a node needs SWIMRING_TOKEN, SWIMRING_TOKEN_FILE or SWIMRING_IDENTITY.\n\
                       To try it on this machine, set SWIMRING_DEV=1 instead.\n\
                       For production, create a cluster with `swimring certs ca --cluster NAME --out DIR`, and set \
                       SWIMRING_TOKEN to what `swimring certs token --ca DIR` prints.";
        let mut lines = vec![missing.to_owned()];
        lines.extend(unused.iter().map(ToString::to_string));
        Self(lines.join("\n"))
    }
}

/// The message, because that is what `main` prints of an error.
impl Debug for InvalidEnvironment {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// # Configuration by environment variables
impl Builder {
    /// A node that is configured by the `SWIMRING_…` variables of `swimring node`, with the same syntax and defaults. An empty variable
    /// counts as unset. Methods that are called afterwards override the variables; [`seed`](Self::seed) and [`tag`](Self::tag) add to them.
    /// With an empty `SWIMRING_SEED`, no other seed and `SWIMRING_EXPECT` above 1, the node waits for another one.
    ///
    /// One of `SWIMRING_TOKEN_FILE`, `SWIMRING_TOKEN` and `SWIMRING_IDENTITY` is required, and the first that is set
    /// counts. On your own machine, `SWIMRING_DEV=1` takes their place: see [`dev`](Self::dev).
    /// `docs/options.md` lists the variables for the node, its addresses, its cluster and its store, which
    /// [`store`](Self::store) replaces. `SWIMRING_ADMIN` needs the feature `admin`, and `SWIMRING_COPIES` `runtime`.
    ///
    /// Misspelt variables, and those that only a standalone node reads, cause a warning in the log and in `swimring events`.
    /// A program without a `tracing` subscriber prints it to standard error.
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

/// The variables that are set. Only those of seeds may be blank.
struct Variables(BTreeMap<String, OsString>);

impl Variables {
    fn new(all: impl Iterator<Item = (OsString, OsString)>) -> Self {
        let named = all.filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        let set = named
            .filter(|(name, value)| OF_SEEDS.contains(&name.as_str()) || !value.to_string_lossy().trim().is_empty());
        Self(set.collect())
    }

    /// The variables of these options that are set.
    fn names(&self, is_wanted: impl Fn(&Row) -> bool) -> Vec<&'static str> {
        let wanted = ROWS.iter().filter(|row| is_wanted(row)).filter_map(|row| row.variable);
        wanted.filter(|name| self.0.contains_key(*name)).collect()
    }

    fn builder(&self) -> Result<Builder, InvalidEnvironment> {
        self.check()?;
        let unused = self.unused();
        let mut given = Given::defaults();
        given.set_variables(|row| if row.is_embedded() { self.0.get(row.variable?).cloned() } else { None });
        let warnings = given.interpret(&Machine::this()).map_err(InvalidEnvironment::of_value)?;
        let options = NodeOptions::parse(&given).map_err(InvalidEnvironment::of_value)?;
        let eviction = options.eviction.choice(Eviction::ALL).map_err(InvalidEnvironment::of_value)?;
        options.check_credentials().map_err(|problem| InvalidEnvironment(problem.to_string()))?;
        let identity = options.identity_source(&given).ok_or_else(|| InvalidEnvironment::without_identity(&unused))?;
        let identity = identity.map_err(|problem| InvalidEnvironment::of(TOKEN, problem))?;

        let host = options.host_settings(identity);
        let store = store(&options, eviction, host.system.memory_limit());
        let mut builder = Builder::from(host).store(store);
        #[cfg(feature = "admin")]
        {
            builder.admin.expect = options.expect;
            if let Some(address) = options.admin.optional(str::parse).map_err(InvalidEnvironment::of_value)? {
                builder = builder.admin_at(address);
            } else if options.dev {
                builder = builder.admin();
            }
        }
        self.warn(&builder, &unused);
        for warning in warnings.into_iter().chain(options.warnings()) {
            warn_user(&builder.host.log, &warning);
        }
        builder.environment = Some(Deferred {
            advertise: options.advertise,
            advertise_calls: options.advertise_calls,
            store_variables: self.names(|row| row.scope == Scope::Store),
            expect: options.expect,
            unused,
        });
        Ok(builder)
    }

    fn check(&self) -> Result<(), InvalidEnvironment> {
        // Without its file, the node would miss its seeds, and begin a cluster of its own.
        if self.0.get(CONFIG).is_some_and(|value| !is_blank(&value.to_string_lossy())) {
            let text = format!(
                "{CONFIG} is set, but only `swimring node` reads that file: unset it, and set each option as a variable"
            );
            return Err(InvalidEnvironment(text));
        }
        // Later errors and the log show paths and names.
        for name in self.names(|row| row.is_embedded() && !row.is_secret) {
            let value = self.0[name].to_string_lossy();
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
        let mut all = of_nodes();
        all.extend(OF_OTHER_COMMANDS.iter().map(ToString::to_string));
        unused_variables(&set, &of_nodes(), &all)
    }

    fn warn(&self, builder: &Builder, unused: &[UnusedVariable]) {
        let log = &builder.host.log;
        for unused in unused {
            warn_user(log, &unused.to_string());
        }
        for name in self.0.keys() {
            if let Some(why) = why_ignored(name) {
                warn_user(log, &format!("the variable {name} has no effect: {why}"));
            }
        }
    }
}

/// Why a variable of `swimring node` has no effect in this program, if it has none.
fn why_ignored(name: &str) -> Option<&'static str> {
    let row = ROWS.iter().find(|row| row.variable == Some(name))?;
    match name {
        "SWIMRING_ADMIN" if !cfg!(feature = "admin") => Some("this program was built without the feature `admin`"),
        "SWIMRING_COPIES" if !cfg!(feature = "runtime") => Some("the program chooses the copies of each map"),
        _ if !row.is_embedded() => Some("only `swimring node` reads it, and this node is embedded"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::Token;
    use crate::{Name, Preset, Settings, Store};

    const IDENTITY: (&str, &str) = ("SWIMRING_IDENTITY", "identity");

    fn builder(set: &[(&str, &str)]) -> Result<Builder, InvalidEnvironment> {
        Variables::new(set.iter().map(|(name, value)| (name.into(), value.into()))).builder()
    }

    fn warnings(builder: &Builder) -> Vec<String> {
        builder.host.journal.after(0, 100).into_iter().map(|entry| entry.text).collect()
    }

    #[test]
    fn a_blank_seed_is_not_the_same_as_none() {
        let expect = ("SWIMRING_EXPECT", "3");
        assert!(builder(&[IDENTITY, expect, ("SWIMRING_SEED", " ")]).unwrap().host.has_empty_seed);
        assert!(!builder(&[IDENTITY, expect]).unwrap().host.has_empty_seed);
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
    fn quotes_and_comments_are_not_part_of_a_variable() {
        let builder = builder(&[
            IDENTITY,
            ("SWIMRING_NAME", "\"a\"\r"),
            ("SWIMRING_STATE", "'/var/lib/a'"),
            ("SWIMRING_ZONE", "\"\""),
            ("SWIMRING_TAG", "\"role=web,rack=#1\""),
            ("SWIMRING_PRESET", "wan # two regions"),
            ("SWIMRING_MAJORITY", "\"false\""),
        ])
        .unwrap();
        let host = &builder.host;
        assert_eq!(host.name, Some(Name::new("a").unwrap()));
        assert_eq!(host.state, Some("/var/lib/a".into()));
        assert_eq!(host.zone, None);
        assert_eq!(host.tags, [("role".into(), "web".into()), ("rack".into(), "#1".into())]);
        assert_eq!(host.membership, Settings::preset(Preset::Wan));
        assert_eq!(host.majority, None);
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
            ("SWIMRING_SAVE", "true"),
            ("SWIMRING_MAJORITY", "null"),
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
