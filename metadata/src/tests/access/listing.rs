//! Listings for a user who lacks the list right on the directory.

use super::*;

/// Lists one directory level as `user`.
fn level(machine: &Machine, user: &str, prefix: &str) -> Result<Vec<ListEntry>, Refusal> {
    let request = ListLevel { start: InodeId::ROOT, prefix: prefix.into(), after: None, limit: 99 };
    Ok(machine.query_as(user, |access| crate::list_level(access, &request))?.entries)
}

/// A user sees the ancestors of a granted directory, but without their counts, times or other
/// entries.
#[test]
fn the_way_to_a_grant_shows_as_bare_directories() {
    let (mut machine, _) = with_homes();
    machine.upload("home/notes", 0);
    machine.upload("top", 0);

    let id = machine.inode("home");
    let parent = InodeId::ROOT;
    let epoch = FileTime::default();
    let bare = ListEntry::Directory(DirectoryInfo {
        snapshot: Default::default(),
        past_settings: Default::default(),
        inode: id,
        parent,
        name: name("home"),
        entries: 0,
        subdirectories: 0,
        is_kept: true,
        attributes: epoch.into(),
        created: epoch,
        changed: epoch,
        extended: ExtendedAttributes::default(),
    });

    assert_eq!(level(&machine, "alice", ""), Ok(vec![bare.clone()]));
    assert_eq!(
        machine
            .query_as("alice", |access| crate::find_entry(access, &by_name("home")))
            .unwrap()
            .entry,
        Some(bare)
    );
    assert_eq!(
        level(&machine, "alice", "home/"),
        Ok(vec![ListEntry::Directory(machine.directory("home/alice"))])
    );
    assert_eq!(level(&machine, "alice", "home/m"), Ok(vec![]));

    for hidden in ["home/mallory", "home/nobody"] {
        assert_eq!(
            level(&machine, "alice", &format!("{hidden}/")),
            denied("alice", Right::List, hidden)
        );
    }
    assert_eq!(level(&machine, "stranger", ""), denied("stranger", Right::List, ""));

    // A mount addresses a name by its parent's id. Alice can see `home`, but may not write there.
    let make = MakeDirectory {
        path: FilePath::in_directory(id, name("new")),
        attributes: START.into(),
        is_exclusive: true,
    };
    let result = machine.as_user("alice", |machine| machine.once(make));
    assert_eq!(result, denied("alice", Right::Write, &format!("#{id}/new")));
}

#[test]
fn the_trash_and_the_uploads_of_several_grants_are_listed_page_by_page() {
    let (mut machine, _) = with_homes();
    // Each directory gets one deleted file and one open upload. Alice may list three of the five.
    for (nonce, directory) in (1..).zip(["a", "b", "c", "home/alice", "home/mallory"]) {
        machine.share(
            directory,
            if ["b", "home/mallory"].contains(&directory) { "mallory" } else { "alice" },
            "list",
        );
        machine.upload(&format!("{directory}/gone"), 0);
        machine.remove(&format!("{directory}/gone"));
        machine.open(nonce, &format!("{directory}/open"));
    }

    machine.user = "alice";
    for limit in [1, 99] {
        let deleted_names: Vec<_> =
            machine.deleted("", limit).iter().map(|item| item.entry.text()).collect();
        assert_eq!(deleted_names, ["a/gone", "c/gone", "home/alice/gone"]);

        let mut request = ListUploads { prefix: "".into(), after: None, limit };
        let mut upload_names = Vec::new();
        loop {
            let page = crate::list_uploads(&machine.access(), &request).unwrap();
            request.after = page.uploads.last().map(|last| (last.name.clone(), last.blob));
            upload_names.extend(page.uploads.iter().map(|upload| upload.name.to_string()));
            if !page.more {
                break;
            }
        }
        assert_eq!(upload_names, ["a/open", "c/open", "home/alice/open"]);
    }
}
