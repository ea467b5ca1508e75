//! Converts the options of `dfs-cli mount` into the mount's settings, and fills in the defaults.

use super::MountArgs;
use dfs_client::failure::Failure;
use dfs_client::naming::base_directory::BaseDirectory;
use dfs_mount::{BUFFER_BYTES, DelegationMode, MountSettings, NumberWidth};
use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// The default buffer size is within this range, unless the memory is too small for that.
const DEFAULT_BUFFER_BYTES: RangeInclusive<u64> = 64 << 20..=1 << 30;

impl MountArgs {
    /// Converts the options into the mount's settings. `cluster` is the cluster's absolute path.
    pub(super) fn mount_settings(&self, cluster: &Path) -> Result<MountSettings, Failure> {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        // A personal mount shows all files as owned by its user. That is the default, except for
        // root and for mounts that other users share.
        let is_personal = self.personal
            || !(self.shared || self.allow_other || rustix::process::geteuid().is_root());

        // The source name in the kernel's mount table must differ from the one in fstab. Otherwise
        // `mount -a` would skip this mount even after its process has died.
        let source = self.source_name.clone().unwrap_or_else(|| {
            format!(
                "{}:/{}",
                cluster.display(),
                self.prefix.as_ref().map_or_default(ToString::to_string)
            )
        });

        let delegations = if self.sync || self.dirsync || self.no_leases {
            None
        } else if self.write_back {
            Some(DelegationMode::WriteBack)
        } else {
            Some(DelegationMode::NewFiles)
        };

        Ok(MountSettings {
            source,
            prefix: self.prefix.clone(),
            is_read_only: self.read_only,
            allows_others: self.allow_other,
            is_personal,
            label: format!("{}:{}", host.trim(), absolute(&self.directory)?.display()),
            delegations,
            rescue_directory: Some(absolute(&self.rescue_directory())?),
            is_synchronous: self.sync,
            refuses_programs: self.noexec,
            reserves_snapshots_name: self.reserve_snapshots_name,
            number_width: if self.small_numbers {
                NumberWidth::Bits32
            } else {
                NumberWidth::Bits64
            },
            temporary_directory: absolute(&self.temp_dir)?,
            inode_cache_bytes: self.inode_cache,
            buffer_bytes: self.buffer_size.unwrap_or_else(|| {
                default_buffer_bytes(dfs_nodes::usable_memory(), self.memory_part)
            }),
            block_cache_bytes: dfs_mount::BLOCK_CACHE_BYTES,
            uses_leases: !self.no_leases,
            timeout: self.timeout,
        })
    }

    /// Returns where dropped changes are saved. The default survives a reboot.
    pub(super) fn rescue_directory(&self) -> PathBuf {
        self.rescue_dir.clone().unwrap_or_else(|| {
            let state = BaseDirectory::State.path();
            state.map_or("/var/lib/dfs-rescued".into(), |state| state.join("rescued"))
        })
    }
}

/// Returns the default buffer size for a process that may use `memory_bytes`, if that is known.
fn default_buffer_bytes(memory_bytes: Option<u64>, part: NonZeroU64) -> usize {
    let (min, max) = DEFAULT_BUFFER_BYTES.into_inner();
    let bytes = memory_bytes.map_or(min, |memory| (memory / part).clamp(min, max).min(memory / 4));
    bytes.max(*BUFFER_BYTES.start()) as usize
}

pub(super) fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(path).map_err(Failure::cannot("find", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_buffer_size_follows_the_memory() {
        let part = NonZeroU64::new(8).unwrap();
        let buffer_mib = |memory_mib: u64| default_buffer_bytes(Some(memory_mib << 20), part) >> 20;

        assert_eq!([64, 192, 256, 2048, 65_536].map(buffer_mib), [32, 48, 64, 256, 1024]);
        assert_eq!(default_buffer_bytes(None, part), 64 << 20);
    }
}
