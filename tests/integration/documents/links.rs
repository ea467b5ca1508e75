//! Checks the links of all Markdown files, and the source files that the guides name. Links to other sites are not checked.

use super::{lines, root};
use std::fs;
use std::path::{Path, PathBuf};

/// The documents whose paths in backticks must exist. Decision records may name files that have moved since.
const GUIDES: [&str; 4] = ["README.md", "CONTRIBUTING.md", "SECURITY.md", "docs/ARCHITECTURE.md"];

/// Returns the Markdown files below `directory`, without hidden directories and those of builds.
fn documents(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), entry.file_name());
        let is_ours =
            !name.as_encoded_bytes().starts_with(b".") && name != "target" && !path.join("CACHEDIR.TAG").exists();
        if entry.file_type().unwrap().is_dir() && is_ours {
            found.extend(documents(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    found
}

/// Returns the lines outside of code blocks.
fn prose(markdown: &str) -> impl Iterator<Item = &str> {
    lines(markdown).filter_map(|(language, line)| language.is_none().then_some(line))
}

/// Returns the targets of the links and images.
fn targets(markdown: &str) -> impl Iterator<Item = &str> {
    prose(markdown).flat_map(|line| line.split("](").skip(1)).filter_map(|rest| Some(rest.split_once(')')?.0))
}

/// Returns the anchors that GitHub gives to the headings.
fn anchors(markdown: &str) -> impl Iterator<Item = String> {
    prose(markdown).filter(|line| line.starts_with('#')).map(|heading| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.chars().filter(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_')).collect()
    })
}

fn resolves(document: &Path, target: &str) -> bool {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = if file.is_empty() { document.to_owned() } else { document.parent().unwrap().join(file) };
    match anchor {
        "" => path.exists(),
        _ => fs::read_to_string(path).is_ok_and(|text| anchors(&text).any(|found| found == anchor)),
    }
}

#[test]
fn the_links_between_documents_resolve() {
    let (mut checked, mut broken) = (0, Vec::new());
    for document in documents(&root()) {
        for target in targets(&fs::read_to_string(&document).unwrap()).filter(|target| !target.contains("://")) {
            checked += 1;
            if !resolves(&document, target) {
                broken.push(format!("{}: {target}", document.display()));
            }
        }
    }
    assert!(checked > 0 && broken.is_empty(), "{broken:#?}");

    let readme = root().join("README.md");
    assert!(!resolves(&readme, "docs/absent.md") && !resolves(&readme, "docs/REFERENCE.md#absent"));
}

#[test]
fn the_source_files_that_the_guides_name_exist() {
    let mut missing = Vec::new();
    for guide in GUIDES {
        let text = fs::read_to_string(root().join(guide)).unwrap();
        let quoted = prose(&text).flat_map(|line| line.split('`').skip(1).step_by(2));
        let paths = quoted.filter(|code| !code.contains(' ') && code.contains('/'));
        let ours = paths.filter(|path| path.contains("/src/") || path.starts_with("scripts/") || path.ends_with(".rs"));
        missing.extend(ours.filter(|path| !root().join(path).exists()).map(|path| format!("{guide}: {path}")));
    }
    assert!(missing.is_empty(), "{missing:#?}");
}
