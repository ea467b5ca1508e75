//! Checks that a file system has free space for chunks beyond a storage node's reserve.

use dfs_client::failure::Failure;
use dfs_core::types::unit::ByteCount;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The default of the setting `reserve_bytes` is the larger of this size and `RESERVE_PERCENT` of
/// the file system.
const RESERVE_GIB_MIN: u64 = 1;
const RESERVE_PERCENT: u64 = 5;

/// The space of a file system.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DiskSpace {
    /// The total size of the file system.
    pub size: ByteCount,
    /// The space that an unprivileged process can still use.
    pub free: ByteCount,
}

impl DiskSpace {
    /// Checks that a storage node that keeps `reserve` bytes free can store chunks in `path`.
    ///
    /// Fails if the file system is too small. Returns a warning if it is only full at the moment.
    pub fn check(self, path: &Path, reserve: Option<ByteCount>) -> Result<Option<String>, Failure> {
        let DiskSpace { size, free } = self;
        let path_text = path.display();
        let reserve = reserve
            .unwrap_or(ByteCount((RESERVE_GIB_MIN << 30).max(size.0 / 100 * RESERVE_PERCENT)));

        if size <= reserve {
            let message = format!(
                "the disk of {path_text} is too small: it has {size}, and a node keeps {reserve} \
                 free"
            );
            return Err(Failure::refused(message).hint(
                "check that the disk is mounted; or lower reserve_bytes in machine.toml, on a new \
                 machine with --reserve-bytes",
            ));
        }

        if free <= reserve {
            return Ok(Some(format!(
                "{path_text} cannot accept chunks: {free} are free, and a node keeps {reserve} free"
            )));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_reserve_is_that_of_the_nodes() {
        let setting = dfs_nodes::settings::SETTINGS
            .iter()
            .find(|setting| setting.key == "reserve_bytes")
            .unwrap();
        assert!(
            setting.default.starts_with(&format!("{RESERVE_GIB_MIN}GiB or {RESERVE_PERCENT} % "))
        );
    }

    #[test]
    fn a_small_disk_is_refused_and_a_full_one_gets_a_warning() {
        // Returns `None` if the disk is refused, and otherwise whether it gets a warning. The
        // default reserve is 1 GiB or 5 % of the disk, whichever is more.
        let warns = |size_mib: u64, free_mib: u64, reserve| {
            let space =
                DiskSpace { size: ByteCount(size_mib << 20), free: ByteCount(free_mib << 20) };
            space.check(Path::new("a"), reserve).ok().map(|warning| warning.is_some())
        };

        assert_eq!(warns(1024, 1024, None), None);
        assert_eq!(warns(1024, 1024, Some(ByteCount(0))), Some(false));
        assert_eq!(warns(100_000, 4000, None), Some(true));
        assert_eq!(warns(100_000, 6000, None), Some(false));
    }
}
