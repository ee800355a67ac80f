//! Writes rustdoc's types, bounds and generics as Rust that a program outside the release could contain.

use rustdoc_types::{
    AssocItemConstraint, AssocItemConstraintKind, DynTrait, GenericArg, GenericArgs, GenericBound, GenericParamDef,
    GenericParamDefKind, Generics, Path, PreciseCapturingArg, Term, TraitBoundModifier, Type, WherePredicate,
};

use crate::api::{Api, ItemId};

/// Names that need no path.
const PRELUDE: [&str; 29] = [
    "AsRef",
    "AsyncFn",
    "Box",
    "Clone",
    "Copy",
    "Default",
    "Eq",
    "Fn",
    "FnMut",
    "FnOnce",
    "From",
    "FromIterator",
    "Future",
    "Into",
    "IntoIterator",
    "Iterator",
    "Option",
    "Ord",
    "PartialEq",
    "PartialOrd",
    "Send",
    "Sized",
    "String",
    "Sync",
    "ToOwned",
    "ToString",
    "TryFrom",
    "Unpin",
    "Vec",
];

/// rustdoc names a foreign item by the module that defines it, which is often private. Most are exported by the root of their
/// crate, or by a top module of `std`. The others are exported by the longest of these modules that contains them.
const PUBLIC_MODULES: [&str; 22] = [
    "axum::extract",
    "axum::http::request",
    "axum::response",
    "axum::serve",
    "futures_core::future",
    "rustls::server",
    "serde::de",
    "std::collections::btree_map",
    "std::os::unix::net",
    "std::sync::atomic",
    "tokio::io",
    "tokio::net",
    "tokio::sync",
    "tokio::sync::broadcast",
    "tokio::sync::mpsc",
    "tokio::sync::oneshot",
    "tokio::sync::watch",
    "tokio::time",
    "tokio_rustls::server",
    "tokio_util::sync",
    "tokio_util::task",
    "tracing_subscriber::layer",
];

/// Crates that programs know by the crate that re-exports them.
const FACADES: [(&str, &str); 7] = [
    ("core", "std"),
    ("alloc", "std"),
    ("axum_core", "axum"),
    ("http", "axum::http"),
    ("serde_core", "serde"),
    ("tower_service", "tower"),
    ("tracing_core", "tracing"),
];

/// A type or trait that is part of the surface, but has no public path.
#[derive(Debug)]
pub(crate) struct Unnameable(pub(crate) String);

pub(crate) type Written = Result<String, Unnameable>;

/// Writes what one item mentions.
#[derive(Copy, Clone)]
pub(crate) struct Writer<'a> {
    api: &'a Api,
    item: ItemId,
    /// What `Self` stands for.
    self_type: &'a str,
    /// The lifetime to write where the source elides one.
    elided: Option<&'a str>,
    /// Further bounds for each `impl Trait`.
    extra_bounds: &'a str,
    /// What to write for a type without a public path.
    placeholder: Option<&'a str>,
}

/// Generic parameters, apart from their bounds.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Parameters {
    pub(crate) lifetimes: Vec<String>,
    pub(crate) types: Vec<String>,
    /// Each with its type: `const N: usize`.
    pub(crate) constants: Vec<String>,
    pub(crate) bounds: Vec<String>,
}

impl Parameters {
    pub(crate) fn and(&self, more: &Self) -> Self {
        Self {
            lifetimes: [&*self.lifetimes, &*more.lifetimes].concat(),
            types: [&*self.types, &*more.types].concat(),
            constants: [&*self.constants, &*more.constants].concat(),
            bounds: [&*self.bounds, &*more.bounds].concat(),
        }
    }

    pub(crate) fn names(&self) -> Vec<String> {
        [&*self.lifetimes, &*self.types].concat()
    }

    /// `['a, T] SUBJECT where [T: Send]`, as the macros take it.
    pub(crate) fn around(&self, subject: &str) -> String {
        let names = [self.names(), self.constants.clone()].concat();
        let declaration = if names.is_empty() { String::new() } else { format!("[{}] ", names.join(", ")) };
        format!("{declaration}{subject} where [{}]", self.bounds.join(", "))
    }

    fn require(&mut self, subject: &str, bounds: &str) {
        if !bounds.is_empty() {
            self.bounds.push(format!("{subject}: {bounds}"));
        }
    }
}

/// `<A, B>`, or nothing.
pub(crate) fn angled(arguments: &[String]) -> String {
    if arguments.is_empty() { String::new() } else { format!("<{}>", arguments.join(", ")) }
}

/// Writes each element.
pub(crate) fn each<T>(
    all: impl IntoIterator<Item = T>,
    write: impl FnMut(T) -> Written,
) -> Result<Vec<String>, Unnameable> {
    all.into_iter().map(write).collect()
}

impl<'a> Writer<'a> {
    pub(crate) fn new(api: &'a Api, item: ItemId) -> Self {
        Self { api, item, self_type: "Self", elided: None, extra_bounds: "", placeholder: None }
    }

    pub(crate) fn with_self(self, self_type: &'a str) -> Self {
        Self { self_type, ..self }
    }

    pub(crate) fn with_elided(self, lifetime: Option<&'a str>) -> Self {
        Self { elided: lifetime, ..self }
    }

    pub(crate) fn with_extra_bounds(self, extra_bounds: &'a str) -> Self {
        Self { extra_bounds, ..self }
    }

    pub(crate) fn with_placeholder(self, placeholder: &'a str) -> Self {
        Self { placeholder: Some(placeholder), ..self }
    }

    pub(crate) fn type_(self, type_: &Type) -> Written {
        Ok(match type_ {
            Type::ResolvedPath(path) => {
                self.path(path).or_else(|error| self.placeholder.map(Into::into).ok_or(error))?
            }
            Type::Generic(name) if name == "Self" => self.self_type.into(),
            Type::Generic(name) | Type::Primitive(name) => name.clone(),
            Type::Tuple(parts) if parts.len() == 1 => format!("({},)", self.type_(&parts[0])?),
            Type::Tuple(parts) => format!("({})", each(parts, |part| self.type_(part))?.join(", ")),
            Type::Slice(element) => format!("[{}]", self.type_(element)?),
            Type::Array { type_, len } => format!("[{}; {len}]", self.type_(type_)?),
            Type::ImplTrait(bounds) => format!("impl {}{}", self.bounds(bounds)?, self.extra_bounds),
            Type::DynTrait(object) => self.trait_object(object)?,
            Type::BorrowedRef { lifetime, is_mutable, type_ } => {
                self.reference(lifetime.as_deref(), *is_mutable, type_)?
            }
            Type::FunctionPointer(function) => {
                let inputs = function.sig.inputs.iter().map(|(_, input)| input);
                format!("{}fn{}", binder(&function.generic_params), self.call(inputs, function.sig.output.as_ref())?)
            }
            Type::QualifiedPath { name, self_type, trait_, .. } => match trait_ {
                Some(path) if !path.path.is_empty() => {
                    format!("<{} as {}>::{name}", self.type_(self_type)?, self.path(path)?)
                }
                _ => format!("{}::{name}", self.type_(self_type)?),
            },
            Type::Infer | Type::Pat { .. } | Type::RawPointer { .. } => return Err(Unnameable(format!("{type_:?}"))),
        })
    }

    /// A return type. `None` is the unit.
    pub(crate) fn output(self, output: Option<&Type>) -> Written {
        output.map_or(Ok("()".into()), |output| self.type_(output))
    }

    fn reference(self, lifetime: Option<&str>, is_mutable: bool, target: &Type) -> Written {
        let lifetime = match self.lifetime(lifetime.unwrap_or("'_")) {
            "'_" => String::new(),
            named => format!("{named} "),
        };
        let mutability = if is_mutable { "mut " } else { "" };
        Ok(match target {
            Type::ImplTrait(_) | Type::DynTrait(_) => format!("&{lifetime}{mutability}({})", self.type_(target)?),
            _ => format!("&{lifetime}{mutability}{}", self.type_(target)?),
        })
    }

    fn lifetime(self, lifetime: &'a str) -> &'a str {
        if lifetime == "'_" { self.elided.unwrap_or(lifetime) } else { lifetime }
    }

    fn trait_object(self, object: &DynTrait) -> Written {
        let mut bounds = each(&object.traits, |bound| Ok(binder(&bound.generic_params) + &self.path(&bound.trait_)?))?;
        bounds.extend(object.lifetime.as_deref().map(|lifetime| self.lifetime(lifetime).to_owned()));
        Ok(format!("dyn {}", bounds.join(" + ")))
    }

    /// `(A, B) -> C` of a closure or a function pointer, which elides lifetimes by itself.
    fn call<'t>(self, inputs: impl IntoIterator<Item = &'t Type>, output: Option<&Type>) -> Written {
        let inner = self.with_elided(None);
        Ok(format!("({}) -> {}", each(inputs, |input| inner.type_(input))?.join(", "), inner.output(output)?))
    }

    pub(crate) fn path(self, path: &Path) -> Written {
        self.path_with(path, Vec::new())
    }

    /// A path with further arguments, such as the associated types of a trait.
    pub(crate) fn path_with(self, path: &Path, further: Vec<String>) -> Written {
        let name = self.name(path)?;
        let mut written = Vec::new();
        match path.args.as_deref() {
            Some(GenericArgs::Parenthesized { inputs, output }) => {
                return Ok(name + &self.call(inputs, output.as_ref())?);
            }
            Some(GenericArgs::AngleBracketed { args, constraints }) => {
                written.extend(each(args, |argument| self.argument(argument))?);
                written.extend(each(constraints, |constraint| self.constraint(constraint))?);
            }
            Some(GenericArgs::ReturnTypeNotation) | None => {}
        }
        written.extend(further);
        Ok(name + &angled(&written))
    }

    fn name(self, path: &Path) -> Written {
        let id = self.item.mentions(path.id);
        match self.api.public_path(id) {
            Some(own) => Ok(own.into()),
            None => self.api.foreign_definition(id).map(foreign_path).ok_or_else(|| Unnameable(path.path.clone())),
        }
    }

    fn argument(self, argument: &GenericArg) -> Written {
        match argument {
            GenericArg::Lifetime(lifetime) => Ok(self.lifetime(lifetime).into()),
            GenericArg::Type(type_) => self.type_(type_),
            GenericArg::Const(constant) => Ok(constant.expr.clone()),
            GenericArg::Infer => Ok("_".into()),
        }
    }

    fn constraint(self, constraint: &AssocItemConstraint) -> Written {
        let name = &constraint.name;
        Ok(match &constraint.binding {
            AssocItemConstraintKind::Equality(Term::Type(type_)) => format!("{name} = {}", self.type_(type_)?),
            AssocItemConstraintKind::Equality(Term::Constant(constant)) => format!("{name} = {}", constant.expr),
            AssocItemConstraintKind::Constraint(bounds) => format!("{name}: {}", self.bounds(bounds)?),
        })
    }

    pub(crate) fn bounds(self, bounds: &[GenericBound]) -> Written {
        Ok(each(bounds, |bound| self.bound(bound))?.join(" + "))
    }

    fn bound(self, bound: &GenericBound) -> Written {
        Ok(match bound {
            GenericBound::TraitBound { trait_, modifier: TraitBoundModifier::Maybe, .. } => {
                format!("?{}", self.path(trait_)?)
            }
            GenericBound::TraitBound { trait_, generic_params, .. } => binder(generic_params) + &self.path(trait_)?,
            GenericBound::Outlives(lifetime) => self.lifetime(lifetime).into(),
            GenericBound::Use(captures) => {
                let names = captures.iter().map(|capture| match capture {
                    PreciseCapturingArg::Lifetime(name) | PreciseCapturingArg::Param(name) => self.lifetime(name),
                });
                format!("use<{}>", names.collect::<Vec<_>>().join(", "))
            }
        })
    }

    pub(crate) fn parameters(self, generics: &Generics) -> Result<Parameters, Unnameable> {
        let mut parameters = Parameters::default();
        for GenericParamDef { name, kind } in &generics.params {
            match kind {
                GenericParamDefKind::Lifetime { outlives } => {
                    parameters.lifetimes.push(name.clone());
                    parameters.require(name, &outlives.join(" + "));
                }
                // It stands for an argument of the form `impl Trait`.
                GenericParamDefKind::Type { is_synthetic: true, .. } => {}
                GenericParamDefKind::Type { bounds, .. } => {
                    parameters.types.push(name.clone());
                    parameters.require(name, &self.bounds(bounds)?);
                }
                GenericParamDefKind::Const { type_, .. } => {
                    parameters.constants.push(format!("const {name}: {}", self.type_(type_)?));
                }
            }
        }
        for predicate in &generics.where_predicates {
            match predicate {
                WherePredicate::BoundPredicate { type_, bounds, generic_params } => {
                    parameters.require(&(binder(generic_params) + &self.type_(type_)?), &self.bounds(bounds)?);
                }
                WherePredicate::LifetimePredicate { lifetime, outlives } => {
                    parameters.require(lifetime, &outlives.join(" + "))
                }
                WherePredicate::EqPredicate { .. } => return Err(Unnameable(format!("{predicate:?}"))),
            }
        }
        Ok(parameters)
    }
}

/// `for<'a> `, or nothing.
fn binder(lifetimes: &[GenericParamDef]) -> String {
    let names: Vec<String> = lifetimes.iter().map(|lifetime| lifetime.name.clone()).collect();
    if names.is_empty() { String::new() } else { format!("for{} ", angled(&names)) }
}

/// The public path of a foreign item.
fn foreign_path(definition: &[String]) -> String {
    let [krate, modules @ .., name] = definition else { return definition.join("::") };
    let krate = FACADES.iter().find(|(inner, _)| inner == krate).map_or(&**krate, |(_, facade)| facade);
    let default = match (krate, modules.first()) {
        ("tokio", _) if name == "JoinHandle" => "tokio::task".into(),
        ("std", Some(module)) if module == "result" || PRELUDE.contains(&&**name) => return name.clone(),
        ("std", Some(module)) => format!("std::{module}"),
        _ => krate.to_owned(),
    };
    let defined_in = format!("{krate}::{}::", modules.join("::"));
    let containing = PUBLIC_MODULES.iter().filter(|module| defined_in.starts_with(&format!("{module}::")));
    let module = containing.max_by_key(|module| module.len()).map_or(&*default, |module| module);
    format!("{module}::{name}")
}
