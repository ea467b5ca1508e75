//! Checks a log entry's effect on leases against the results of all reads before and after it.
//!
//! The random tests of names, rights, objects and snapshots each check the end of their logs here.

use super::*;
use dfs_core::wire::metadata::DirectoryName;

/// Checks the last `count` entries of a machine whose state comes only from its log.
pub fn check_last_entries(machine: &Machine, count: usize) {
    let mut state = Memory::default();
    for (index, entry) in machine.log.iter().enumerate() {
        if machine.log.len() - index <= count {
            check_entry(&state, entry);
        }
        state.write(apply(&state, entry).unwrap().changes);
    }
}

fn check_entry(state: &Memory, entry: &Entry) {
    let (applied, change) = apply_tracked(state, entry).unwrap();
    assert_eq!(applied, apply(state, entry).unwrap());
    if applied.outcome.is_err() {
        assert!(change.invalidations.is_empty() && change.rows.is_empty(), "{entry}");
        return;
    }

    // Compare states of the same time, because deleted files expire without any row changing.
    let tick = Entry::new(entry.time, entry.leadership, Caller::Cluster, Tick);
    let mut before = state.clone();
    before.write(apply(state, &tick).unwrap().changes);
    let mut after = state.clone();
    after.write(applied.changes);

    let users = USERS.range(..).keys(&before, usize::MAX).unwrap();
    let queries = all_queries(&before, &after);
    for user in users.iter().map(String::as_str).chain([ADMIN]) {
        let loses_all = change.invalidations.contains(&Invalidation::All)
            || change.invalidations.contains(&Invalidation::User(user.to_owned()));
        if loses_all {
            continue;
        }

        let mut candidates = Vec::new();
        for query in &queries {
            for candidate in read(&before, user, query).map_or_default(|result| result.candidates) {
                if !candidates.contains(&candidate) {
                    candidates.push(candidate);
                }
            }

            // A change that recalls nothing may be seen at once.
            let view = TrackedView::new(&after);
            if !change.invalidations.is_empty()
                && answer(&view, user, query) != answer(&before, user, query)
            {
                assert!(meets(&view.into_read_set(), &change), "{query:?} shows {user}: {entry}");
            }
        }

        for candidate in candidates {
            if let Some(name) = &candidate.name {
                assert!(has_name(&before, name), "{user} gets {name:?}");
                assert_eq!(invalidates_name(&change, name), !has_name(&after, name), "{entry}");
            }

            assert_eq!(
                false_items(&before, user, &candidate.facts),
                [],
                "{user} gets {candidate:?}"
            );
            for item in false_items(&after, user, &candidate.facts) {
                let is_recalled = invalidates(&change, &candidate.path, &item);
                assert!(is_recalled, "{user} keeps {item:?} of {candidate:?} after: {entry}");
            }
        }
    }
}

/// Returns a query for each inode, name and directory in either state.
fn all_queries(before: &Memory, after: &Memory) -> Vec<LeaseQuery> {
    let mut inodes = BTreeSet::from([InodeId::ROOT]);
    let mut directories = inodes.clone();
    let mut names = BTreeSet::new();
    for state in [before, after] {
        for ((directory, text), target) in ENTRIES.range(..).rows(state, usize::MAX).unwrap() {
            inodes.insert(target.inode());
            directories.extend(text.ends_with(b"/").then_some(target.inode()));
            names.insert((directory, NameBytes::from(text.without_slash())));
        }
    }

    let mut queries: Vec<_> = inodes.iter().copied().map(LeaseQuery::Inode).collect();
    queries.extend(inodes.into_iter().map(LeaseQuery::Alone));
    queries.extend(names.into_iter().map(|(id, text)| lookup(id, FileName::new(text).unwrap())));
    queries.extend(directories.into_iter().map(|id| listing(id, Some(InodeId::ROOT))));
    queries
}

/// Returns true if a change keeps any holder, even its author, from using an item of a lease.
fn invalidates(change: &AppliedChange, path: &LeasePath, stale_item: &CachedItem) -> bool {
    change.invalidations.iter().any(|invalidation| match invalidation {
        Invalidation::Item { lease, item } => {
            *lease == path.inode && (item == stale_item || *item == CachedItem::Lease(*lease))
        }
        Invalidation::Tree(root) => *root == path.inode || path.ancestors.contains(root),
        _ => false,
    })
}

/// Returns true if a change keeps any holder, even its author, from using a directory's old name.
fn invalidates_name(change: &AppliedChange, name: &DirectoryName) -> bool {
    change.invalidations.iter().any(|invalidation| {
        matches!(invalidation, Invalidation::Moved { old_name, path }
            if path.inode == name.inode
                && *old_name == CachedItem::Name(name.parent, name.name.clone()))
    })
}

fn has_name(state: &Memory, name: &DirectoryName) -> bool {
    let key = (name.parent, NameBytes::concat(&[&name.name, b"/"]));
    ENTRIES.get(state, key).unwrap().is_some_and(|target| target.inode() == name.inode)
}

/// Returns the items for which a cache with `facts` would answer differently from `state`.
fn false_items(state: &Memory, user: &str, facts: &LeaseFacts) -> Vec<CachedItem> {
    let id = facts.subject.entry.as_ref().unwrap().inode();
    let Ok(access) = Access::of(state, &caller(user)) else { return vec![CachedItem::Lease(id)] };
    let find = |target| query(crate::find_entry(&access, &target)).ok().map(without_name);
    let cached_reply = |entry| Some(without_name(FoundEntry { entry, ..facts.subject.clone() }));

    // A directory that the user may list comes with its last component.
    let link = INODES.get(state, id).unwrap().and_then(|record| record.first_link().cloned());
    let has_false_name = match (&facts.subject.entry, link) {
        (Some(ListEntry::Directory(directory)), Some(link)) => {
            facts.subject.rights.has(Right::List)
                && NameBytes::from(&directory.name) != link.component
        }
        _ => false,
    };

    let mut items = Vec::new();
    if has_false_name || find(FileTarget::Inode(id)) != cached_reply(facts.subject.entry.clone()) {
        items.push(CachedItem::Inode(id));
    }

    let mut known_names = BTreeSet::new();
    for fact in &facts.names {
        let (name, inode) = match fact {
            LeasedName::File(file) => (&file.name, Some(file.inode)),
            LeasedName::Link(name, inode) | LeasedName::Directory(name, inode) => {
                (name, Some(*inode))
            }
            LeasedName::Absent(name) => (name, None),
        };
        known_names.insert(NameBytes::from(name));

        // The rights on a subdirectory belong to its own lease, so find the name without them.
        let target = FileTarget::Path(FilePath::in_directory(id, name.clone()));
        let true_inode = query(find_entry(state, &target)).map(|entry| Some(entry?.inode()));
        if true_inode != Ok(inode) || inode.is_none() && find(target.clone()) != cached_reply(None)
        {
            items.push(CachedItem::Name(id, name.into()));
        } else if let LeasedName::File(file) = fact {
            let reply = cached_reply(Some(ListEntry::File((**file).clone())));
            if find(target) != reply || find(FileTarget::Inode(file.inode)) != reply {
                items.push(CachedItem::Inode(file.inode));
            }
        }
    }

    if let Some(range) = &facts.listed {
        assert!(facts.subject.rights.has(Right::List));
        for (directory, text) in ENTRIES.range(..).keys(state, usize::MAX).unwrap() {
            let is_in_range =
                text > range.after && range.through.as_ref().is_none_or(|last| text <= *last);
            let name = NameBytes::from(text.without_slash());
            if directory == id && is_in_range && !known_names.contains(&name) {
                items.push(CachedItem::Name(id, name));
            }
        }
    }
    items
}

fn without_name(mut reply: FoundEntry) -> FoundEntry {
    if let Some(
        ListEntry::File(FileInfo { name, inode, .. })
        | ListEntry::Directory(DirectoryInfo { name, inode, .. }),
    ) = &mut reply.entry
    {
        *name = FileName::of_nameless(*inode);
    }
    reply
}
