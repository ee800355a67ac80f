//! The `options` of a script: flags of `swimring node`, read by the product's own table.

use swimring_runtime::options::given::{Given, InvalidValue, Source};
use swimring_runtime::options::meaning::Machine;
use swimring_runtime::options::row::{Form, Row};
use swimring_runtime::options::table::{NodeOptions, ROWS};
use swimring_values::store::options::store;

use super::words::{Parsed, unknown};
use crate::{Builder, Eviction};

/// The simulation sets these for each node.
const SIMULATED: [&str; 15] = [
    "dev",
    "dev_cluster",
    "name",
    "identity",
    "token",
    "token_file",
    "listen",
    "listen_calls",
    "advertise",
    "advertise_calls",
    "seed",
    "seed_file",
    "admin",
    "state",
    "zone",
];

/// Valid flags, each with its value.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Options(Vec<Flag>);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Flag {
    id: &'static str,
    /// `None` for a switch.
    value: Option<String>,
}

/// How the options of one node differ from those of the script.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Overrides {
    set: Options,
    /// The ids of the flags that it lacks.
    removed: Vec<&'static str>,
}

fn flag_of(id: &str) -> String {
    format!("--{}", id.replace('_', "-"))
}

fn row_of(flag: &str) -> Parsed<&'static Row> {
    let usable = || ROWS.iter().filter(|row| row.is_embedded() && !row.is_hidden && !SIMULATED.contains(&row.id));
    usable().find(|row| flag_of(row.id) == flag).ok_or_else(|| {
        let flags: Vec<String> = usable().map(|row| flag_of(row.id)).collect();
        unknown(flag, &Vec::from_iter(flags.iter().map(String::as_str)))
    })
}

impl Options {
    /// Adds the flags of a command line.
    pub fn add(&mut self, line: &str) -> Parsed<()> {
        let mut words = line.split_whitespace().peekable();
        while let Some(word) = words.next() {
            let (flag, mut value) = word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
            let row = row_of(flag)?;
            if row.form == Form::Switch && value.is_some() {
                return Err(format!("{flag} takes no value: leave it out to turn it off"));
            }
            if row.form != Form::Switch && value.is_none() {
                let next = words.next_if(|next| !next.starts_with("--"));
                value = Some(next.ok_or_else(|| format!("{flag} needs a value: {flag} {}", row.value))?);
            }
            if row.form != Form::Repeated && self.has(row.id) {
                return Err(format!("{flag} is given twice: remove one"));
            }
            self.0.push(Flag { id: row.id, value: value.map(str::to_owned) });
        }
        let describe =
            |invalid: InvalidValue| format!("invalid value for {}: {}", flag_of(invalid.row.id), invalid.problem);
        self.parse().map(drop).map_err(describe)
    }

    fn parse(&self) -> Result<(NodeOptions, Eviction), InvalidValue> {
        let mut given = Given::defaults();
        for row in ROWS.iter() {
            let flags = self.0.iter().filter(|flag| flag.id == row.id);
            given.set(row.id, Source::CommandLine, flags.map(|flag| flag.value.as_deref().unwrap_or("true")));
        }
        given.interpret(&Machine::simulated())?;
        let options = NodeOptions::parse(&given)?;
        let eviction = options.eviction.choice(Eviction::ALL)?;
        Ok((options, eviction))
    }

    pub fn values(&self) -> (NodeOptions, Eviction) {
        self.parse().ok().expect("`add` has parsed them")
    }

    pub(super) fn with(&self, overrides: &Overrides) -> Self {
        let is_kept = |flag: &&Flag| !overrides.removed.contains(&flag.id) && !overrides.set.has(flag.id);
        Self(self.0.iter().filter(is_kept).chain(&overrides.set.0).cloned().collect())
    }

    fn has(&self, id: &str) -> bool {
        self.0.iter().any(|flag| flag.id == id)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All ways to leave out one flag. `--expect` stays, because the majority rule promises little without it.
    pub fn without_one(&self) -> impl Iterator<Item = Self> {
        let without = |gone: &Flag| Self(self.0.iter().filter(|flag| *flag != gone).cloned().collect());
        self.0.iter().filter(|flag| flag.id != "expect").map(without)
    }

    /// A builder with these options, and the identity of a new one.
    pub(in crate::test_kit) fn apply(&self, new: Builder) -> Builder {
        let (options, eviction) = self.values();
        Builder::from(options.host_settings(new.host.identity)).store(store(&options, eviction, None))
    }
}

impl std::fmt::Display for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let words = self.0.iter().flat_map(|flag| [Some(flag_of(flag.id)), flag.value.clone()]).flatten();
        f.write_str(&Vec::from_iter(words).join(" "))
    }
}

impl Overrides {
    /// `--no-FLAG` removes a flag.
    pub(super) fn parse(words: &[&str]) -> Parsed<Self> {
        let mut overrides = Self::default();
        let (removals, flags): (Vec<&str>, Vec<&str>) = words.iter().partition(|word| word.starts_with("--no-"));
        overrides.set.add(&flags.join(" "))?;
        for removal in removals {
            let id = row_of(&removal.replacen("no-", "", 1))?.id;
            if overrides.set.has(id) {
                return Err(format!("{removal} contradicts {}: remove one", flag_of(id)));
            }
            overrides.removed.push(id);
        }
        Ok(overrides)
    }
}

/// With a space before each flag.
impl std::fmt::Display for Overrides {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for id in &self.removed {
            write!(f, " {}", flag_of(&format!("no_{id}")))?;
        }
        if self.set.is_empty() { Ok(()) } else { write!(f, " {}", self.set) }
    }
}
