//! Compiles only if programs written against any release still compile.
//!
//! Each file in `releases` states what one release added: every public path, signature, field, variant and trait, by the features
//! that offer it. The statements use public paths only, so code may move between modules and packages.
//!
//! **If a line fails, mend the product**, not the line: `compat.rs` keeps old names, and a frozen type gets a new one beside it. The
//! lines that begin with `// Broken by` were broken by a release before this check existed. CHANGELOG.md tells users of each.
//!
//! It does not notice a changed value of a constant, nor an argument that becomes generic, which can leave a caller's types ambiguous.
//!
//! The package `recorder` writes the files, once for each release.

#![allow(
    unused,
    deprecated,
    irrefutable_let_patterns,
    clippy::all,
    reason = "the statements are generated, and never run"
)]
#![deny(ambiguous_glob_imports)]

#[macro_use]
mod assertions;

include!("../releases/0.1.0.rs.in");
include!("../releases/0.1.1.rs.in");
include!("../releases/0.1.2.rs.in");
include!("../releases/0.1.3.rs.in");
include!("../releases/0.1.4.rs.in");
include!("../releases/0.1.5.rs.in");
include!("../releases/0.1.6.rs.in");
