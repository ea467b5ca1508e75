//! What a shared mount of the target shows to a user during a round.

use super::*;
use futures_util::FutureExt;
use std::pin::pin;

/// The Unix user who must never read a secret. It is in no group.
const READER: u32 = 1000;
/// The contents of the files that the source keeps from [`READER`]. No other file has this size.
const SECRET: &[u8] = b"secret";

impl Site {
    /// Sets the owner and the mode of an entry.
    async fn protect(&self, path: &str, user: u32, mode: u32) {
        let owner = Some(FileOwner { user, group: 1 });
        let change = AttributeChange { mode: Some(mode.into()), owner, ..Default::default() };
        self.admin.tree().set_attributes(name(path), change, None).await.unwrap();
    }

    /// Gives an entry an ACL that admits [`READER`], or removes it.
    async fn set_acl(&self, path: &str, attribute: &str, admits_reader: bool) {
        let acl = Acl { owner: 7, users: vec![(READER, 5)], mask: Some(5), ..Acl::default() };
        let value = admits_reader.then(|| acl.encode());
        let change = Some(ExtendedChange { name: attribute.to_owned(), value });
        self.admin.tree().set_attributes(name(path), Default::default(), change).await.unwrap();
    }

    async fn create(&self, path: &str, content: &[u8], user: u32, mode: u32) {
        self.put(path, content.to_vec()).await.unwrap();
        self.protect(path, user, mode).await;
    }

    async fn create_directory(&self, path: &str, mode: u32) {
        self.admin.tree().make_directory(name(path), FileTime(7)).await.unwrap();
        self.protect(path, 1, mode).await;
    }

    async fn write_secret(&self, path: &str) {
        let file = self.admin.tree().stat(name(path)).await.unwrap();
        self.admin.overwrite(&file, 0, SECRET).await.unwrap();
    }

    async fn move_over(&self, from: &str, to: &str) {
        let from = name(from).into();
        let request = MoveName { from, to: name(to).into(), replaces: true, expected: None };
        self.admin.tree().rename(request).await.unwrap();
    }

    /// Returns the paths at which [`READER`] can read a secret.
    async fn exposed_secrets(&self) -> Vec<String> {
        let admits = |permissions: PosixPermissions, bit: u16| {
            let PosixPermissions { owner, acl } = permissions;
            let bits = match acl.users.iter().find(|(user, _)| *user == READER) {
                _ if owner.is_some_and(|owner| owner.user == READER) => acl.owner,
                Some((_, bits)) => bits & acl.mask.unwrap(),
                None => acl.other,
            };
            bits & bit != 0
        };

        let tree = self.admin.tree();
        let mut pending = Vec::from_iter(tree.find(FileName::new(ROOT).unwrap()).await.unwrap());
        let mut paths = Vec::new();
        while let Some(entry) = pending.pop() {
            let attributes = entry.attributes();
            if let ListEntry::File(file) = &entry {
                let is_readable = admits(PosixPermissions::of_file(&attributes, &file.extended), 4);
                if is_readable && file.size == SECRET.len() as u64 {
                    paths.push(entry.text().to_string());
                }
            } else if admits(PosixPermissions::of_directory(&attributes, entry.extended()), 1) {
                let prefix = entry.text();
                let request = ListLevel { start: InodeId::ROOT, prefix, after: None, limit: 100 };
                // The round may just have moved the directory.
                pending.extend(
                    tree.list_level_page(&request).await.map_or_default(|page| page.entries),
                );
            }
        }
        paths
    }
}

#[tokio::test]
async fn no_step_of_a_round_shows_bytes_to_a_user_whom_the_source_keeps_out() {
    let (source, target) = Site::pair().await;
    let tree = source.admin.tree();
    let owner = Some(FileOwner { user: READER, group: 1 });
    let change = AttributeChange { owner, ..Default::default() };
    tree.set_attributes(FileName::new(ROOT).unwrap(), change, None).await.unwrap();

    for path in
        ["open", "closing", "inheriting", "opening", "opening/inner", "private", "private/moving"]
    {
        let is_private = matches!(path, "opening" | "private");
        source.create_directory(path, if is_private { 0o700 } else { 0o755 }).await;
    }
    for path in ["chmod", "acl", "open/moved", "open/linked"] {
        source.create(path, b"old", 1, 0o644).await;
    }
    for path in ["chown", "replaced"] {
        source.create(path, b"old", READER, 0o600).await;
    }
    for path in ["opening/inner/deleted", "private/moving/deleted", "private/deleted"] {
        source.create(path, SECRET, 1, 0o644).await;
    }
    let linked = tree.stat(name("open/linked")).await.unwrap();
    tree.link(linked.inode, name("private/linked"), IfExists::Fail).await.unwrap();
    source.set_acl("acl", ACCESS_ACL, true).await;
    source.set_acl("inheriting", DEFAULT_ACL, true).await;
    target.mirror_and_check(&source, LIMITS).await;

    // Files lose the reader, and then get a secret.
    source.protect("chmod", 1, 0o600).await;
    source.protect("chown", 1, 0o600).await;
    source.set_acl("acl", ACCESS_ACL, false).await;
    source.protect("acl", 1, 0o640).await;
    source.move_over("open/moved", "private/moved").await;
    tree.delete(name("open/linked"), None).await.unwrap();
    for path in ["chmod", "chown", "acl", "private/moved", "private/linked"] {
        source.write_secret(path).await;
    }

    // New secrets appear where the target would pass on an owner or an ACL, or is still open.
    source.protect("closing", 1, 0o700).await;
    source.create("closing/new", SECRET, 1, 0o644).await;
    for path in ["replaced", "inheriting/new"] {
        source.create("closing/next", SECRET, 1, 0o640).await;
        source.move_over("closing/next", path).await;
    }
    source.create_directory("closing/next", 0o750).await;
    source.create("closing/next/new", SECRET, 1, 0o644).await;
    source.move_over("closing/next", "inheriting/directory").await;

    // Directories lose their secrets, and then open.
    for path in ["opening/inner/deleted", "private/moving/deleted", "private/deleted"] {
        tree.delete(name(path), None).await.unwrap();
    }
    source.protect("opening", 1, 0o755).await;
    source.move_over("private/moving", "open/moving").await;
    assert_eq!(source.exposed_secrets().await, [""; 0]);

    // The round sends further requests only while it is polled, so this sees each of its steps.
    let progress = RoundProgress::default();
    // It can remember only one of the two copies that must stay closed until its end.
    let limits = RoundLimits { remembered_files: 1, ..LIMITS };
    let mut round = pin!(target.run(&source, limits, &progress));
    while round.as_mut().now_or_never().map(Result::unwrap).is_none() {
        assert_eq!(target.exposed_secrets().await, [""; 0]);
    }

    // A round without changes repairs nothing, so this checks the result of the one above.
    assert_eq!(target.mirror_and_check(&source, LIMITS).await, 0);
}
