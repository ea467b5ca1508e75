//! Checks the links of all Markdown files, and the source files that they name. Links to other
//! sites are not checked.

use super::{lines, root};
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the Markdown files below `directory`. Skips hidden and build directories.
fn documents(directory: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();

    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = entry.path();
        let name = entry.file_name();
        let is_hidden = name.as_encoded_bytes().starts_with(b".");
        let is_source = !is_hidden && name != "target" && !path.join("CACHEDIR.TAG").exists();

        if entry.file_type().unwrap().is_dir() && is_source {
            paths.extend(documents(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            paths.push(path);
        }
    }

    paths
}

/// Returns the lines outside of code blocks.
fn prose(markdown: &str) -> impl Iterator<Item = &str> {
    lines(markdown).filter(|(language, _)| language.is_none()).map(|(_, line)| line)
}

/// Returns the targets of the links and images.
fn targets(markdown: &str) -> impl Iterator<Item = &str> {
    // A link has the form `[text](target)`.
    prose(markdown)
        .flat_map(|line| line.split("](").skip(1))
        .filter_map(|rest| Some(rest.split_once(')')?.0))
}

/// Returns the anchors that GitHub gives to the headings.
fn anchors(markdown: &str) -> impl Iterator<Item = String> {
    prose(markdown).filter(|line| line.starts_with('#')).map(|heading| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words
            .chars()
            .filter(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'))
            .collect()
    })
}

/// Returns true if a link in `document` leads to an existing file, and to its heading if it names
/// one.
fn resolves(document: &Path, target: &str) -> bool {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path =
        if file.is_empty() { document.to_owned() } else { document.parent().unwrap().join(file) };

    match anchor {
        "" => path.exists(),
        _ => fs::read_to_string(path)
            .is_ok_and(|text| anchors(&text).any(|heading| heading == anchor)),
    }
}

#[test]
fn the_links_between_documents_resolve() {
    let mut link_count = 0;
    let mut broken_links = Vec::new();
    for document in documents(&root()) {
        for target in targets(&fs::read_to_string(&document).unwrap())
            .filter(|target| !target.contains("://"))
        {
            link_count += 1;
            if !resolves(&document, target) {
                broken_links.push(format!("{}: {target}", document.display()));
            }
        }
    }
    assert!(link_count > 0 && broken_links.is_empty(), "{broken_links:#?}");

    // Make sure that the check itself detects a missing file and a missing heading.
    let readme = root().join("README.md");
    assert!(
        !resolves(&readme, "docs/absent.md")
            && !resolves(&readme, "docs/reference/settings.md#absent")
    );
}

/// mdBook silently leaves out any page that `SUMMARY.md` does not list.
#[test]
fn the_table_of_contents_lists_exactly_the_pages_for_users() {
    let directory = root().join("docs");
    let summary_path = directory.join("SUMMARY.md");
    let summary = fs::read_to_string(&summary_path).unwrap();
    let listed_pages: Vec<_> = targets(&summary).map(|target| directory.join(target)).collect();
    let is_for_users = |page: &PathBuf| !page.starts_with(directory.join("internals"));
    assert!(listed_pages.iter().all(is_for_users), "docs/SUMMARY.md lists a page for contributors");

    let mut unlisted_pages = documents(&directory);
    unlisted_pages.retain(is_for_users);
    unlisted_pages.retain(|page| *page != summary_path && !listed_pages.contains(page));

    assert!(unlisted_pages.is_empty(), "add these to docs/SUMMARY.md: {unlisted_pages:#?}");
}

#[test]
fn the_source_files_that_the_documents_name_exist() {
    let mut missing_paths = Vec::new();
    let root_pages = ["README.md", "CONTRIBUTING.md"].map(|name| root().join(name));
    for document in documents(&root().join("docs")).into_iter().chain(root_pages) {
        let text = fs::read_to_string(&document).unwrap();
        // After splitting at backticks, every second piece is inline code.
        let code_spans = prose(&text).flat_map(|line| line.split('`').skip(1).step_by(2));
        let paths = code_spans.filter(|code| !code.contains(' ') && code.contains('/'));
        let source_paths = paths.filter(|path| {
            path.contains("/src/") || path.starts_with("scripts/") || path.ends_with(".rs")
        });
        missing_paths.extend(
            source_paths
                .filter(|path| !root().join(path).exists())
                .map(|path| format!("{}: {path}", document.display())),
        );
    }

    assert!(missing_paths.is_empty(), "{missing_paths:#?}");
}
