//! What a program can rely on for each public item, as calls of the macros in `tests/surface/src/assertions.rs`.

mod functions;
mod impls;
mod types;

use rustdoc_types::ItemEnum;

use crate::api::{Api, ItemId};
use crate::syntax::{Parameters, Unnameable, Writer};

/// One line of a record.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Statement {
    /// The path of the item that it is about. Records are sorted by it.
    pub(crate) subject: String,
    pub(crate) line: String,
}

impl Statement {
    /// rustdoc does not know the auto traits of futures. They are guessed, and the compiler says which guesses are right.
    pub(crate) fn is_guess(&self) -> bool {
        self.line.starts_with("returns!")
    }
}

/// The statements about all items that these crates export.
pub(crate) fn of(api: &Api, crates: &[String]) -> Vec<Statement> {
    let mut statements = Vec::new();
    for (id, paths) in api.public_items() {
        let is_wanted = |path: &&String| crates.iter().any(|krate| path.starts_with(&format!("{krate}::")));
        let paths: Vec<&str> = paths.iter().filter(is_wanted).map(String::as_str).collect();
        let Some(path) = paths.first() else { continue };
        let mut subject = Subject { api, id, path, lines: Vec::new() };
        subject.state_paths(&paths);
        subject.attempt(Subject::state_shape);
        statements.extend(subject.lines.into_iter().map(|line| Statement { subject: (*path).into(), line }));
    }
    statements
}

/// A public item, and the statements about it so far.
struct Subject<'a> {
    api: &'a Api,
    id: ItemId,
    /// Its shortest path.
    path: &'a str,
    lines: Vec<String>,
}

type Stated = Result<(), Unnameable>;

impl<'a> Subject<'a> {
    fn writer(&self) -> Writer<'a> {
        Writer::new(self.api, self.id)
    }

    fn state(&mut self, assertion: &str, arguments: &str) {
        self.lines.push(format!("{assertion}!({arguments});"));
    }

    /// What mentions a type without a path cannot be written down, so the user is told of it.
    fn attempt(&mut self, state: impl FnOnce(&mut Self) -> Stated) {
        if let Err(Unnameable(what)) = state(self) {
            eprintln!("warning: a part of {} is left out, because `{what}` has no public path", self.path);
        }
    }

    fn state_paths(&mut self, paths: &[&str]) {
        if matches!(self.api.item(self.id).inner, ItemEnum::Module(_)) {
            // Programs cannot tell whether two modules are one. The items of each have statements of their own.
            for path in paths {
                self.state("paths", path);
            }
        } else {
            self.state("paths", &paths.join(", "));
        }
    }

    fn state_shape(&mut self) -> Stated {
        match &self.api.item(self.id).inner {
            ItemEnum::Function(function) => self.state_function(self.path, function, None),
            ItemEnum::Constant { type_, .. } => {
                let type_ = self.writer().with_elided(Some("'static")).type_(type_)?;
                self.state_constant(self.path, &type_, &Parameters::default());
                Ok(())
            }
            ItemEnum::TypeAlias(alias) => self.state_alias(alias),
            ItemEnum::Struct(structure) => self.state_struct(structure),
            ItemEnum::Enum(enumeration) => self.state_enum(enumeration),
            ItemEnum::Trait(trait_) => self.state_trait(trait_),
            ItemEnum::Module(_) | ItemEnum::Macro(_) => Ok(()),
            other => panic!("{} is a {:?}, for which there are no statements yet", self.path, other.item_kind()),
        }
    }

    fn state_constant(&mut self, path: &str, type_: &str, parameters: &Parameters) {
        self.state("constant", &parameters.around(&format!("({path}): {type_}")));
    }
}
