//! Converts the errors of node lookups and safety checks into failures, with advice for the user of
//! `dfs-cli`.

use crate::admin::cluster::{NodeLookupError, PrecautionError};
use crate::operator::failure::{Failure, FailureKind};
use crate::operator::report::words::names;
use dfs_core::types::id::NodeName;
use dfs_core::types::shell_command::ShellCommand;

impl From<NodeLookupError> for Failure {
    fn from(error: NodeLookupError) -> Failure {
        let hint = match error {
            NodeLookupError::Request(cause) => return cause.into(),
            NodeLookupError::NoSuchNode(_) => "`dfs-cli nodes` lists all nodes",
            NodeLookupError::NoSuchDisk { .. } => {
                "`dfs-cli nodes` lists all disks; refer to a removed node by its number, as in \
                 storage-3"
            }
            NodeLookupError::EmptyHost | NodeLookupError::EmptyZone => {
                "`dfs-cli nodes` shows their locations"
            }
        };

        Failure::new(FailureKind::NotFound, error).hint(hint)
    }
}

impl From<PrecautionError> for Failure {
    fn from(error: PrecautionError) -> Failure {
        let refusal = Failure::new(FailureKind::Refused, &error);

        match error {
            PrecautionError::Request(cause) => cause.into(),
            PrecautionError::Lookup(cause) => cause.into(),
            PrecautionError::NotDrained(node) => refusal.hint(format_args!(
                "run `{}` first; if it has just stopped, wait until `dfs-cli nodes` shows it as \
                 dead",
                ShellCommand::dfs("drain").operand(node.to_string())
            )),
            PrecautionError::HasLastCopies { .. } => refusal.hint(
                "start and drain it, or abandon these files with --force; `dfs-cli fsck` lists \
                 the ones that have a name",
            ),
            PrecautionError::TooFewZones { .. } => refusal.hint(
                "add a zone, or use --force; the failure of one zone would then destroy several \
                 copies of a chunk",
            ),
            PrecautionError::UnknownKeys(nodes) => {
                let message = format!(
                    "this would lock out {}: the cluster does not know their keys",
                    names(&nodes)
                );
                Failure::new(FailureKind::Refused, message).hint(
                    "run `dfs-cli certs renew --recovery-key FILE` on their machines first; if \
                     they are not yours, add --force",
                )
            }
            PrecautionError::StripesDoNotFit(_) => refusal.hint(
                "add a disk with `dfs-cli disks add`, or run `dfs-cli erasure off` and wait for \
                 the copies",
            ),
            PrecautionError::TooLittleSpace(_) => refusal.hint(
                "add a disk with `dfs-cli disks add`, or delete and purge files; `dfs-cli drain` \
                 skips this check",
            ),
        }
    }
}

/// Returns the failure for an unknown node name.
pub fn no_such_node(node: NodeName) -> Failure {
    NodeLookupError::NoSuchNode(node).into()
}
