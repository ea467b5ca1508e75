//! Tells the user which attributes a copy left out, and how to keep them.

use crate::view::output::note;
use crate::view::table::count;
use dfs_client::report::Omissions;

/// Prints a line for each remedy. `is_archive` is true if the command had `--archive`.
pub fn note_omissions(omissions: Omissions, is_archive: bool) {
    let Omissions {
        owners,
        acls,
        extended_attributes,
        privileges,
        directory_modes,
        unsupported,
        hard_links,
    } = omissions;

    note_left_out(
        &[("owners", owners), ("ACLs", acls), ("extended attributes", extended_attributes)],
        if is_archive { "only root can set them" } else { "--archive keeps them" },
    );
    note_left_out(
        &[("set-ID bits or privileged attributes", privileges)],
        "they need --archive, and --privileged in a local target",
    );
    note_left_out(
        &[("unsupported attributes", unsupported)],
        "only POSIX ACLs, user.*, security.* and trusted.* with UTF-8 names can be kept",
    );
    note_left_out(
        &[("hard links", hard_links)],
        "the target could not link them, and has separate files",
    );

    if directory_modes > 0 {
        let directories =
            count(directory_modes, "existing directory is", "existing directories are");
        note(format_args!(
            "{directories} more permissive than in the source; check who has access"
        ));
    }
}

/// Prints the kinds of attributes that at least one path has lost.
fn note_left_out(paths_by_kind: &[(&str, u64)], remedy: &str) {
    let phrases: Vec<_> = paths_by_kind
        .iter()
        .filter(|(_, paths)| *paths > 0)
        .map(|(kind, paths)| format!("{kind} of {}", count(*paths, "path", "paths")))
        .collect();

    if !phrases.is_empty() {
        note(format_args!("left out: {}; {remedy}", phrases.join(", ")));
    }
}
