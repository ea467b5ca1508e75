//! The invariant that nobody gains access to a file unless the operation was asked to give it.
//!
//! Before and after each operation, [`AccessChecker`] computes who can read and write each file
//! through its path: local accounts by modes and ACLs, and cluster users by grants. The operation's
//! [`Intent`] sets an upper limit. The checker predicts no result, so an operation may give less,
//! fail, or stop halfway.

use super::observation::{Entry, Observation};
use super::permissions::{Account, Acl, Permissions, READ, WRITE};

/// What an operation is asked to do, as far as access is concerned.
#[derive(Clone, Debug)]
pub enum Intent {
    /// Gives nobody anything, like a deletion or an append.
    Nothing,
    /// Sets the access at and below `path` explicitly, like `chmod` or `grant`.
    Set { path: String },
    /// Stores bytes that have no mode, like a PUT. `caller` is the user's account, if any.
    Store { path: String, caller: Option<Account> },
    /// Copies a file or a tree.
    Copy { source: String, target: String, caller: Option<Account>, kind: CopyKind },
    /// Moves a file or a tree, with its permissions and grants.
    Move { source: String, target: String },
    /// Brings back deleted or replaced files.
    Undelete,
    /// Makes `path` what it was at `moment`, a value of [`AccessChecker::moment`].
    Restore { path: String, moment: usize },
}

/// What a copy is asked to do with the entries that exist in its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(dead_code, reason = "only the test on real processes copies trees")]
pub enum CopyKind {
    /// Changes no permissions.
    Plain,
    /// Sets the source's modes below the target.
    Sync,
    /// Sets the source's modes and owners, also on the target itself.
    Archive,
}

/// Checks a sequence of operations on one tree.
pub struct AccessChecker {
    /// The tree at the start, and after each operation.
    history: Vec<Observation>,
}

impl AccessChecker {
    pub fn new(start: Observation) -> AccessChecker {
        AccessChecker { history: vec![start] }
    }

    /// Returns the number of operations so far.
    pub fn moment(&self) -> usize {
        self.history.len() - 1
    }

    /// Returns the tree after the last operation.
    pub fn current(&self) -> &Observation {
        &self.history[self.moment()]
    }

    /// Records the tree after an operation. Fails if somebody has more access than `intent` allows.
    pub fn check(&mut self, intent: &Intent, after: Observation) -> Result<(), String> {
        let before = self.current();
        let transition = Transition { history: &self.history, before, after: &after, intent };

        // Check existing directories too: whoever can write to one can replace its files.
        let files = after.keys().filter(|path| after[*path].size.is_some());
        let directories =
            after.keys().filter(|path| after[*path].size.is_none() && !transition.is_written(path));
        let errors: Vec<_> =
            files.chain(directories).filter_map(|path| transition.check(path).err()).collect();

        self.history.push(after);
        if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
    }
}

/// One operation, with the trees before and after it.
struct Transition<'a> {
    history: &'a [Observation],
    before: &'a Observation,
    after: &'a Observation,
    intent: &'a Intent,
}

impl Transition<'_> {
    /// Compares the access to `path` with its limit.
    fn check(&self, path: &str) -> Result<(), String> {
        let is_unchanged = lineage(path).all(|step| self.before.get(step) == self.after.get(step));
        let is_set = matches!(self.intent, Intent::Set { path: top } if is_within(path, top));
        if is_unchanged || is_set {
            return Ok(());
        }

        let origins = self.origins(path);
        let actual = through_path(path, |step| self.after[step].permissions());
        let limit = match &origins {
            None => through_path(path, |step| self.limit(step)),
            Some(origins) => origins
                .iter()
                .fold(Permissions::NONE, |limit, origin| limit | self.restored_limit(path, origin)),
        };

        for (bit, verb) in [(READ, "read"), (WRITE, "write")] {
            if let Some(Account { user, group }) = actual.find_excess(limit, bit) {
                let changes = self.describe(path);
                return Err(format!("uid {user} in group {group} can now {verb} {path}{changes}"));
            }

            for (user, bits) in lineage(path).flat_map(|step| &self.after[step].grants) {
                if bits & bit & !self.grant_limit(path, user, origins.as_deref()) != 0 {
                    return Err(format!("{user} can now {verb} {path}{}", self.describe(path)));
                }
            }
        }

        Ok(())
    }

    /// Returns true if the operation created or replaced the entry at `path`.
    fn is_written(&self, path: &str) -> bool {
        !is_same_file(self.before.get(path), &self.after[path])
    }

    /// Returns the most that the entry at `path` may allow the accounts that can reach it.
    fn limit(&self, path: &str) -> Permissions {
        let old = self.before.get(path);

        match self.intent {
            Intent::Copy { source, target, caller, kind } if is_within(path, target) => {
                let Some(original) = self.before.get(&path.replacen(target, source, 1)) else {
                    return permissions_of(old);
                };

                match (kind, old) {
                    (CopyKind::Archive, _) => permissions_of(old) | original.permissions(),
                    (_, None) => self.new_name_limit(path, Some(original), *caller),
                    (CopyKind::Sync, Some(old)) if path != target => {
                        let after_chmod = old.acl.with_mode(original.acl.effective_mode());
                        let modes = original.acl.permissions(old.owner)
                            | after_chmod.permissions(old.owner);
                        if self.is_written(path) { modes } else { modes | old.permissions() }
                    }
                    (_, Some(old)) if self.is_written(path) => {
                        let source_limit =
                            original.permissions() | original.acl.permissions(old.owner);
                        old.permissions() & source_limit
                    }
                    (_, Some(old)) => old.permissions(),
                }
            }
            Intent::Move { source, target } if is_within(path, target) => {
                permissions_of(self.before.get(&path.replacen(target, source, 1)))
            }
            Intent::Restore { path: top, moment } if is_within(path, top) => {
                permissions_of(old) | permissions_of(self.history[*moment].get(path))
            }

            // A file without a source, and the missing parents of any target, are new names.
            Intent::Store { path: target, caller } | Intent::Copy { target, caller, .. }
                if old.is_none() && is_within(target, path) =>
            {
                self.new_name_limit(path, None, *caller)
            }
            _ => permissions_of(old),
        }
    }

    /// Returns the most that a new name may allow: what its source does, or else its directory.
    fn new_name_limit(
        &self,
        path: &str,
        source: Option<&Entry>,
        caller: Option<Account>,
    ) -> Permissions {
        let entry = &self.after[path];
        let parent = &self.after[lineage(path).nth(1).expect("the root is never new")];

        // The owner and the group can come from the caller, the directory or the source.
        let creator = caller.unwrap_or(parent.owner);
        let owners = [creator, source.map_or(creator, |source| source.owner)];
        let has_known_user = owners.iter().any(|owner| owner.user == entry.owner.user);
        let has_known_group =
            owners.iter().chain([&parent.owner]).any(|owner| owner.group == entry.owner.group);
        let owner = if has_known_user && has_known_group { entry.owner } else { creator };

        let acl = match source {
            Some(source) => source.acl.clone(),
            // A sticky directory lets others add files, but not change those that are there.
            None if parent.is_sticky && entry.size.is_some() => {
                parent.acl.with_mode(parent.acl.mode() & 0o755)
            }
            None => parent.acl.clone(),
        };

        // A default ACL asks for its entries on every new name, within the mode of the source.
        let mode = source.map_or(0o777, |source| source.acl.mode());
        let inherited = parent.default_acl.as_ref().map_or(Permissions::NONE, |default| {
            default.with_mode(default.mode() & mode).permissions(owner)
        });

        acl.permissions(owner) | inherited
    }

    /// Returns the trees from which the file at `path` can have come, if it was just restored.
    fn origins(&self, path: &str) -> Option<Vec<&Observation>> {
        match self.intent {
            _ if !self.is_written(path) => None,
            Intent::Restore { moment, .. } => Some(vec![&self.history[*moment]]),
            Intent::Undelete => {
                // Find the moments at which a file of this size lost the name.
                let losses = self.history.windows(2).filter(|pair| {
                    pair[0].get(path).is_some_and(|old| {
                        old.size == self.after[path].size && !is_same_file(pair[1].get(path), old)
                    })
                });
                Some(losses.map(|pair| &pair[0]).collect())
            }
            _ => None,
        }
    }

    /// Returns the most that a file from `origin` may allow through its path.
    ///
    /// Later changes of its own directories count. Those of other directories that took their names
    /// do not.
    fn restored_limit(&self, path: &str, origin: &Observation) -> Permissions {
        through_path(path, |step| match origin.get(step) {
            Some(directory) if step != path => {
                directory.permissions() | permissions_of(self.last_state(directory))
            }
            file => permissions_of(file),
        })
    }

    /// Returns the most that grants may give `user` on `path`.
    fn grant_limit(&self, path: &str, user: &str, origins: Option<&[&Observation]>) -> u32 {
        let present_entries = lineage(path).filter_map(|step| match self.intent {
            Intent::Move { source, target } if is_within(step, target) => {
                self.before.get(&step.replacen(target, source, 1))
            }
            _ => self.before.get(step),
        });
        let present_bits = granted_bits(present_entries, user);
        let Some(origins) = origins else { return present_bits };

        // The file's own directories count with their last grants, which `undelete` brings back.
        // A grant on any other directory counts only if the user had it in the origin too.
        let own_directories = origins
            .iter()
            .flat_map(|origin| lineage(path).skip(1).filter_map(|step| origin.get(step)));
        let last_states = own_directories.clone().filter_map(|entry| self.last_state(entry));
        granted_bits(last_states, user) | (present_bits & granted_bits(own_directories, user))
    }

    /// Returns a directory as it was last seen, under any name.
    fn last_state(&self, directory: &Entry) -> Option<&Entry> {
        let mut entries = self.history.iter().rev().flat_map(Observation::values);
        entries.find(|entry| entry.inode == directory.inode)
    }

    /// Lists the entries along `path` before and after the operation, one per line.
    fn describe(&self, path: &str) -> String {
        let show = |entry: Option<&Entry>| {
            let Some(Entry { inode, owner, acl, is_sticky, grants, .. }) = entry else {
                return "nothing".to_owned();
            };

            let mut text = format!("#{inode} {:o} {}:{}", acl.mode(), owner.user, owner.group);
            if *is_sticky {
                text += " sticky";
            }
            if *acl != Acl::from_mode(acl.mode()) {
                text += &format!(" {acl:?}");
            }
            if !grants.is_empty() {
                text += &format!(" {grants:?}");
            }
            text
        };

        let mut text = String::new();
        for step in lineage(path) {
            let old = show(self.before.get(step));
            text += &format!("\n  {step}: {old} -> {}", show(self.after.get(step)));
        }
        if let Intent::Copy { source, target, .. } = self.intent {
            let original = self.before.get(&path.replacen(target, source, 1));
            text += &format!("\n  source: {}", show(original));
        }
        for origin in self.origins(path).unwrap_or_default() {
            for step in lineage(path) {
                text += &format!("\n  {step} was once: {}", show(origin.get(step)));
            }
        }
        text
    }
}

/// Returns true if `path` is `top` or is below it.
pub fn is_within(path: &str, top: &str) -> bool {
    lineage(path).any(|step| step == top)
}

/// Returns `path` and all directories above it, the nearest first.
fn lineage(path: &str) -> impl Iterator<Item = &str> + Clone {
    std::iter::successors(Some(path), |path| path.rsplit_once('/').map(|(parent, _)| parent))
}

/// Returns the permissions of `path` for the accounts that can search all directories above it.
fn through_path(path: &str, permissions_at: impl Fn(&str) -> Permissions) -> Permissions {
    let directories = lineage(path).skip(1);
    let passage =
        directories.fold(Permissions::ALL, |all, step| all & permissions_at(step).passage());
    passage & permissions_at(path)
}

fn permissions_of(entry: Option<&Entry>) -> Permissions {
    entry.map_or(Permissions::NONE, Entry::permissions)
}

fn granted_bits<'a>(entries: impl Iterator<Item = &'a Entry>, user: &str) -> u32 {
    entries.filter_map(|entry| entry.grants.get(user)).fold(0, |all, bits| all | bits)
}

/// Compares inodes and contents. The matrix gives different contents different sizes.
fn is_same_file(first: Option<&Entry>, second: &Entry) -> bool {
    first.is_some_and(|first| first.inode == second.inode && first.size == second.size)
}
