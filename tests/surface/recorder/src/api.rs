//! The public items of a release and the paths that lead to them, through re-exports from any of its crates.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rustdoc_types::{Crate, Id, Item, ItemEnum, ItemKind, Module, Use};

/// An item among all crates. rustdoc's ids count within one crate.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ItemId {
    krate: usize,
    id: Id,
}

impl ItemId {
    /// An id that the description of this item mentions.
    pub(crate) fn mentions(self, id: Id) -> Self {
        Self { id, ..self }
    }
}

/// The documentation of all crates in one build.
pub(crate) struct Api {
    crates: Vec<Crate>,
    /// Items by where they are defined, which is how other crates refer to them.
    definitions: HashMap<(Vec<String>, ItemKind), ItemId>,
    /// The public paths of each item, the shortest first.
    paths: BTreeMap<ItemId, Vec<String>>,
}

/// The names that a module offers. A name may stand for a type and for a value.
type Scope = BTreeSet<(String, ItemId)>;

impl Api {
    pub(crate) fn new(crates: Vec<Crate>) -> Self {
        let mut definitions = HashMap::new();
        for (krate, documentation) in crates.iter().enumerate() {
            for (id, summary) in documentation.paths.iter().filter(|(_, summary)| summary.crate_id == 0) {
                definitions.insert((summary.path.clone(), summary.kind), ItemId { krate, id: *id });
            }
        }
        let mut api = Self { crates, definitions, paths: BTreeMap::new() };
        let mut paths = BTreeMap::new();
        for (krate, documentation) in api.crates.iter().enumerate() {
            let root = ItemId { krate, id: documentation.root };
            api.walk(root, api.name(root), &mut paths);
        }
        for paths in paths.values_mut() {
            paths.sort_by_key(|path| (path.matches("::").count(), path.clone()));
        }
        api.paths = paths;
        api
    }

    /// All items that a program can name, with their paths.
    pub(crate) fn public_items(&self) -> impl Iterator<Item = (ItemId, &[String])> {
        self.paths.iter().map(|(id, paths)| (*id, &**paths))
    }

    /// The description of an item that its own crate mentions.
    pub(crate) fn item(&self, id: ItemId) -> &Item {
        &self.crates[id.krate].index[&id.id]
    }

    pub(crate) fn name(&self, id: ItemId) -> &str {
        self.item(id).name.as_deref().unwrap_or_default()
    }

    /// The shortest public path of an item of the release.
    pub(crate) fn public_path(&self, id: ItemId) -> Option<&str> {
        Some(&self.paths.get(&self.resolve(id)?)?[0])
    }

    /// Where an item of the standard library or of a dependency is defined. Its module may be private.
    pub(crate) fn foreign_definition(&self, id: ItemId) -> Option<&[String]> {
        let summary = self.crates[id.krate].paths.get(&id.id)?;
        let is_own = |krate: &Crate| krate.index[&krate.root].name.as_ref() == summary.path.first();
        (!self.crates.iter().any(is_own)).then_some(&summary.path)
    }

    /// Finds an item in the crate that defines it. `None` for private and foreign items.
    fn resolve(&self, id: ItemId) -> Option<ItemId> {
        let krate = &self.crates[id.krate];
        if krate.index.get(&id.id).is_some_and(|item| item.crate_id == 0) {
            return Some(id);
        }
        let summary = krate.paths.get(&id.id)?;
        self.definitions.get(&(summary.path.clone(), summary.kind)).copied()
    }

    fn module(&self, id: ItemId) -> Option<&Module> {
        match &self.item(id).inner {
            ItemEnum::Module(module) => Some(module),
            _ => None,
        }
    }

    fn walk(&self, module: ItemId, path: &str, found: &mut BTreeMap<ItemId, Vec<String>>) {
        for (name, id) in self.scope(module) {
            let path = format!("{path}::{name}");
            if self.module(id).is_some() {
                self.walk(id, &path, found);
            }
            found.entry(id).or_default().push(path);
        }
    }

    fn scope(&self, module: ItemId) -> Scope {
        let items = &self.module(module).expect("only modules are walked or imported by globs").items;
        let mut named = Scope::new();
        let mut by_globs = Scope::new();
        for id in items.iter().map(|id| module.mentions(*id)) {
            match &self.item(id).inner {
                ItemEnum::Use(import) if import.is_glob => by_globs.extend(self.scope(self.imported(id, import))),
                ItemEnum::Use(import) => _ = named.insert((import.name.clone(), self.imported(id, import))),
                ItemEnum::Module(module) if module.is_stripped => {}
                ItemEnum::Impl(_) => {}
                _ => _ = named.insert((self.name(id).to_owned(), id)),
            }
        }
        by_globs.retain(|(name, _)| named.iter().all(|(shadow, _)| shadow != name));
        &named | &by_globs
    }

    fn imported(&self, at: ItemId, import: &Use) -> ItemId {
        let target = import.id.and_then(|id| self.resolve(at.mentions(id)));
        target.unwrap_or_else(|| panic!("cannot follow the re-export of {}", import.source))
    }
}
