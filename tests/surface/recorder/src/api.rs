//! The public items of a release and the paths that lead to them, through re-exports from any of its crates.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rustdoc_types::{Attribute, Crate, Id, Item, ItemEnum, ItemKind, Module, Use};

/// The crates that programs reach only through `swimring`. Their own paths are not public, nor is what they hide from the
/// documentation.
pub(crate) const INTERNAL_CRATES: [&str; 5] =
    ["swimring_proto", "swimring_redis", "swimring_runtime", "swimring_values", "swimring_work"];

/// Items of the other crates that are hidden from the documentation, and whose source says that they may change. They count as
/// private, so no statement names them.
const UNSTABLE: [&str; 3] =
    ["swimring::test_kit::incident", "swimring_sim::tools::incidents", "swimring_sim::tools::shrink::Reduction"];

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
    paths: Paths,
}

/// The paths by which a program can name each item, the shortest first.
#[derive(Default)]
struct Paths {
    public: BTreeMap<ItemId, Vec<String>>,
    /// Paths that lead through an internal item. They get no statements, but a public signature may need one.
    internal: BTreeMap<ItemId, Vec<String>>,
}

/// A name that a module offers. The same name may stand for a type and for a value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Export {
    name: String,
    item: ItemId,
    /// Whether an internal crate hides the item or a re-export on the way to it.
    is_internal: bool,
}

impl Api {
    pub(crate) fn new(crates: Vec<Crate>) -> Self {
        let mut definitions = HashMap::new();
        for (krate, documentation) in crates.iter().enumerate() {
            for (id, summary) in documentation.paths.iter().filter(|(_, summary)| summary.crate_id == 0) {
                definitions.insert((summary.path.clone(), summary.kind), ItemId { krate, id: *id });
            }
        }
        let mut api = Self { crates, definitions, paths: Paths::default() };
        let mut paths = Paths::default();
        for (krate, documentation) in api.crates.iter().enumerate() {
            let root = ItemId { krate, id: documentation.root };
            if !api.is_in_internal_crate(root) {
                api.walk(root, api.name(root), false, &mut paths);
            }
        }
        for paths in paths.public.values_mut().chain(paths.internal.values_mut()) {
            paths.sort_by_key(|path| (path.matches("::").count(), path.clone()));
        }
        api.paths = paths;
        api
    }

    /// All items that the release promises, with their paths.
    pub(crate) fn public_items(&self) -> impl Iterator<Item = (ItemId, &[String])> {
        self.paths.public.iter().map(|(id, paths)| (*id, &**paths))
    }

    /// The description of an item that its own crate mentions.
    pub(crate) fn item(&self, id: ItemId) -> &Item {
        &self.crates[id.krate].index[&id.id]
    }

    pub(crate) fn name(&self, id: ItemId) -> &str {
        self.item(id).name.as_deref().unwrap_or_default()
    }

    /// Whether an internal crate marks this item, member or re-export `#[doc(hidden)]`.
    pub(crate) fn is_internal(&self, id: ItemId) -> bool {
        let is_hidden = |attribute: &Attribute| matches!(attribute, Attribute::Other(text) if text == "#[doc(hidden)]");
        self.is_in_internal_crate(id) && self.item(id).attrs.iter().any(is_hidden)
    }

    /// Goes by where the item is defined, because `compat` modules give it further paths.
    fn is_unstable(&self, id: ItemId) -> bool {
        let summary = self.crates[id.krate].paths.get(&id.id);
        summary.is_some_and(|summary| UNSTABLE.contains(&&*summary.path.join("::")))
    }

    fn is_in_internal_crate(&self, id: ItemId) -> bool {
        let root = id.mentions(self.crates[id.krate].root);
        INTERNAL_CRATES.contains(&self.name(root))
    }

    /// The shortest path of an item of the release: a public one, if it has any.
    pub(crate) fn public_path(&self, id: ItemId) -> Option<&str> {
        let id = self.resolve(id)?;
        let paths = self.paths.public.get(&id).or_else(|| self.paths.internal.get(&id))?;
        Some(&paths[0])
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

    fn walk(&self, module: ItemId, path: &str, is_internal: bool, found: &mut Paths) {
        for export in self.exports(module) {
            if self.is_unstable(export.item) {
                continue;
            }
            let path = format!("{path}::{}", export.name);
            let is_internal = is_internal || export.is_internal;
            if self.module(export.item).is_some() {
                self.walk(export.item, &path, is_internal, found);
            }
            let paths = if is_internal { &mut found.internal } else { &mut found.public };
            paths.entry(export.item).or_default().push(path);
        }
    }

    fn exports(&self, module: ItemId) -> BTreeSet<Export> {
        let items = &self.module(module).expect("only modules are walked or imported by globs").items;
        let mut named = BTreeSet::new();
        let mut by_globs = BTreeSet::new();
        for id in items.iter().map(|id| module.mentions(*id)) {
            let is_internal = self.is_internal(id);
            match &self.item(id).inner {
                ItemEnum::Use(import) if import.is_glob => {
                    for mut export in self.exports(self.imported(id, import)) {
                        export.is_internal |= is_internal;
                        by_globs.insert(export);
                    }
                }
                ItemEnum::Use(import) => {
                    let item = self.imported(id, import);
                    let is_internal = is_internal || self.is_internal(item);
                    named.insert(Export { name: import.name.clone(), item, is_internal });
                }
                ItemEnum::Module(module) if module.is_stripped => {}
                ItemEnum::Impl(_) => {}
                _ => {
                    named.insert(Export { name: self.name(id).to_owned(), item: id, is_internal });
                }
            }
        }
        by_globs.retain(|export| named.iter().all(|shadow| shadow.name != export.name));
        &named | &by_globs
    }

    fn imported(&self, at: ItemId, import: &Use) -> ItemId {
        let target = import.id.and_then(|id| self.resolve(at.mentions(id)));
        target.unwrap_or_else(|| panic!("cannot follow the re-export of {}", import.source))
    }
}
