//! Statements about the `impl`s of a type, and about traits.

use std::collections::{BTreeMap, BTreeSet};

use rustdoc_types::{Id, Impl, ItemEnum, Path, Trait};

use super::functions::{Owner, implementation};
use super::{Stated, Subject};
use crate::syntax::{Unnameable, Written, angled};

/// Traits that no program on stable Rust can ask for, and `Drop`, which none should.
const UNASKED: [&str; 5] = ["Drop", "Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"];

/// The name for the anonymous lifetime in `impl Type<'_>`.
const IMPL_LIFETIME: &str = "'impl_";

impl Subject<'_> {
    pub(super) fn state_impls(&mut self, impls: &[Id]) {
        // Traits that a type has under the same bounds share a line.
        let mut traits: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for id in impls {
            let id = self.id.mentions(*id);
            let ItemEnum::Impl(block) = &self.api.item(id).inner else { continue };
            if block.is_negative || block.blanket_impl.is_some() || self.api.is_internal(id) {
                continue;
            }
            self.attempt(|subject| {
                let owner = subject.owner(block)?;
                match &block.trait_ {
                    None => subject.state_members(&format!("<{}>", owner.self_type), &block.items, &owner),
                    Some(path) if UNASKED.iter().any(|name| path.path.ends_with(name)) => {}
                    Some(path) => {
                        let implementor = owner.parameters.around(&format!("({})", owner.self_type));
                        let bound = subject.bound(path, block, &owner)?;
                        traits.entry(implementor).or_default().insert(bound);
                    }
                }
                Ok(())
            });
        }
        for (implementor, bounds) in traits {
            self.state("implements", &format!("{implementor}: {}", Vec::from_iter(bounds).join(" + ")));
        }
    }

    fn owner(&self, block: &Impl) -> Result<Owner, Unnameable> {
        let self_type = self.writer().with_elided(Some(IMPL_LIFETIME)).type_(&block.for_)?;
        let mut parameters = self.writer().with_self(&self_type).parameters(&block.generics)?;
        if self_type.contains(IMPL_LIFETIME) {
            parameters.lifetimes.push(IMPL_LIFETIME.into());
        }
        Ok(Owner { self_type, parameters })
    }

    /// The trait of an `impl`, with its associated types.
    fn bound(&self, path: &Path, block: &Impl, owner: &Owner) -> Written {
        let writer = self.writer().with_self(&owner.self_type).with_elided(Some("'static"));
        let mut associated = Vec::new();
        for id in block.items.iter().map(|id| self.id.mentions(*id)) {
            if let ItemEnum::AssocType { type_: Some(type_), .. } = &self.api.item(id).inner {
                associated.push(format!("{} = {}", self.api.name(id), writer.type_(type_)?));
            }
        }
        writer.path_with(path, associated)
    }

    /// States the methods and constants that are called through `prefix`.
    fn state_members(&mut self, prefix: &str, members: &[Id], owner: &Owner) {
        for id in members {
            let id = self.id.mentions(*id);
            if self.api.is_internal(id) {
                continue;
            }
            let path = format!("{prefix}::{}", self.api.name(id));
            self.attempt(|subject| match &subject.api.item(id).inner {
                ItemEnum::Function(function) => subject.state_function(&path, function, Some(owner)),
                ItemEnum::AssocConst { type_, .. } => {
                    let type_ =
                        subject.writer().with_self(&owner.self_type).with_elided(Some("'static")).type_(type_)?;
                    subject.state_constant(&path, &type_, &owner.parameters);
                    Ok(())
                }
                other => panic!("{path} is a {:?}, for which there are no statements yet", other.item_kind()),
            });
        }
    }

    pub(super) fn state_trait(&mut self, trait_: &Trait) -> Stated {
        let generics = self.writer().parameters(&trait_.generics)?;
        let path = format!("{}{}", self.path, angled(&generics.names()));
        let mut parameters = generics.clone();
        parameters.types.push("This".into());
        parameters.bounds.push(format!("This: {path}"));
        let supertraits = self.writer().bounds(&trait_.bounds)?;
        if !supertraits.is_empty() {
            self.state("implements", &format!("{}: {supertraits}", parameters.around("(This)")));
        }
        if trait_.is_dyn_compatible {
            self.state("implements", &format!("{}: Copy", generics.around(&format!("(&dyn {path})"))));
        }
        self.state_members(
            &format!("<This as {path}>"),
            &trait_.items,
            &Owner { self_type: "This".into(), parameters },
        );
        self.state_impls(&trait_.implementations);

        // One program writes only the methods that it has to, and another overrides all.
        let mut required = Vec::new();
        let mut all = Vec::new();
        for id in trait_.items.iter().map(|id| self.id.mentions(*id)) {
            let ItemEnum::Function(function) = &self.api.item(id).inner else { continue };
            if function.has_body && self.api.is_internal(id) {
                continue;
            }
            let method = implementation(self.writer(), self.api.name(id), function)?;
            if !function.has_body {
                required.push(method.clone());
            }
            all.push(method);
        }
        // A program implements a generic trait for arguments of its choice.
        let chosen = format!("{}{}", self.path, angled(&vec!["()".to_owned(); generics.types.len()]));
        for methods in [required, all] {
            self.state("implementable", &format!("{chosen}: [{supertraits}] {{ {} }}", methods.join(" ")));
        }
        Ok(())
    }
}
