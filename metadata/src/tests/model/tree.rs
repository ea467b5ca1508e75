//! The model of the directory tree, as one map of full names.

use super::*;

fn is_below(text: &str, directory: &str) -> bool {
    text.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

/// Returns the names of the directories above a name, the nearest first.
fn above(text: &str) -> impl Iterator<Item = &str> {
    text.rmatch_indices('/').map(|(slash, _)| &text[..slash])
}

impl Model {
    /// Allocates the next inode id.
    pub fn allocate_inode(&mut self) -> InodeId {
        self.last_inode += 1;
        InodeId(self.last_inode)
    }

    /// Returns the number of an inode's names. The root counts as having one.
    pub fn links(&self, inode: InodeId) -> u32 {
        self.names.values().filter(|target| **target == inode).count() as u32
            + u32::from(inode == InodeId::ROOT)
    }

    /// Returns an inode's primary name, or else its name in the trash, or else a placeholder.
    pub fn name_of(&self, inode: InodeId) -> FileName {
        let name_in_trash = || self.last_item(inode)?.origin.as_ref().map(|(text, _)| text);
        self.first_names
            .get(&inode)
            .or_else(name_in_trash)
            .map_or(FileName::of_nameless(inode), |text| name(text))
    }

    fn is_directory(&self, inode: InodeId) -> bool {
        inode == InodeId::ROOT || self.directories.contains_key(&inode)
    }

    /// Returns the inodes directly inside the directory with this full name.
    fn children(&self, directory: &str) -> Vec<InodeId> {
        self.names
            .iter()
            .filter(|(text, _)| above(text).next() == Some(directory))
            .map(|(_, inode)| *inode)
            .collect()
    }

    fn parent(&self, text: &str) -> InodeId {
        above(text).next().map_or(InodeId::ROOT, |parent| self.names[parent])
    }

    /// Returns the full name of a path, starting at the root.
    fn full_name(&self, path: &FilePath) -> Result<String, Refusal> {
        match path.start {
            InodeId::ROOT => Ok(path.name.to_string()),
            start if self.is_directory(start) && self.links(start) > 0 => {
                Ok(format!("{}/{}", self.name_of(start), path.name))
            }
            _ => Err(Refusal::DirectoryGone),
        }
    }

    /// Returns a path's full name and its inode, if any. Refuses a path that leads through a file.
    fn look_up(&self, path: &FilePath) -> Result<(String, Option<InodeId>), Refusal> {
        let text = self.full_name(path)?;
        if above(&text)
            .any(|parent| self.names.get(parent).is_some_and(|inode| !self.is_directory(*inode)))
        {
            return Err(Refusal::NameConflict);
        }

        let occupant = self.names.get(&text).copied();
        Ok((text, occupant))
    }

    /// Returns a path's full name and its inode, which must exist and match `expected`.
    fn existing(
        &self,
        path: &FilePath,
        expected: Option<InodeId>,
    ) -> Result<(String, InodeId), Refusal> {
        let text = self.full_name(path)?;
        let inode = self
            .names
            .get(&text)
            .copied()
            .filter(|inode| expected.is_none_or(|expected| expected == *inode));
        Ok((text, inode.ok_or(Refusal::NotFound)?))
    }

    /// Returns the file at a path, if any. Refuses a path that is a directory or leads through a
    /// file.
    pub fn occupant(&self, path: &FilePath) -> Result<Option<InodeId>, Refusal> {
        let (_, file) = self.look_up(path)?;
        if file.is_some_and(|inode| self.is_directory(inode)) {
            Err(Refusal::NameConflict)
        } else {
            Ok(file)
        }
    }

    /// With `Parents::Existing`, makes the parent of `text` stay even when it becomes empty.
    fn keep_parent(&mut self, text: &str, parents: Parents) {
        let parent = self.parent(text);
        self.directories
            .entry(parent)
            .and_modify(|is_kept| *is_kept |= parents == Parents::Existing);
    }

    /// Creates the missing directories above a name, if `parents` allows that.
    fn make_parents(&mut self, text: &str, parents: Parents) -> Result<(), Refusal> {
        let missing_parents: Vec<&str> =
            above(text).filter(|parent| !self.names.contains_key(*parent)).collect();
        for parent in missing_parents.into_iter().rev() {
            if parents == Parents::Existing {
                return Err(Refusal::DirectoryGone);
            }

            let inode = self.allocate_inode();
            // With `false`, the directory disappears again when it becomes empty.
            self.directories.insert(inode, false);
            self.names.insert(parent.to_owned(), inode);
            self.first_names.insert(inode, parent.to_owned());
        }

        self.keep_parent(text, parents);
        Ok(())
    }

    /// Gives an inode a name. An entry that already has the name moves to the trash.
    pub fn put_name(&mut self, path: &FilePath, inode: InodeId) -> Result<(), Refusal> {
        let text = self.full_name(path)?;
        if self.names.contains_key(&text) {
            self.unlink(&text, RemovalReason::Replaced, path.parents)?;
        }

        self.make_parents(&text, path.parents)?;
        self.first_names.entry(inode).or_insert(text.clone());
        self.names.insert(text, inode);
        Ok(())
    }

    /// Moves a name to the trash.
    fn unlink(
        &mut self,
        text: &str,
        reason: RemovalReason,
        parents: Parents,
    ) -> Result<(), Refusal> {
        if !self.children(text).is_empty() {
            return Err(Refusal::DirectoryNotEmpty);
        }

        self.keep_parent(text, parents);
        let inode = self.names.remove(text).unwrap();

        // If this was the primary name, promote the next one in the order of the links table.
        if self.first_names[&inode] == text {
            let other_names =
                self.names.iter().filter(|(_, target)| **target == inode).map(|(text, _)| text);
            let removed = (self.parent(text), text);
            let order = |other: &&String| {
                let parent = self.parent(other);
                ((parent, other.as_str()) < removed, parent, (*other).clone())
            };
            match other_names.min_by_key(order) {
                Some(next) => self.first_names.insert(inode, next.clone()),
                None => self.first_names.remove(&inode),
            };
        }

        self.discard(inode, Some((text.to_owned(), reason)), None);
        Ok(())
    }

    /// Removes the empty directories that were only created implicitly, as parents.
    fn prune(&mut self) {
        // Reverse order visits children before their parents.
        for (text, inode) in self.names.clone().into_iter().rev() {
            if self.directories.get(&inode) == Some(&false) && self.children(&text).is_empty() {
                self.names.remove(&text);
                self.first_names.remove(&inode);
                self.directories.remove(&inode);
            }
        }
    }

    pub fn delete(
        &mut self,
        DeleteFile { path, expected }: &DeleteFile,
    ) -> Result<FileInfo, Refusal> {
        let (text, inode) = self.existing(path, *expected)?;
        if self.is_directory(inode) {
            return Err(Refusal::NotFound);
        }

        self.unlink(&text, RemovalReason::Deleted, path.parents)?;
        self.prune();
        Ok(self.file_info(inode, path.name.clone()))
    }

    pub fn make_directory(&mut self, request: &MakeDirectory) -> Result<DirectoryInfo, Refusal> {
        let inode = match self.look_up(&request.path)? {
            (_, Some(inode)) if self.is_directory(inode) && !request.is_exclusive => inode,
            (_, Some(_)) => return Err(Refusal::NameExists),
            (_, None) => {
                let inode = self.allocate_inode();
                self.put_name(&request.path, inode)?;
                inode
            }
        };

        // An explicitly created directory stays even when it is empty.
        self.directories.insert(inode, true);
        Ok(self.directory_info(inode, request.path.name.clone()))
    }

    pub fn remove_directory(&mut self, request: &RemoveDirectory) -> Result<(), Refusal> {
        let (text, inode) = self.existing(&request.path, request.expected)?;
        if !self.is_directory(inode) {
            return Err(Refusal::NotFound);
        }

        if request.when_empty && !self.children(&text).is_empty() {
            // The directory will disappear with its last entry.
            self.directories.insert(inode, false);
        } else {
            self.unlink(&text, RemovalReason::Deleted, request.path.parents)?;
            self.prune();
        }
        Ok(())
    }

    /// Moves a file or directory. It may replace only an entry of its own kind.
    pub fn rename(&mut self, request: &MoveName) -> Result<MovedName, Refusal> {
        let (from, inode) = self.existing(&request.from, request.expected)?;
        let (to, occupant) = self.look_up(&request.to)?;

        if is_below(&to, &from) {
            return Err(Refusal::MoveIntoItself);
        }
        let can_replace =
            |other| request.replaces && self.is_directory(other) == self.is_directory(inode);
        if !occupant.is_none_or(can_replace) {
            return Err(Refusal::NameExists);
        }

        // A move onto another name of the same inode changes nothing.
        if occupant != Some(inode) {
            if occupant.is_some() {
                self.unlink(&to, RemovalReason::Replaced, request.to.parents)?;
            }
            self.keep_parent(&from, request.from.parents);
            self.make_parents(&to, request.to.parents)?;
            self.move_trees(&[(&from, &to)]);
            self.prune();
        }

        Ok(match self.describe(inode, request.to.name.clone()) {
            ListEntry::File(file) => MovedName::File(file),
            ListEntry::Directory(_) => MovedName::Directory,
        })
    }

    /// Swaps two existing names, and returns the entries that are now at the two paths.
    pub fn exchange(
        &mut self,
        ExchangeNames { paths, expected }: &ExchangeNames,
    ) -> Result<[ListEntry; 2], Refusal> {
        let existing =
            |side: usize| self.existing(&paths[side], expected.map(|inodes| inodes[side]));
        let (first, first_inode) = existing(0)?;
        let (second, second_inode) = existing(1)?;
        if is_below(&first, &second) || is_below(&second, &first) {
            return Err(Refusal::MoveIntoItself);
        }

        if first_inode != second_inode {
            self.keep_parent(&first, paths[0].parents);
            self.keep_parent(&second, paths[1].parents);
            self.move_trees(&[(&first, &second), (&second, &first)]);
        }

        Ok([
            self.describe(second_inode, paths[0].name.clone()),
            self.describe(first_inode, paths[1].name.clone()),
        ])
    }

    /// Applies all (from, to) moves at once, including to the names below each `from`.
    fn move_trees(&mut self, moves: &[(&str, &str)]) {
        let new_name = |text: String| match moves
            .iter()
            .find(|(from, _)| text == *from || is_below(&text, from))
        {
            Some((from, to)) => format!("{to}{}", &text[from.len()..]),
            None => text,
        };

        self.names = std::mem::take(&mut self.names)
            .into_iter()
            .map(|(text, inode)| (new_name(text), inode))
            .collect();
        for text in self.first_names.values_mut() {
            *text = new_name(text.clone());
        }
        for (from, to) in moves {
            self.move_trash(from, to);
        }
    }

    /// Adds a hard link to a file, or restores a file or directory from the trash.
    pub fn link(
        &mut self,
        &MakeLink { inode, ref path, replaces }: &MakeLink,
    ) -> Result<ListEntry, Refusal> {
        if !self.can_link(inode) {
            return Err(Refusal::NotFound);
        }
        if self.is_directory(inode) && self.links(inode) > 0 {
            return Err(Refusal::LinkToDirectory);
        }

        let (text, occupant) = self.look_up(path)?;
        if let Some(other) = occupant {
            let is_file = !self.is_directory(inode);
            if is_file && self.is_directory(other) && path.parents == Parents::Implicit {
                return Err(Refusal::NameConflict);
            }

            let can_replace = replaces && is_file && !self.is_directory(other);
            if !can_replace {
                return Err(Refusal::NameExists);
            }
        }

        if occupant != Some(inode) {
            self.put_name(path, inode)?;
            self.restore(inode, &text);
            // A restored directory stays even when it is empty.
            self.directories.entry(inode).and_modify(|is_kept| *is_kept = true);
        }
        Ok(self.describe(inode, path.name.clone()))
    }

    /// Looks up an inode by its id.
    pub fn find(&self, inode: InodeId) -> Option<ListEntry> {
        self.is_usable(inode).then(|| self.describe(inode, self.name_of(inode)))
    }

    /// Returns the listing of all files, and of the directories that stay when they are empty.
    pub fn listing(&self) -> Vec<ListEntry> {
        let listed_names =
            self.names.iter().filter(|(_, inode)| self.directories.get(inode) != Some(&false));
        let mut entries: Vec<_> =
            listed_names.map(|(text, inode)| self.describe(*inode, name(text))).collect();
        entries.sort_by_key(ListEntry::text);
        entries
    }

    fn describe(&self, inode: InodeId, name: FileName) -> ListEntry {
        if self.is_directory(inode) {
            ListEntry::Directory(self.directory_info(inode, name))
        } else {
            ListEntry::File(self.file_info(inode, name))
        }
    }

    fn directory_info(&self, inode: InodeId, name: FileName) -> DirectoryInfo {
        let text = &self.first_names[&inode];
        let children = self.children(text);

        DirectoryInfo {
            snapshot: Default::default(),
            past_settings: Default::default(),
            inode,
            parent: self.parent(text),
            name,
            entries: children.len() as u64,
            subdirectories: children.iter().filter(|child| self.is_directory(**child)).count()
                as u64,
            is_kept: self.directories[&inode],
            attributes: START.into(),
            created: FileTime::default(),
            changed: FileTime::default(),
            extended: Default::default(),
        }
    }
}
