//! Statements about structs, enums and aliases: their fields, their variants, and whether these are all.

use rustdoc_types::{
    Attribute, Enum, GenericParamDefKind, Generics, Id, ItemEnum, Struct, StructKind, TypeAlias, Variant, VariantKind,
};

use super::{Stated, Subject};
use crate::api::ItemId;
use crate::syntax::{Parameters, Unnameable, angled};

/// A type with all its parameters: `Outcome<B>`.
struct Generic {
    name: String,
    parameters: Parameters,
}

impl Generic {
    fn header(&self) -> String {
        self.parameters.around(&format!("({})", self.name))
    }
}

/// The fields of a struct or a variant.
enum Fields<'a> {
    /// A private one is `None`.
    Positional(&'a [Option<Id>]),
    Named {
        public: &'a [Id],
        has_private: bool,
    },
}

impl<'a> Subject<'a> {
    pub(super) fn state_alias(&mut self, alias: &TypeAlias) -> Stated {
        let generic = self.generic(&alias.generics)?;
        let types = format!("({}, {})", generic.name, self.writer().type_(&alias.type_)?);
        self.state("same_type", &generic.parameters.around(&types));
        Ok(())
    }

    pub(super) fn state_struct(&mut self, structure: &Struct) -> Stated {
        self.state_impls(&structure.impls);
        self.state_defaults(&structure.generics)?;
        let generic = self.generic(&structure.generics)?;
        let fields = match &structure.kind {
            StructKind::Unit if self.may_grow(self.id) => return Ok(()),
            StructKind::Unit => {
                self.state_constant(self.path, &generic.name, &generic.parameters);
                return Ok(());
            }
            StructKind::Tuple(fields) => Fields::Positional(fields),
            StructKind::Plain { fields, has_stripped_fields } => {
                Fields::Named { public: fields, has_private: *has_stripped_fields }
            }
        };
        self.state_fields(&generic, self.id, self.path, &fields)
    }

    pub(super) fn state_enum(&mut self, enumeration: &Enum) -> Stated {
        self.state_impls(&enumeration.impls);
        self.state_defaults(&enumeration.generics)?;
        let generic = self.generic(&enumeration.generics)?;
        let mut variants: Vec<ItemId> = enumeration.variants.iter().map(|id| self.id.mentions(*id)).collect();
        variants.retain(|id| !self.api.is_internal(*id));
        let has_internal_variants = variants.len() < enumeration.variants.len();
        let mut units = Vec::new();
        for id in variants.iter().copied() {
            let path = format!("{}::{}", self.path, self.api.name(id));
            let fields = match &self.variant(id).kind {
                VariantKind::Plain if self.may_grow(id) => Fields::Positional(&[]),
                VariantKind::Plain => {
                    units.push(id);
                    continue;
                }
                VariantKind::Tuple(fields) => Fields::Positional(fields),
                VariantKind::Struct { fields, .. } => Fields::Named { public: fields, has_private: false },
            };
            self.attempt(|subject| subject.state_fields(&generic, id, &path, &fields));
        }
        if units == variants && !has_internal_variants {
            self.state_discriminants(&variants);
        } else if !units.is_empty() {
            self.state_variants("unit_variants", &generic, &units);
        }
        if !self.may_grow(self.id) && !has_internal_variants {
            self.state_variants("all_variants", &generic, &variants);
        }
        Ok(())
    }

    fn state_variants(&mut self, assertion: &str, generic: &Generic, variants: &[ItemId]) {
        let names: Vec<&str> = variants.iter().map(|id| self.api.name(*id)).collect();
        self.state(assertion, &format!("{}, {}: {}", generic.header(), self.path, names.join(", ")));
    }

    fn state_discriminants(&mut self, variants: &[ItemId]) {
        let mut next: i128 = 0;
        let mut numbered = Vec::new();
        for id in variants.iter().copied() {
            let explicit = self.variant(id).discriminant.as_ref();
            let number = explicit.map_or(next, |explicit| explicit.value.parse().expect("rustdoc has evaluated it"));
            numbered.push(format!("{} = {number}", self.api.name(id)));
            next = number + 1;
        }
        self.state("discriminants", &format!("{}: {}", self.path, numbered.join(", ")));
    }

    /// States the fields of the struct or variant `id`, whose pattern begins with `path`.
    fn state_fields(&mut self, generic: &Generic, id: ItemId, path: &str, fields: &Fields<'_>) -> Stated {
        let mut patterns = Vec::new();
        let mut bindings: Vec<(String, Id)> = Vec::new();
        let is_public = |field: &Id| !self.api.is_internal(id.mentions(*field));
        let is_complete = !self.may_grow(id)
            && match fields {
                Fields::Positional(fields) => fields.iter().all(|field| field.as_ref().is_some_and(is_public)),
                Fields::Named { public, has_private } => !has_private && public.iter().all(is_public),
            };
        match fields {
            Fields::Positional(fields) => {
                for ((position, field), letter) in fields.iter().enumerate().zip('a'..) {
                    let Some(field) = field.filter(is_public) else { continue };
                    patterns.push(if is_complete { letter.into() } else { format!("{position}: {letter}") });
                    bindings.push((letter.into(), field));
                }
            }
            Fields::Named { public, .. } => {
                for field in public.iter().copied().filter(is_public) {
                    let name = self.api.name(id.mentions(field));
                    patterns.push(name.into());
                    bindings.push((name.into(), field));
                }
            }
        }
        let pattern = match fields {
            _ if !is_complete && bindings.is_empty() && id == self.id => return Ok(()),
            _ if !is_complete => format!("{path} {{ {} }}", [patterns, vec!["..".into()]].concat().join(", ")),
            Fields::Positional(_) => format!("{path}({})", patterns.join(", ")),
            Fields::Named { .. } => format!("{path} {{ {} }}", patterns.join(", ")),
        };
        let mut arguments = vec![generic.header(), pattern];
        for (name, field) in bindings {
            let ItemEnum::StructField(type_) = &self.api.item(id.mentions(field)).inner else {
                panic!("{name} is no field")
            };
            arguments.push(format!(
                "{name}: {}",
                self.writer().with_self(&generic.name).with_placeholder("_").type_(type_)?
            ));
        }
        self.state("fields", &arguments.join(", "));
        Ok(())
    }

    /// Programs may leave out the parameters that have defaults.
    fn state_defaults(&mut self, generics: &Generics) -> Stated {
        let mut required = Generics { params: Vec::new(), where_predicates: Vec::new() };
        let mut defaults = Vec::new();
        for parameter in &generics.params {
            match &parameter.kind {
                GenericParamDefKind::Type { default: Some(default), .. } => {
                    defaults.push(self.writer().type_(default)?)
                }
                _ => required.params.push(parameter.clone()),
            }
        }
        if !defaults.is_empty() {
            let short = self.generic(&required)?;
            let arguments = angled(&[short.parameters.names(), defaults].concat());
            let types = format!("({}, {}{arguments})", short.name, self.path);
            self.state("same_type", &short.parameters.around(&types));
        }
        Ok(())
    }

    fn generic(&self, generics: &Generics) -> Result<Generic, Unnameable> {
        let parameters = self.writer().parameters(generics)?;
        Ok(Generic { name: format!("{}{}", self.path, angled(&parameters.names())), parameters })
    }

    fn variant(&self, id: ItemId) -> &'a Variant {
        let ItemEnum::Variant(variant) = &self.api.item(id).inner else {
            panic!("{} has an item that is no variant", self.path)
        };
        variant
    }

    fn may_grow(&self, id: ItemId) -> bool {
        self.api.item(id).attrs.contains(&Attribute::NonExhaustive)
    }
}
