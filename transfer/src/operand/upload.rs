//! Decides from the arguments of `upload` what is uploaded, and under which names.

use super::{check_distinct, check_target, split_target};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::{Client, FileName};
use std::path::{Path, PathBuf};

/// The sources of an upload, and its target.
#[derive(Debug)]
pub struct Operands<'a> {
    sources: &'a [PathBuf],
    /// Without a target on the command line, this is the root.
    pub target: RemotePath,
    /// True if the target is a positional argument. It may then be an existing directory, and with `-r` sources may be files.
    is_positional: bool,
    is_recursive: bool,
}

/// A local file or directory, or standard input, and its name in the cluster.
#[derive(Debug)]
pub struct PlannedUpload<'a> {
    /// The local path.
    pub source: &'a Path,
    /// The name in the cluster.
    pub name: FileName,
    /// The name for messages. It has the cluster if the target has.
    pub shown: String,
    /// True if it is a directory, with everything below it.
    pub is_tree: bool,
}

impl<'a> Operands<'a> {
    /// The last of several `paths` is the target. Fails if they cannot be uploaded there, as far as that is known without the cluster.
    pub fn of(paths: &'a [PathBuf], name: Option<&FileName>, is_recursive: bool) -> Result<Operands<'a>, Failure> {
        let (sources, last) = split_target(paths);
        let target = match (last, name) {
            (Some(_), Some(_)) => {
                return Err(Failure::new(FailureKind::Usage, "--name takes one source")
                    .hint("leave out --name, and give a directory as the last argument"));
            }
            (Some(last), None) => RemotePath::from_argument(last.as_os_str())?,
            (None, name) => name.cloned().map(RemotePath::from).unwrap_or_default(),
        };
        target.check_new()?;
        let operands = Operands { sources, target, is_positional: last.is_some(), is_recursive };
        if operands.target.is_directory() {
            operands.plan_with(true)?;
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
        files.find_map(|path| path.metadata().err().map(|cause| Failure::local_file("read", path, &cause)))
    }

    /// Returns the uploads. One directory never goes into an existing target without a slash: the same command must
    /// resume it, although the first run has created the target.
    pub async fn plan(&self, client: &Client) -> Result<Vec<PlannedUpload<'a>>, Failure> {
        let is_exact = !self.is_positional || matches!(self.sources, [only] if self.is_tree(only));
        self.plan_with(if is_exact { self.target.is_directory() } else { self.target.means_directory(client).await? })
    }

    fn plan_with(&self, is_directory: bool) -> Result<Vec<PlannedUpload<'a>>, Failure> {
        check_target(self.sources.len(), &self.target, is_directory)?;
        let plan = |source: &'a PathBuf| -> Result<_, Failure> {
            let name = match self.target.file() {
                Some(name) if !is_directory => name.clone(),
                _ => self.target.join(base_name(source)?.as_bytes())?,
            };
            let shown =
                self.target.cluster.as_ref().map_or_else(|| name.to_string(), |cluster| format!("{cluster}:{name}"));
            Ok(PlannedUpload { source, name, shown, is_tree: self.is_tree(source) })
        };
        let uploads = self.sources.iter().map(plan).collect::<Result<Vec<_>, _>>()?;
        check_distinct(uploads.iter().map(|upload| &upload.name), ToString::to_string)?;
        Ok(uploads)
    }

    fn is_tree(&self, source: &Path) -> bool {
        self.is_recursive && (!self.is_positional || source.is_dir())
    }
}

/// Returns true if a source stands for standard input.
pub fn is_piped(source: &Path) -> bool {
    source.as_os_str() == "-"
}

/// Returns the last component of a local path. Fails if that is not a valid name in the cluster.
pub fn base_name(path: &Path) -> Result<FileName, Failure> {
    const HINT: &str = "give the whole name in the cluster as the last argument, or with --name";
    if is_piped(path) {
        return Err(Failure::new(FailureKind::Usage, "standard input has no name").hint(HINT));
    }
    let unusable = |why: &str| {
        Failure::new(FailureKind::Usage, format_args!("cannot use the local name of {}: {why}", path.display()))
            .hint(HINT)
    };
    let base = path.file_name().ok_or_else(|| unusable("it has no name"))?;
    FileName::new(base).map_err(|error| unusable(&error.to_string()))
}
