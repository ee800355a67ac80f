//! The file of one release: its statements, in blocks by the features under which they hold.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::release::Build;
use crate::statements::Statement;

/// The features of which any one makes a statement true. Empty: it needs none.
type AnyOf = BTreeSet<String>;

#[derive(Default)]
pub(crate) struct Record(BTreeMap<Statement, AnyOf>);

impl Record {
    /// Adds what holds in a build. The build without features comes first.
    pub(crate) fn add(&mut self, build: &Build, statements: Vec<Statement>) {
        for statement in statements {
            let needs_none = self.0.get(&statement).is_some_and(AnyOf::is_empty);
            if !needs_none {
                self.0.entry(statement).or_default().extend(build.feature.clone());
            }
        }
    }

    pub(crate) fn statements(&self) -> impl Iterator<Item = &Statement> {
        self.0.keys()
    }

    pub(crate) fn remove(&mut self, statement: &Statement) {
        self.0.remove(statement);
    }

    /// Leaves out what the file of an earlier release says already.
    pub(crate) fn drop_repeated(&mut self, earlier: &str) {
        let earlier = parse(earlier);
        self.0.retain(|statement, features| match earlier.get(&*statement.line) {
            None => true,
            Some(covered) if covered.is_empty() => false,
            Some(_) if features.is_empty() => true,
            Some(covered) => {
                features.retain(|feature| !covered.contains(feature));
                !features.is_empty()
            }
        });
    }
}

/// The lines of a file, each with the features of its block.
fn parse(file: &str) -> BTreeMap<&str, AnyOf> {
    let mut lines = BTreeMap::new();
    let mut features = AnyOf::new();
    for line in file.lines() {
        if line.starts_with("#[cfg(") {
            features = line.split('"').skip(1).step_by(2).map(str::to_owned).collect();
        } else {
            lines.insert(line, features.clone());
        }
    }
    lines
}

impl fmt::Display for Record {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut blocks: BTreeMap<&AnyOf, Vec<&str>> = BTreeMap::new();
        for (statement, features) in &self.0 {
            blocks.entry(features).or_default().push(&statement.line);
        }
        // The block without features sorts first, so a `cfg` line holds until the next one.
        for (features, lines) in blocks {
            writeln!(out)?;
            if !features.is_empty() {
                let conditions: Vec<String> =
                    features.iter().map(|feature| format!("feature = \"{feature}\"")).collect();
                writeln!(out, "#[cfg(any({}))]", conditions.join(", "))?;
            }
            writeln!(out, "const _: () = {{\n{}\n}};", lines.join("\n"))?;
        }
        Ok(())
    }
}
