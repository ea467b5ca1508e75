//! Tells `mirror status` whether a copy lacks the encryption of its source.
//!
//! Only a machine that runs the mirror has a key with which to ask the source.

use super::target::open_machine;
use crate::command::machine_options::MachineArgs;
use crate::command::runtime::run_interruptible;
use dfs_client::failure::Failure;
use dfs_core::wire::metadata::MirrorStatus;
use futures_util::future::join_all;
use std::path::Path;

/// The encryption at rest of a mirror's copy, compared with its source.
#[derive(Clone, Copy, Debug)]
pub enum CopyEncryption {
    Encrypted,
    /// Neither site is encrypted.
    None,
    /// Only the source is encrypted.
    Dropped,
    /// The copy is not encrypted, and the source could not be asked.
    Unknown,
}

impl CopyEncryption {
    /// Returns the encryption of each of a cluster's `mirrors`, or `None` for a source.
    ///
    /// May switch to the Unix user of the machine's service.
    pub fn of(
        mirrors: &[&MirrorStatus],
        is_encrypted: bool,
        machine: &MachineArgs,
        cluster: &Path,
    ) -> Result<Vec<Option<CopyEncryption>>, Failure> {
        let needs_sources = !is_encrypted && mirrors.iter().any(|status| status.target().is_some());
        let machine = needs_sources.then(|| open_machine(machine, cluster).ok()).flatten();

        run_interruptible(async |world| {
            let compare = async |status: &MirrorStatus| {
                status.target()?;
                let is_source_encrypted = match &machine {
                    Some(machine) => machine.is_source_encrypted(&world, status).await,
                    None => None,
                };
                Some(match is_source_encrypted {
                    _ if is_encrypted => CopyEncryption::Encrypted,
                    Some(true) => CopyEncryption::Dropped,
                    Some(false) => CopyEncryption::None,
                    None => CopyEncryption::Unknown,
                })
            };
            Ok(join_all(mirrors.iter().map(|status| compare(status))).await)
        })
    }

    /// Returns the value in JSON output.
    pub fn word(self) -> &'static str {
        match self {
            CopyEncryption::Encrypted => "encrypted",
            CopyEncryption::None => "none",
            CopyEncryption::Dropped => "dropped",
            CopyEncryption::Unknown => "unknown",
        }
    }

    /// Returns the description for people.
    pub fn text(self) -> &'static str {
        match self {
            CopyEncryption::Encrypted => "encrypted at rest",
            CopyEncryption::None => "none, as at the source",
            CopyEncryption::Dropped => "the source is encrypted, but this copy is plain text",
            CopyEncryption::Unknown => {
                "this copy is plain text, and the source may be encrypted; to ask it, run this as \
                 root on the mirror's machine"
            }
        }
    }
}
