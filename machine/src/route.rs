//! Finds the accounts other than root that can change where a path leads.
//!
//! Whoever may write to a directory can replace its entries with symbolic links at any time. A
//! check for links alone would race with that, so root refuses every path with such an entry.

use crate::privileges::{Owner, user_name};
use dfs_client::failure::Failure;
use dfs_client::local_file::directory_of;
use rustix::fs::{Mode, getxattr};
use rustix::io::Errno;
use std::fs::{DirBuilder, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

/// The user id and the group id of root.
pub(crate) const ROOT: u32 = 0;
/// Maximum number of symbolic links in a path, as in Linux (path_resolution(7)).
const LINKS_MAX: usize = 40;

/// The way that a path takes through the file system.
#[derive(Clone, Debug)]
pub struct Route {
    /// The path without symbolic links.
    pub path: PathBuf,
    /// The entries on the way that an account other than root can replace.
    pub weak_entries: Vec<WeakEntry>,
}

/// An entry of a directory that an account other than root can replace.
#[derive(Clone, Debug)]
pub struct WeakEntry {
    path: PathBuf,
    /// The user who can replace it, or `None` if the directory's group or everybody can.
    user: Option<u32>,
    is_link: bool,
}

impl Route {
    /// Follows `path` one component at a time. Only its last component may be missing.
    ///
    /// A relative path starts at the working directory, which nobody else can change.
    pub(crate) fn trace(path: &Path) -> io::Result<Route> {
        let mut route = Route { path: ".".into(), weak_entries: Vec::new() };
        let mut rest = path.to_owned();
        let mut links = 0;

        loop {
            let mut components = rest.components();
            let Some(component) = components.next() else { return Ok(route) };
            let mut tail = components.as_path().to_owned();

            match component {
                Component::CurDir | Component::Prefix(_) => {}
                Component::RootDir => route.path = "/".into(),
                Component::ParentDir if route.path.has_root() => _ = route.path.pop(),
                Component::ParentDir => route.path.push(".."),
                Component::Normal(name) => {
                    if let Some(target) = route.enter(name.as_ref(), tail.is_empty())? {
                        tail = target.join(tail);
                        links += 1;
                    }
                }
            }

            if links > LINKS_MAX {
                return Err(Errno::LOOP.into());
            }
            rest = tail;
        }
    }

    /// Continues with the entry `name`. If that is a symbolic link, returns its target instead.
    fn enter(&mut self, name: &Path, may_be_missing: bool) -> io::Result<Option<PathBuf>> {
        let path = self.path.join(name);
        let entry = match path.symlink_metadata() {
            Err(cause) if cause.kind() == ErrorKind::NotFound && may_be_missing => None,
            metadata => Some(metadata?),
        };

        let is_link = entry.as_ref().is_some_and(Metadata::is_symlink);
        for user in writers(&self.path, entry.as_ref())? {
            self.weak_entries.push(WeakEntry { path: path.clone(), user, is_link });
        }

        if is_link {
            return path.read_link().map(Some);
        }
        self.path = path;
        Ok(None)
    }

    /// Fails if anybody but root and the user `trusted` can redirect the path.
    pub(crate) fn check(&self, trusted: u32) -> Result<(), Failure> {
        self.refuse(|entry| entry.user != Some(trusted))
    }

    /// Fails if the path follows a link that anybody but root and `trusted` may have made.
    pub(crate) fn check_links(&self, trusted: u32) -> Result<(), Failure> {
        self.refuse(|entry| entry.is_link && entry.user != Some(trusted))
    }

    fn refuse(&self, is_refused: impl Fn(&WeakEntry) -> bool) -> Result<(), Failure> {
        let Some(entry) = self.weak_entries.iter().find(|entry| is_refused(entry)) else {
            return Ok(());
        };

        let account = match entry.user {
            Some(user) => format!("the user {}", user_name(user)),
            None => "other users".to_owned(),
        };
        let message = format!("{account} can change where {} leads", entry.path.display());
        let remedy = match entry.user {
            Some(user) => format!("run the command as {}", user_name(user)),
            None => {
                format!("let only root own and write to {}", directory_of(&entry.path).display())
            }
        };
        let hint = format!("choose a path whose parents belong to root, or {remedy}");
        Err(Failure::local(message).hint(hint))
    }
}

/// Returns the users other than root who can replace an `entry` of a directory.
///
/// `None` stands for the directory's group, or for everybody.
fn writers(directory: &Path, entry: Option<&Metadata>) -> io::Result<Vec<Option<u32>>> {
    let metadata = directory.metadata()?;
    let mode = Mode::from_raw_mode(metadata.mode());

    // With an access control list, the group's bits apply to the users in that list.
    let has_list = || getxattr(directory, "system.posix_acl_access", &mut [0_u8; 0]).is_ok();
    let is_shared = mode.contains(Mode::WOTH)
        || mode.contains(Mode::WGRP) && (metadata.gid() != ROOT || has_list());

    let mut users = vec![Some(metadata.uid())];
    if is_shared && mode.contains(Mode::SVTX) {
        // In a directory such as /tmp, users can replace only their own entries.
        users.extend(entry.map(|entry| Some(entry.uid())));
    } else if is_shared {
        users.push(None);
    }

    users.retain(|user| *user != Some(ROOT));
    Ok(users)
}

/// Returns the route of `path` if this thread runs as root. Other users are not restricted.
pub(crate) fn for_root(path: &Path) -> Result<Option<Route>, Failure> {
    let route = (Owner::of_process().user == ROOT).then(|| Route::trace(path)).transpose();
    route.map_err(Failure::cannot("find", path))
}

/// Fails if this thread runs as root, and another account can change where `path` leads.
pub(crate) fn check(path: &Path) -> Result<(), Failure> {
    for_root(path)?.map_or(Ok(()), |route| route.check(ROOT))
}

/// Creates a directory and its missing parents with this mode, and [checks](check) each of them.
pub(crate) fn create_directories(path: &Path, mode: u32) -> Result<(), Failure> {
    if !path.exists() && directory_of(path) != path {
        create_directories(directory_of(path), mode)?;
        check(path)?;

        match DirBuilder::new().mode(mode).create(path) {
            Err(cause) if cause.kind() != ErrorKind::AlreadyExists => {
                return Err(Failure::local_file("create directory", path, &cause));
            }
            _ => {}
        }
    }

    // In a directory such as /tmp, another user may have taken the name meanwhile.
    check(path)
}
