//! Decides from the arguments of `download` what is downloaded, and where to.

use super::{check_distinct, check_target, split_target};
use dfs_client::FileName;
use dfs_client::NameBytes;
use dfs_client::failure::Failure;
use dfs_client::local_file::{is_stdout, is_stream};
use dfs_client::naming::remote_path::RemotePath;
use dfs_core::model::EntryKind;
use std::ffi::OsStr;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The sources of a download, and its target.
#[derive(Debug)]
pub struct Operands<'a> {
    /// The files and directories in the cluster.
    pub sources: Vec<RemotePath>,
    target: Option<&'a Path>,
    /// True if the target is a positional argument, rather than `--out`.
    ///
    /// The target may then be a directory, and the sources may be files even with `-r`.
    pub is_positional: bool,
}

/// Where a file or directory is downloaded to.
#[derive(Debug, PartialEq, Eq)]
pub struct LocalTarget {
    /// The local path.
    pub path: PathBuf,
    /// True if the path's last component is the source's name.
    ///
    /// The parent directory is then created if necessary.
    pub has_source_name: bool,
}

impl<'a> Operands<'a> {
    /// Splits `paths` into sources and a target.
    ///
    /// The last path is the target, unless `out` is given or the command writes no files.
    ///
    /// `name` and `out` are the values of the options `--name` and `--out`.
    pub fn of(
        paths: &'a [OsString],
        name: Option<&FileName>,
        out: Option<&'a Path>,
        writes_files: bool,
    ) -> Result<Operands<'a>, Failure> {
        let (sources, last) =
            if out.is_some() || !writes_files { (paths, None) } else { split_target(paths) };
        let sources = sources.iter().map(|source| RemotePath::from_argument(source));
        let sources = RemotePath::all(&sources.collect::<Result<Vec<_>, _>>()?, name);
        let target = last.map(Path::new).or(out);
        let operands = Operands { sources, target, is_positional: last.is_some() };

        let Some(target) = target else { return Ok(operands) };

        // Whether a source is a directory is not known yet, and matters only for a single source.
        check_target(
            operands.sources.len(),
            NameBytes::from(target.as_os_str()),
            operands.goes_into_target(EntryKind::File),
        )?;
        let paths =
            operands.sources.iter().map(|source| operands.target_of(source, EntryKind::File).path);
        check_distinct(paths, |path| NameBytes::from(path.as_os_str()).to_string())?;
        Ok(operands)
    }

    /// Returns the local path for one source.
    pub fn target_of(&self, source: &RemotePath, kind: EntryKind) -> LocalTarget {
        // The last component of a valid name has no slash and is not `..`, so the file stays in the
        // directory.
        let base =
            source.name.as_ref().map_or(OsStr::new("."), |name| OsStr::from_bytes(name.base()));
        match self.target {
            None => LocalTarget { path: base.into(), has_source_name: true },
            Some(target) if self.goes_into_target(kind) => {
                LocalTarget { path: target.join(base), has_source_name: true }
            }
            Some(target) => LocalTarget { path: target.to_owned(), has_source_name: false },
        }
    }

    /// Returns true if the sources go into the target directory under their own names.
    ///
    /// A single source directory (`EntryKind::Directory`) does so only if the target ends with `/`,
    /// `.` or `..`. The target's existence is ignored, so that a rerun picks the same path as the
    /// run that created it.
    fn goes_into_target(&self, kind: EntryKind) -> bool {
        let Some(target) = self.target else { return true };
        let last_component = target.as_os_str().as_bytes().rsplit(|byte| *byte == b'/').next();
        let has_directory_syntax =
            !target.is_empty() && matches!(last_component, Some(b"" | b"." | b".."));

        match self.sources.len() {
            // A target from `--out`, which is not positional, is the exact path for a single
            // source.
            1 => {
                self.is_positional
                    && (has_directory_syntax || kind == EntryKind::File && target.is_dir())
            }
            _ => has_directory_syntax || target.is_dir(),
        }
    }

    /// Returns true if the target is the standard output of this process.
    pub fn is_standard_output(&self) -> bool {
        self.target.is_some_and(is_standard_output)
    }
}

impl LocalTarget {
    /// Returns true if the file goes to the standard output of this process.
    pub fn is_standard_output(&self) -> bool {
        !self.has_source_name && is_standard_output(&self.path)
    }
}

/// Returns true if `path` is `-`, or another name for standard output such as `/dev/stdout`.
fn is_standard_output(path: &Path) -> bool {
    path.as_os_str() == "-" || is_stream(path) && is_stdout(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> RemotePath {
        RemotePath::parse(text.as_bytes(), |_| false).unwrap()
    }

    #[test]
    fn a_target_that_ends_with_a_slash_is_a_directory() {
        // Returns the local path to which `a/b` is downloaded, as a file or as a directory tree.
        let target = |target: &str, is_tree| {
            let operands = Operands {
                sources: vec![path("a/b")],
                target: Some(Path::new(target)),
                is_positional: true,
            };
            let kind = if is_tree { EntryKind::Directory } else { EntryKind::File };
            operands.target_of(&path("a/b"), kind).path.display().to_string()
        };

        for is_tree in [false, true] {
            assert_eq!(
                ["new", "new/", "."].map(|new| target(new, is_tree)),
                ["new", "new/b", "./b"]
            );
        }
        // The existing directory `/dev` has no trailing slash. A file goes into it, but a tree is
        // merged with it.
        assert_eq!([false, true].map(|is_tree| target("/dev", is_tree)), ["/dev/b", "/dev"]);
    }
}
