//! Statements about functions and methods.

use rustdoc_types::{Function, Type};

use super::{Stated, Subject};
use crate::syntax::{Parameters, Unnameable, Writer, Written, angled, each};

/// The name for the lifetime of `&self`. Outside of an `impl`, results do not borrow from it unless they say so.
const RECEIVER_LIFETIME: &str = "'this";

/// The auto traits that programs ask of futures and iterators.
const AUTO_TRAITS: [&str; 3] = ["Send", "Sync", "Unpin"];

/// The `impl` or trait that a method belongs to.
pub(super) struct Owner {
    pub(super) self_type: String,
    pub(super) parameters: Parameters,
}

impl Subject<'_> {
    pub(super) fn state_function(&mut self, path: &str, function: &Function, owner: Option<&Owner>) -> Stated {
        let writer = self.writer().with_self(owner.map_or("Self", |owner| &owner.self_type));
        let own = writer.parameters(&function.generics)?;
        let callee = if own.types.is_empty() { path.into() } else { format!("{path}::{}", angled(&own.types)) };
        let mut parameters = owner.map_or(own.clone(), |owner| owner.parameters.and(&own));
        let borrowed = receiver_lifetime(function);
        if borrowed == Some(RECEIVER_LIFETIME) {
            parameters.lifetimes.push(RECEIVER_LIFETIME.into());
        }

        let qualifier = match &function.header {
            header if header.is_async => "async fn",
            header if header.is_const => "const fn",
            _ => "fn",
        };
        let output =
            writer.with_elided(borrowed).with_placeholder("impl Sized").output(function.sig.output.as_ref())?;
        let signature = format!("({}) -> {output}", inputs(writer, function)?);
        self.state("signature", &format!("{qualifier} {} = {callee}", parameters.around(&signature)));

        if function.header.is_async || matches!(function.sig.output, Some(Type::ImplTrait(_))) {
            // A result can only be as thread-safe as the arguments that it keeps.
            let inputs = inputs(writer.with_extra_bounds(" + Send + Sync"), function)?;
            let thread_safe: Vec<String> = parameters.types.iter().map(|name| format!("{name}: Send + Sync")).collect();
            parameters.bounds.extend(thread_safe);
            for auto_trait in AUTO_TRAITS {
                self.state(
                    "returns",
                    &format!("{auto_trait}, fn {} = {callee}", parameters.around(&format!("({inputs})"))),
                );
            }
        }
        Ok(())
    }
}

/// The lifetime of the receiver, if that is a reference.
fn receiver_lifetime(function: &Function) -> Option<&str> {
    match function.sig.inputs.first()? {
        (name, Type::BorrowedRef { lifetime, .. }) if name == "self" => {
            Some(lifetime.as_deref().unwrap_or(RECEIVER_LIFETIME))
        }
        _ => None,
    }
}

/// The arguments are named `a`, `b` and so on, so that a renamed one does not make a new statement.
fn inputs(writer: Writer<'_>, function: &Function) -> Written {
    let inputs = each(function.sig.inputs.iter().zip('a'..), |((name, type_), letter)| {
        let elided = if name == "self" { receiver_lifetime(function) } else { None };
        Ok(format!("{letter}: {}", writer.with_elided(elided).type_(type_)?))
    })?;
    Ok(inputs.join(", "))
}

/// The method as a program would write it in its own `impl` of the trait.
pub(super) fn implementation(writer: Writer<'_>, name: &str, function: &Function) -> Result<String, Unnameable> {
    let parameters = writer.parameters(&function.generics)?;
    let inputs = each(&function.sig.inputs, |(name, type_)| {
        let pattern = if name == "self" { "self" } else { "_" };
        Ok(format!("{pattern}: {}", writer.type_(type_)?))
    })?;
    let generics = angled(&parameters.names());
    let output = writer.output(function.sig.output.as_ref())?;
    let bounds = parameters.bounds.join(", ");
    let body = match function.sig.output {
        // A body that never returns does not pass for an `impl Trait`.
        Some(Type::ImplTrait(_)) => format!("Inner::{name}({})", vec!["loop {}"; inputs.len()].join(", ")),
        _ => "loop {}".into(),
    };
    Ok(format!("fn {name}{generics}({}) -> {output} where {bounds} {{ {body} }}", inputs.join(", ")))
}
