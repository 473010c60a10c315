//! Checks the size of the documents, the book's table of contents, and the pages that code and
//! messages cite. `cargo xtask test lint` checks the links of Markdown.

use std::fs;
use std::path::PathBuf;

use crate::{assert_none, files_below, root, text};

const README_LINES_MAX: usize = 150;
/// Two printed pages.
const SECURITY_WORDS_MAX: usize = 1200;
/// Guides and internals together stay below this, so new text has to replace old text.
const WORDS_LIMIT: usize = 34_000;

#[test]
fn the_readme_is_short() {
    let lines = text(&root().join("README.md")).lines().count();
    assert!(
        lines <= README_LINES_MAX,
        "README.md has {lines} lines; the limit is {README_LINES_MAX}"
    );
}

#[test]
fn the_security_page_is_short() {
    let words = text(&root().join("SECURITY.md")).split_whitespace().count();
    assert!(
        words <= SECURITY_WORDS_MAX,
        "SECURITY.md has {words} words; fix a limit instead of adding one"
    );
}

#[test]
fn guides_and_internals_are_short() {
    let pages = pages_below("docs/guide").chain(pages_below("docs/internals"));
    let words: usize = pages
        .map(|page| text(&page).split_whitespace().count())
        .sum();
    assert!(
        words < WORDS_LIMIT,
        "guides and internals have {words} words; stay below {WORDS_LIMIT}"
    );
}

#[test]
fn every_page_is_in_the_book() {
    let summary = text(&root().join("docs/SUMMARY.md"));
    let mut wrong = Vec::new();
    for page in pages_below("docs").filter(|page| !page.ends_with("SUMMARY.md")) {
        let name = page.strip_prefix(root().join("docs")).unwrap().display();
        if !summary.contains(&format!("]({name})")) {
            wrong.push(format!("docs/SUMMARY.md lacks {name}"));
        }
    }
    assert_none(&wrong);
}

#[test]
fn every_cited_page_exists() {
    let mut checked = 0;
    let mut wrong = Vec::new();
    // Frozen samples and the fuzzers' inputs cite the pages of their time, and the list of
    // applications those of other projects.
    let exempt = [
        "tests/compatibility",
        "tests/fuzz/corpus",
        "addons/work/compose/applications.txt",
    ];
    let exempt = exempt.map(|path| root().join(path));
    for file in files_below(root())
        .iter()
        .filter(|file| !exempt.iter().any(|path| file.starts_with(path)))
    {
        let Ok(content) = fs::read_to_string(file) else {
            continue;
        };
        for page in cited_pages(&content) {
            checked += 1;
            if !root().join(page).is_file() {
                wrong.push(format!(
                    "{} cites {page}, which does not exist",
                    file.display()
                ));
            }
        }
    }
    assert_none(&wrong);
    assert!(checked > 50, "only {checked} citations were found");
}

fn pages_below(folder: &str) -> impl Iterator<Item = PathBuf> {
    let files = files_below(&root().join(folder)).into_iter();
    files.filter(|file| file.extension().is_some_and(|extension| extension == "md"))
}

/// The paths of Markdown files in `docs` and `addons` that a text contains.
fn cited_pages(content: &str) -> impl Iterator<Item = &str> {
    content.match_indices(".md").filter_map(|(end, extension)| {
        let before =
            content[..end].trim_end_matches(|c: char| c.is_alphanumeric() || "/-_".contains(c));
        let path = &content[before.len()..end + extension.len()];
        Some(&path[path.find("docs/").or(path.find("addons/"))?..])
    })
}
