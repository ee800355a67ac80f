//! The macros that the files in `releases` consist of. Each becomes code that compiles only if its statement is true.
//!
//! Generic parameters stand in the first brackets, and their bounds in those after `where`. Values pass through a tuple of
//! one, because Rust coerces nothing inside a tuple: a `&Vec<u8>` does not pass for a `&[u8]`.

#![allow(unused_macros, reason = "the features decide which statements are compiled")]

/// The paths exist, and all name the same item.
macro_rules! paths {
    ($first:path $(, $other:path)*) => {
        use $first as _;
        $(const _: () = {
            mod first { pub use $first as Item; }
            mod other { pub use $other as Item; }
            // Two globs may bring in the same name only if it is the same item. The crate has to deny `ambiguous_glob_imports`.
            use first::*;
            use other::*;
            use Item as _;
        };)*
    };
}

/// The function can be called with these arguments, and returns this type.
macro_rules! signature {
    (async fn $([$($generics:tt)*])? ($($name:ident: $input:ty),*) -> $output:ty where [$($bounds:tt)*] = $callee:expr) => {
        const _: () = {
            async fn check<$($($generics)*)?>($($name: $input),*) -> ($output,) where $($bounds)* {
                let result = ($callee($($name),*).await,);
                result
            }
        };
    };
    (const fn $([$($generics:tt)*])? ($($name:ident: $input:ty),*) -> $output:ty where [$($bounds:tt)*] = $callee:expr) => {
        const _: () = {
            const fn check<$($($generics)*)?>($($name: $input),*) -> ($output,) where $($bounds)* {
                let result = ($callee($($name),*),);
                result
            }
        };
    };
    (fn $([$($generics:tt)*])? ($($name:ident: $input:ty),*) -> $output:ty where [$($bounds:tt)*] = $callee:expr) => {
        const _: () = {
            fn check<$($($generics)*)?>($($name: $input),*) -> ($output,) where $($bounds)* {
                let result = ($callee($($name),*),);
                result
            }
        };
    };
}

/// The future or the `impl Trait` that the function returns has this auto trait, which its signature does not show.
macro_rules! returns {
    ($auto:ident, fn $([$($generics:tt)*])? ($($name:ident: $input:ty),*) where [$($bounds:tt)*] = $callee:expr) => {
        const _: () = {
            fn require(_: impl $auto) {}
            fn check<$($($generics)*)?>($($name: $input),*) where $($bounds)* {
                require($callee($($name),*));
            }
        };
    };
}

/// The constant has this type.
macro_rules! constant {
    ($([$($generics:tt)*])? ($constant:expr): $type:ty where [$($bounds:tt)*]) => {
        const _: () = {
            const fn check<$($($generics)*)?>() -> ($type,) where $($bounds)* {
                let value = ($constant,);
                value
            }
        };
    };
}

/// The two are one type.
macro_rules! same_type {
    ($([$($generics:tt)*])? ($one:ty, $other:ty) where [$($bounds:tt)*]) => {
        const _: () = {
            fn check<$($($generics)*)?>(one: std::marker::PhantomData<$one>) -> std::marker::PhantomData<$other>
            where $($bounds)* {
                one
            }
        };
    };
}

/// The struct or variant matches this pattern, and the fields have these types. A pattern without `..` forbids further fields.
/// The fields are moved out, which a new `impl Drop` would forbid.
macro_rules! fields {
    ($([$($generics:tt)*])? ($type:ty) where [$($bounds:tt)*], $pattern:pat $(, $field:ident: $field_type:ty)*) => {
        const _: () = {
            fn check<$($($generics)*)?>(value: $type) where $($bounds)* {
                if let $pattern = value {
                    let found = ($($field,)*);
                    let _: ($($field_type,)*) = found;
                }
            }
        };
    };
}

/// The enum has these variants, and a `match` needs no others.
macro_rules! all_variants {
    ($([$($generics:tt)*])? ($type:ty) where [$($bounds:tt)*], $enum:path: $($variant:ident),*) => {
        const _: () = {
            use $enum as Enum;
            fn check<$($($generics)*)?>(value: &$type) where $($bounds)* {
                match *value { $(Enum::$variant { .. } => {})* }
            }
        };
    };
}

/// The enum has these variants without fields.
macro_rules! unit_variants {
    ($([$($generics:tt)*])? ($type:ty) where [$($bounds:tt)*], $enum:path: $($variant:ident),*) => {
        const _: () = {
            use $enum as Enum;
            fn check<$($($generics)*)?>() -> Vec<$type> where $($bounds)* {
                vec![$(Enum::$variant),*]
            }
        };
    };
}

/// A cast turns the variants into these numbers.
macro_rules! discriminants {
    ($enum:path: $($variant:ident = $number:literal),*) => {
        const _: () = {
            use $enum as Enum;
            $(assert!(Enum::$variant as i128 == $number);)*
        };
    };
}

/// The type implements these traits.
macro_rules! implements {
    ($([$($generics:tt)*])? ($type:ty) where [$($bounds:tt)*]: $($traits:tt)*) => {
        const _: () = {
            fn check<'value, $($($generics)*)?>(value: &'value $type) -> &'value (impl ?Sized + $($traits)*) where $($bounds)* {
                value
            }
        };
    };
}

/// A type with these supertraits, and no others, can implement the trait with these methods.
macro_rules! implementable {
    ($trait:path: [$($supertraits:tt)*] { $($methods:tt)* }) => {
        const _: () = {
            /// It has the traits of `Program`. Methods may leave their work to `Inner`.
            #[derive(Debug)]
            struct Own<Program, Inner>(Program, std::marker::PhantomData<fn() -> Inner>);
            impl<Program: ToOwned, Inner> Clone for Own<Program, Inner> {
                fn clone(&self) -> Self { loop {} }
            }
            impl<Program: $($supertraits)*, Inner: $trait + std::fmt::Debug + 'static> $trait for Own<Program, Inner> {
                $($methods)*
            }
        };
    };
}
