//! Converts the errors of node lookups and safety checks into failures, with advice for the user of
//! `dfs-cli`.

use crate::admin::cluster::{NodeLookupError, PrecautionError};
use crate::operator::failure::Failure;
use crate::operator::report::words::names;
use dfs_core::advice;
use dfs_core::types::id::NodeName;
use dfs_core::types::shell_command::ShellCommand;

impl From<NodeLookupError> for Failure {
    fn from(error: NodeLookupError) -> Failure {
        let hint = match error {
            NodeLookupError::Request(cause) => return cause.into(),
            NodeLookupError::NoSuchNode(_) => advice!("{} lists all nodes", "nodes"),
            NodeLookupError::NoSuchDisk { .. } => advice!(
                "{} lists all disks; refer to a removed node by its number, as in storage-3",
                "nodes"
            ),
            NodeLookupError::EmptyHost | NodeLookupError::EmptyZone => {
                advice!("{} shows their locations", "nodes")
            }
        };

        Failure::not_found(error).hint(hint)
    }
}

impl From<PrecautionError> for Failure {
    fn from(error: PrecautionError) -> Failure {
        let refusal = Failure::refused(&error);

        match error {
            PrecautionError::Request(cause) => cause.into(),
            PrecautionError::Lookup(cause) => cause.into(),
            PrecautionError::NotDrained(node) => refusal.hint(advice!(
                "run {} first; if it has just stopped, wait until {} shows it as dead",
                ShellCommand::dfs("drain").operand(node.to_string()),
                "nodes"
            )),
            PrecautionError::HasLastCopies { .. } => refusal.hint(advice!(
                "start and drain it, or abandon these files with {:#}; {} lists the ones that have \
                 a name",
                "--force",
                "fsck"
            )),
            PrecautionError::JournalsWaiting(_) => refusal.hint(advice!(
                "start the nodes that {} names, or risk these writes with {:#}",
                "status",
                "--force"
            )),
            PrecautionError::TooFewZones { .. } => refusal.hint(advice!(
                "add a zone, or use {:#}; the failure of one zone would then destroy several \
                 copies of a chunk",
                "--force"
            )),
            PrecautionError::UnknownKeys(nodes) => {
                let message = format!(
                    "this would lock out {}: the cluster does not know their keys",
                    names(&nodes)
                );
                Failure::refused(message).hint(advice!(
                    "run {} on their machines first; if they are not yours, add {:#}",
                    "certs renew --recovery-key FILE",
                    "--force"
                ))
            }
            PrecautionError::StripesDoNotFit(_) => refusal.hint(advice!(
                "add a disk with {}, or run {} and wait for the copies",
                "disks add",
                "erasure off"
            )),
            PrecautionError::TooLittleSpace(_) => refusal.hint(advice!(
                "add a disk with {}, or delete and purge files; {} skips this check",
                "disks add",
                "drain"
            )),
        }
    }
}

/// Returns the failure for an unknown node name.
pub fn no_such_node(node: NodeName) -> Failure {
    NodeLookupError::NoSuchNode(node).into()
}
