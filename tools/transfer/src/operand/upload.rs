//! Decides from the arguments of `upload` what is uploaded, and under which names.

use super::{check_distinct, check_target, split_target};
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::{Client, FileName, NameBytes};
use dfs_core::model::EntryKind;
use std::path::{Path, PathBuf};

/// The sources of an upload, and its target.
#[derive(Debug)]
pub struct Operands<'a> {
    sources: &'a [PathBuf],
    /// Without a target on the command line, this is the root.
    pub target: RemotePath,
    /// True if the target is a positional argument, rather than `--name`.
    ///
    /// The target may then be an existing directory, and the sources may be files even with `-r`.
    is_positional: bool,
    recursion: Recursion,
}

/// Which sources are uploaded as directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recursion {
    /// Every source must be a file.
    None,
    /// Directories, and symbolic links to them.
    Recursive,
    /// Directories. As with `cp -a`, a symbolic link stays one unless its path ends with a slash.
    Archive,
}

/// A local file or directory, or standard input, and its name in the cluster.
#[derive(Debug)]
pub struct PlannedUpload<'a> {
    /// The local path.
    pub source: &'a Path,
    /// The name in the cluster.
    pub name: FileName,
    /// The name to show in messages. It includes the cluster if the target names one.
    pub shown: String,
    /// True if the source is a directory that is uploaded recursively.
    pub is_tree: bool,
}

impl<'a> Operands<'a> {
    /// Splits `paths` into sources and a target. The last of several paths is the target.
    ///
    /// Runs all checks that do not need the cluster.
    pub fn of(
        paths: &'a [PathBuf],
        name: Option<&FileName>,
        recursion: Recursion,
    ) -> Result<Operands<'a>, Failure> {
        let (sources, last) = split_target(paths);
        let target = match (last, name) {
            (Some(_), Some(_)) => {
                return Err(Failure::usage("--name takes one source")
                    .hint("omit --name and give a directory as the last argument"));
            }
            (Some(last), None) => RemotePath::from_argument(last.as_os_str())?,
            (None, name) => name.cloned().map_or_default(RemotePath::from),
        };
        target.check_new()?;
        // In `put /tmp/*.jpg`, the last file is not meant as the target.
        if target.local_namesake().is_some_and(|path| path.is_file()) {
            target.check_not_local()?;
        }

        let operands = Operands { sources, target, is_positional: last.is_some(), recursion };
        if operands.target.is_directory() {
            // The names do not depend on the cluster in this case, so validate them now.
            operands.plan_with(EntryKind::Directory)?;
        }
        Ok(operands)
    }

    /// Returns true if a source is standard input.
    pub fn reads_input(&self) -> bool {
        self.sources.iter().any(|source| is_piped(source))
    }

    /// Returns the failure of the first source that does not exist, if there is one.
    pub fn missing_source(&self) -> Option<Failure> {
        let mut files = self.sources.iter().filter(|source| !is_piped(source));
        files.find_map(|path| {
            path.metadata().err().map(|cause| Failure::local_file("read", path, &cause))
        })
    }

    /// Returns false if none of the sources exists.
    #[must_use]
    pub fn has_any_source(&self) -> bool {
        self.sources.iter().any(|source| is_piped(source) || source.symlink_metadata().is_ok())
    }

    /// Decides the name of each source in the cluster.
    ///
    /// A single source directory goes into the target only if the target ends with a slash. The
    /// target's existence is ignored, so that a rerun picks the same name as the run that created
    /// it.
    pub async fn plan(&self, client: &Client) -> Result<Vec<PlannedUpload<'a>>, Failure> {
        let is_single_tree = || matches!(self.sources, [source] if self.is_tree(source));
        // `is_directory` looks only at the target's spelling, and `means_directory` also asks the
        // cluster.
        let is_directory = if !self.is_positional || is_single_tree() {
            self.target.is_directory()
        } else {
            self.target.means_directory(client).await?
        };
        let kind = if is_directory { EntryKind::Directory } else { EntryKind::File };
        self.plan_with(kind)
    }

    /// Names the uploads. If `target_kind` is `Directory`, each source goes into the target under
    /// its name.
    fn plan_with(&self, target_kind: EntryKind) -> Result<Vec<PlannedUpload<'a>>, Failure> {
        check_target(self.sources.len(), &self.target, target_kind == EntryKind::Directory)?;

        let plan = |source: &'a PathBuf| -> Result<_, Failure> {
            let name = match self.target.file() {
                Some(name) if target_kind == EntryKind::File => name.clone(),
                _ => self.target.join(base_name(source)?.as_bytes())?,
            };
            let shown = match &self.target.cluster {
                Some(cluster) => format!("{cluster}:{name}"),
                None => name.to_string(),
            };
            Ok(PlannedUpload { source, name, shown, is_tree: self.is_tree(source) })
        };

        let uploads = self.sources.iter().map(plan).collect::<Result<Vec<_>, _>>()?;
        check_distinct(uploads.iter().map(|upload| &upload.name), ToString::to_string)?;
        Ok(uploads)
    }

    /// Returns true if `source` is uploaded recursively, as a directory.
    fn is_tree(&self, source: &Path) -> bool {
        match self.recursion {
            Recursion::None => false,
            // With `-r` but no target argument, every source is assumed to be a directory.
            Recursion::Recursive => !self.is_positional || source.is_dir(),
            Recursion::Archive => source.symlink_metadata().is_ok_and(|metadata| metadata.is_dir()),
        }
    }
}

/// Returns true if a source stands for standard input.
pub fn is_piped(source: &Path) -> bool {
    source.as_os_str() == "-"
}

/// Returns the last component of a local path. Fails if it is not a valid file name.
pub fn base_name(path: &Path) -> Result<FileName, Failure> {
    const HINT: &str = "give the full name in the cluster as the last argument, or with --name";
    if is_piped(path) {
        return Err(Failure::usage("standard input has no name").hint(HINT));
    }

    let unusable = |reason: &str| {
        Failure::usage(format_args!(
            "cannot use the local name of {}: {reason}",
            NameBytes::from(path.as_os_str())
        ))
        .hint(HINT)
    };
    let base = path.file_name().ok_or_else(|| unusable("it has no name"))?;
    FileName::new(base).map_err(|error| unusable(&error.to_string()))
}
