//! Names the devices below a data directory, so that an operator can find the disk that has failed.
//!
//! A node records them at its start, because a failed device often vanishes from the system.

use crate::directory::MachineDirectory;
use crate::system::System;
use dfs_client::failure::Failure;
use dfs_core::types::id::NodeName;
use std::path::Path;

/// The extension of the file that lists a node's devices, in the machine's directory.
pub const EXTENSION: &str = "device";
/// The sysfs attributes that may hold a disk's serial number, each with its header length.
///
/// `vpd_pg80` is the SCSI page "Unit Serial Number" (SPC-4, section 7.8.18).
const SERIALS: [(&str, usize); 4] =
    [("serial", 0), ("device/serial", 0), ("device/vpd_pg80", 4), ("device/wwid", 0)];

/// Saves the names and serial numbers of the devices that hold the node's `data` directory.
///
/// An operator can then identify a failed disk even after it has vanished from the system.
pub fn record(machine: &MachineDirectory, node: NodeName, data: &Path) -> Result<(), Failure> {
    let system = &*machine.system;
    let disks = system.file_system(data).map_or_default(|file_system| file_system.disks);
    let text =
        disks.iter().filter_map(|disk| describe(system, disk)).collect::<Vec<_>>().join("; ");

    if text == recorded(machine, node) {
        return Ok(());
    }
    system.replace(&machine.path(format!("{node}.{EXTENSION}")), text.as_bytes(), 0o644)
}

/// Returns the saved description of a node's disk devices, or an empty string if there is none.
pub fn recorded(machine: &MachineDirectory, node: NodeName) -> String {
    let path = machine.path(format!("{node}.{EXTENSION}"));
    let bytes = machine.system.read(&path).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Describes a disk from its sysfs directory, such as `/dev/sdb, serial number Z4D0`.
fn describe(system: &dyn System, disk: &Path) -> Option<String> {
    let name = disk.file_name()?.display();
    if !system.has(disk) {
        return None;
    }

    // Depending on the driver, the serial number is in one of several sysfs files, possibly after a
    // binary header.
    for (attribute, header_bytes) in SERIALS {
        let Ok(bytes) = system.read(&disk.join(attribute)) else { continue };
        let serial: String = bytes
            .into_iter()
            .skip(header_bytes)
            .filter(u8::is_ascii_graphic)
            .map(char::from)
            .collect();
        if !serial.is_empty() {
            return Some(format!("/dev/{name}, serial number {serial}"));
        }
    }
    Some(format!("/dev/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::Linux;

    #[test]
    fn a_disk_is_named_with_its_serial_number_if_it_has_one() {
        // Imitate the disk's sysfs directory. At first it does not exist.
        let root = tempfile::tempdir().unwrap();
        let disk = root.path().join("sdb");
        assert_eq!(describe(&Linux, &disk), None);

        std::fs::create_dir_all(disk.join("device")).unwrap();
        assert_eq!(describe(&Linux, &disk).unwrap(), "/dev/sdb");

        // Add the SCSI serial number page: a 4-byte header, then the padded serial number.
        std::fs::write(disk.join("device/vpd_pg80"), b"\0\x80\0\x30    Z4D0\0").unwrap();
        assert_eq!(describe(&Linux, &disk).unwrap(), "/dev/sdb, serial number Z4D0");
    }
}
