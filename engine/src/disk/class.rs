//! Tells HDDs from disks without a seek time, by what Linux shows in sysfs.

use dfs_core::placement::class::DiskClass;

use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Parts of the sysfs paths of virtual disks, which claim to rotate whatever is behind them.
const VIRTUAL_DEVICES: [&str; 4] = ["/virtio", "/vbd-", "/VMBUS", "/virtual/"];

/// Detects the class of the device below `directory`. An unknown device counts as an SSD.
#[must_use]
pub fn detect(directory: &Path) -> DiskClass {
    let Ok(metadata) = std::fs::metadata(directory) else { return DiskClass::Ssd };
    let major = rustix::fs::major(metadata.dev());
    let minor = rustix::fs::minor(metadata.dev());

    let device = format!("/sys/dev/block/{major}:{minor}");
    if is_hdd(Path::new(&device)) { DiskClass::Hdd } else { DiskClass::Ssd }
}

/// Returns true if the block device with this sysfs directory is an HDD, or is built on one.
fn is_hdd(device: &Path) -> bool {
    let Ok(mut device) = device.canonicalize() else { return false };
    if device.join("partition").exists() {
        device.pop();
    }

    // Encrypted and logical volumes list the devices below them.
    let mut lower_devices = device.join("slaves").read_dir().into_iter().flatten().flatten();
    if lower_devices.any(|entry| is_hdd(&entry.path())) {
        return true;
    }

    let is_virtual = VIRTUAL_DEVICES.iter().any(|part| device.to_string_lossy().contains(part));
    let flag = std::fs::read_to_string(device.join("queue/rotational"));
    !is_virtual && flag.is_ok_and(|flag| flag.trim() == "1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hdd_is_found_below_a_volume_but_a_virtual_disk_is_none() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for (name, text) in [
            ("sda/queue/rotational", "1\n"),
            ("sda/sda1/partition", "1\n"),
            ("sdb/queue/rotational", "0\n"),
            ("virtio1/vda/queue/rotational", "1\n"),
        ] {
            std::fs::create_dir_all(path(name).parent().unwrap()).unwrap();
            std::fs::write(path(name), text).unwrap();
        }
        std::fs::create_dir_all(path("virtual/dm-0/slaves")).unwrap();
        std::os::unix::fs::symlink(path("sda/sda1"), path("virtual/dm-0/slaves/sda1")).unwrap();

        assert!(is_hdd(&path("virtual/dm-0")));
        assert!(!is_hdd(&path("sdb")));
        assert!(!is_hdd(&path("virtio1/vda")));
    }
}
