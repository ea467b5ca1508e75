//! Names the devices below a data directory, so that an operator can find the disk that has failed.
//!
//! A node records them at its start, because a failed device often vanishes from the system.

use crate::directory::MachineDirectory;
use crate::system::System;
use dfs_client::failure::Failure;
use dfs_core::id::NodeName;
use std::path::Path;

/// The extension of the file in the machine's directory that has the devices of a node.
pub const EXTENSION: &str = "device";
/// The attributes in sysfs that can have the serial number of a disk, each with the length of its header. The third is the page "Unit
/// Serial Number" of SCSI (SPC-4, section 7.8.18).
const SERIALS: [(&str, usize); 4] = [("serial", 0), ("device/serial", 0), ("device/vpd_pg80", 4), ("device/wwid", 0)];

/// Remembers the devices below the directory `data` of a node.
pub fn record(machine: &MachineDirectory, node: NodeName, data: &Path) -> Result<(), Failure> {
    let system = &*machine.system;
    let disks = system.file_system(data).map(|found| found.disks).unwrap_or_default();
    let text = disks.iter().filter_map(|disk| describe(system, disk)).collect::<Vec<_>>().join("; ");
    if text == recorded(machine, node) {
        return Ok(());
    }
    system.replace(&machine.path(format!("{node}.{EXTENSION}")), text.as_bytes(), 0o644)
}

/// Returns what [`record`] has found, or an empty text.
pub fn recorded(machine: &MachineDirectory, node: NodeName) -> String {
    String::from_utf8_lossy(&machine.system.read(&machine.path(format!("{node}.{EXTENSION}"))).unwrap_or_default())
        .into_owned()
}

/// Describes the disk with this directory in sysfs, such as `/dev/sdb, serial number Z4D0`.
fn describe(system: &dyn System, disk: &Path) -> Option<String> {
    let name = disk.file_name().filter(|_| system.has(disk))?.display();
    let read = |(attribute, header): (&str, usize)| {
        let bytes = system.read(&disk.join(attribute)).ok()?;
        let serial: String = bytes.into_iter().skip(header).filter(u8::is_ascii_graphic).map(char::from).collect();
        (!serial.is_empty()).then(|| format!(", serial number {serial}"))
    };
    Some(format!("/dev/{name}{}", SERIALS.into_iter().find_map(read).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::Linux;

    #[test]
    fn a_disk_is_named_with_its_serial_number_if_it_has_one() {
        let root = tempfile::tempdir().unwrap();
        let disk = root.path().join("sdb");
        assert_eq!(describe(&Linux, &disk), None);
        std::fs::create_dir_all(disk.join("device")).unwrap();
        assert_eq!(describe(&Linux, &disk).unwrap(), "/dev/sdb");
        std::fs::write(disk.join("device/vpd_pg80"), b"\0\x80\0\x30    Z4D0\0").unwrap();
        assert_eq!(describe(&Linux, &disk).unwrap(), "/dev/sdb, serial number Z4D0");
    }
}
