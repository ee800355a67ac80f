//! The changelog, the recorded surfaces and the manuals agree on the releases.

use std::fs;
use std::path::{Path, PathBuf};

use crate::root;

fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|problem| panic!("{}: {problem}", path.display()))
}

/// A release, as its heading in the changelog names it.
struct Release {
    number: String,
    commit: String,
}

impl Release {
    fn all() -> Vec<Self> {
        let parse = |line: &str| {
            let (number, commit) = line.strip_prefix("## ")?.strip_suffix("`)")?.split_once(" (commit `")?;
            Some(Self { number: number.into(), commit: commit.into() })
        };
        let all: Vec<Self> = read("CHANGELOG.md").lines().filter_map(parse).collect();
        assert!(all.len() >= 3, "the headings of the changelog have another form");
        all
    }

    fn surface(&self) -> String {
        read(format!("tests/surface/releases/{}.rs.in", self.number))
    }
}

#[test]
fn the_changelog_has_a_section_for_this_version() {
    assert!(read("CHANGELOG.md").contains(concat!("\n## ", env!("CARGO_PKG_VERSION"), " (")));
}

#[test]
fn the_surface_of_each_release_is_compiled() {
    let library = read("tests/surface/src/lib.rs");
    for Release { number, .. } in Release::all() {
        assert!(library.contains(&format!("\ninclude!(\"../releases/{number}.rs.in\");")), "{number} is not included");
    }
}

/// The beginning of the BLAKE3 digest of each release's surface.
const DIGESTS: &[(&str, &str)] = &[
    ("0.1.0", "d4a35320108ca69c"),
    ("0.1.1", "10325af970c4637b"),
    ("0.1.2", "c7218a24bff86484"),
    ("0.1.3", "6ce2cf536f72d336"),
    ("0.1.4", "e25c16c3fde58cc7"),
    ("0.1.5", "08a4539a0e62a97c"),
    ("0.1.6", "4867eaf9920693b9"),
];

/// The compiler suggests edits to these files when the product breaks them.
#[test]
fn the_surface_of_a_release_never_changes() {
    for release in Release::all() {
        let digest = blake3::hash(release.surface().as_bytes()).to_hex();
        let recorded = (&*release.number, &digest[..16]);
        assert!(DIGESTS.contains(&recorded), "{recorded:?} is new or was edited");
    }
}

#[test]
fn a_statement_is_only_given_up_for_a_change_that_the_manual_lists() {
    let manual = read("EARLIER-UPGRADES.md");
    let (_, changes) = manual.split_once("\n## Source changes before 0.1.3").expect("the section exists");
    for release in Release::all() {
        // The first line is the header.
        for line in release.surface().lines().skip(1).filter(|line| line.starts_with("//")) {
            let statement =
                ["// Broken by 0.1.1: ", "// Broken by 0.1.2: "].iter().find_map(|by| line.strip_prefix(by));
            let statement = statement.unwrap_or_else(|| panic!("fix the product instead of: {line}"));
            let subject = statement.split("::").find(|segment| segment.starts_with(char::is_uppercase));
            let name = subject.and_then(|subject| subject.split(|letter: char| !letter.is_alphanumeric()).next());
            assert!(name.is_some_and(|name| changes.contains(&format!("{name}`"))), "the manual lacks {line}");
        }
    }
}

#[test]
fn manuals_name_releases_by_their_numbers() {
    let pages = fs::read_dir(root().join("docs")).expect("the folder exists").flatten().map(|entry| entry.path());
    let pages = pages.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let others =
        ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "SECURITY.md", "EARLIER-UPGRADES.md", "sim/README.md"]
            .map(PathBuf::from);
    let releases = Release::all();
    let packages = [
        "membership",
        "ring",
        "forwarder",
        "node",
        "node/proto",
        "node/runtime",
        "node/work",
        "node/values",
        "node/redis",
    ];
    let designs = packages.map(|package| Path::new(package).join("DESIGN.md"));
    for page in pages.chain(others).chain(designs) {
        let text = read(&page);
        for Release { number, commit } in &releases {
            assert!(!text.contains(commit), "{} says {commit} instead of {number}", page.display());
        }
    }
}
