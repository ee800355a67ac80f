//! Checks that the links between the Markdown pages lead to files and headings that exist.

use std::fs;
use std::path::{Path, PathBuf};

use crate::root;

fn pages(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(folder).expect("the folder can be read").flatten().map(|entry| entry.path()) {
        let is_skipped = [".git", ".venv", "target", "node_modules"].iter().any(|name| path.ends_with(name));
        if path.is_dir() && !is_skipped {
            found.extend(pages(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    found
}

/// The text of a page without its code blocks.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).expect("the page is text").split("```").step_by(2).collect()
}

/// The anchor that GitHub gives to a heading.
fn anchor_of(heading: &str) -> String {
    let mut anchor = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    anchor.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
    anchor
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let has_heading = || prose(&target).lines().any(|line| line.starts_with('#') && anchor_of(line) == anchor);
    target.exists() && (anchor.is_empty() || has_heading())
}

#[test]
fn all_links_between_pages_resolve() {
    let mut broken = Vec::new();
    for page in pages(&root()) {
        let text = prose(&page);
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://") && !resolves(&page, link)) {
            broken.push(format!("{}: {link}", page.display()));
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_contents_of_the_manual_list_each_page() {
    const LISTS: [&str; 2] = ["README.md", "SUMMARY.md"];
    let docs = root().join("docs");
    for list in LISTS {
        let contents = prose(&docs.join(list));
        for page in pages(&docs).iter().filter(|page| !LISTS.iter().any(|list| page.ends_with(list))) {
            let name = page.file_name().expect("it is a file").display();
            assert!(contents.contains(&format!("]({name})")), "docs/{list} lacks {name}");
        }
    }
}
