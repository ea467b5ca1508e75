//! The options that say which attributes and types of files a copy keeps.

use clap::Args;
use dfs_transfer::SaveOptions;

/// The options that `copy`, `download`, `sync` and `upload` share.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct PreservationArgs {
    /// Copy directories with owners, ACLs and extended attributes, like rsync -aHAXS; also sets
    /// them on existing files and directories, including the target itself
    #[arg(short, long)]
    pub archive: bool,
    /// In a local target, also create symbolic links that point outside it
    #[arg(long)]
    all_links: bool,
    /// In a local target, also restore set-ID bits and device nodes, and with --archive security.*
    /// and trusted.* attributes
    #[arg(long)]
    privileged: bool,
}

impl PreservationArgs {
    /// Returns the options for a local target.
    pub fn saving(self) -> SaveOptions {
        SaveOptions {
            all_links: self.all_links,
            privileged: self.privileged,
            ..SaveOptions::default()
        }
    }
}
