//! `disks`: lists, adds, replaces and removes this machine's disks.
//!
//! The commands authenticate to the cluster as the host.

use crate::command::machine_options::{CheckArgs, DiskArgs, MachineArgs};
use crate::command::runtime::run_with_client;
use crate::verb::file::class::class_preference;
use crate::view::output::{note, print, print_lines};
use crate::view::table::Table;
use clap::{Args, Subcommand};
use dfs_client::failure::Failure;
use dfs_client::{ShellCommand, advice};
use dfs_core::placement::class::ClassPreference;
use dfs_core::types::id::NodeName;
use dfs_core::types::unit::ByteCount;
use dfs_machine::disk::NamedPath;
use dfs_machine::disks;
use dfs_machine::disks::{DiskChoice, DiskReport, Removal};
use dfs_machine::replace::Replacement;

const EXAMPLES: &str = "\
Examples:
  dfs-cli disks list
  dfs-cli disks add /mnt/disk3
  dfs-cli disks replace /mnt/disk2
  dfs-cli disks remove /mnt/disk1
  dfs-cli disks class /mnt/disk1 hdd

Run these commands as root on the machine. They need no invitation, and the service applies the \
changes immediately.";

const REPLACE_EXAMPLES: &str = "\
Examples:
  dfs-cli disks replace /mnt/disk2                 a new disk is mounted in its place
  dfs-cli disks replace storage-4 /mnt/disk5
  dfs-cli disks replace metadata-2                 after its data was lost, or moved aside
  dfs-cli disks replace storage-4 --keep-data      if its log says it previously had another disk

The node keeps its number and port. The copies on its old disk no longer count, and repair \
recreates them. For a disk that still works, add the new one and remove the old one instead.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DisksArgs {
    #[command(subcommand)]
    verb: DisksVerb,
}

#[derive(Debug, Subcommand)]
enum DisksVerb {
    /// List this machine's nodes with their directories and states
    #[command(after_help = "Example:\n  dfs-cli disks list")]
    List {
        /// Print JSON (described in docs/reference/json.md)
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        machine: MachineArgs,
    },
    /// Add a storage node for each new disk
    #[command(after_help = "Example:\n  dfs-cli disks add /mnt/disk3 /mnt/disk4")]
    Add {
        /// One empty directory on each disk
        #[arg(value_name = "DIR", required = true)]
        data: Vec<NamedPath>,
        #[command(flatten)]
        checks: CheckArgs,
        #[command(flatten)]
        machine: MachineArgs,
    },
    /// Replace a node's failed disk with an empty one
    Replace(ReplaceArgs),
    /// Move all data off a disk and remove its node
    #[command(after_help = "Example:\n  dfs-cli disks remove /mnt/disk1\n\nYou can interrupt the \
         command and run it again. The files on the disk are not deleted.")]
    Remove {
        /// The disk: its directory, or the name of its node
        #[arg(value_name = "DIR|NODE")]
        disk: DiskChoice,
        #[command(flatten)]
        machine: MachineArgs,
    },
    /// Say whether a disk is an SSD or an HDD, if the detection is wrong
    #[command(after_help = "Example:\n  dfs-cli disks class /mnt/disk1 hdd\n\nVirtual disks, ZFS \
         and Btrfs are detected as SSDs. The disk's node restarts, and data then moves to the \
         disks of its class.")]
    Class {
        /// The disk: its directory, or the name of its node
        #[arg(value_name = "DIR|NODE")]
        disk: DiskChoice,
        /// The class; auto detects it again
        #[arg(value_parser = class_preference())]
        class: ClassPreference,
        #[command(flatten)]
        machine: MachineArgs,
    },
}

#[derive(Args, Debug)]
#[command(after_help = REPLACE_EXAMPLES)]
struct ReplaceArgs {
    /// The failed disk: its directory, or the name of its node
    #[arg(value_name = "DIR|NODE")]
    old: DiskChoice,
    /// Empty directory on the new disk [default: the same directory]
    #[arg(value_name = "NEW")]
    new: Option<NamedPath>,
    /// Accept a disk that already holds this node's data, for example after recovering from an
    /// older backup
    #[arg(long, conflicts_with = "new")]
    keep_data: bool,
    #[command(flatten)]
    disks: DiskArgs,
    /// Continue even if some chunks have no other copy, or the cluster cannot be reached
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    machine: MachineArgs,
}

impl DisksArgs {
    /// Lists, adds, replaces or removes disks, or sets the class of one.
    pub fn run(self) -> Result<(), Failure> {
        let (DisksVerb::List { machine, .. }
        | DisksVerb::Add { machine, .. }
        | DisksVerb::Replace(ReplaceArgs { machine, .. })
        | DisksVerb::Class { machine, .. }
        | DisksVerb::Remove { machine, .. }) = &self.verb;
        let directory = machine.open()?;
        let file = directory.read()?;
        // Remember which node is being removed, for the hint after an interruption.
        let node_to_remove = match &self.verb {
            DisksVerb::Remove { disk, .. } => Some(disk.find(&directory, &file)?.name),
            _ => None,
        };

        let outcome = run_with_client(
            |world| directory.client(world, &file),
            async |world, client| match self.verb {
                DisksVerb::List { json, .. } => {
                    let (reports, failure) = disks::list(&directory, &file, client).await;
                    // Print the disks even if part of the listing failed.
                    show(reports, json).and(failure.map_or(Ok(()), Err))
                }
                DisksVerb::Add { data, checks, .. } => {
                    let (file, has_changed) =
                        disks::add(world, &directory, &file, client, &data, checks.into()).await?;
                    if has_changed {
                        note(format_args!("{} now has:", file.name));
                    } else {
                        note(advice!(
                            "nothing to add; to swap an old disk for a new one, use {}. This \
                             machine has:",
                            "disks replace"
                        ));
                    }
                    super::report(&directory, &file)
                }
                DisksVerb::Replace(ReplaceArgs {
                    old,
                    new,
                    keep_data,
                    disks: DiskArgs { same_disk },
                    force,
                    ..
                }) => {
                    let replacement = Replacement { old, new, keep_data, same_disk, force };
                    let (node, path) = replacement.run(world, &directory, &file, client).await?;
                    note(advice!(
                        "{node} now uses {}; {} shows when its data has been restored",
                        path.display().to_string(),
                        "status"
                    ));
                    if matches!(directory.service_lock().is_held(), Ok(false)) {
                        note("the service is not running; start it to bring the node back");
                    }
                    Ok(())
                }
                DisksVerb::Class { disk, class, .. } => {
                    let (node, class) =
                        disks::set_class(&directory, &file, &disk, class.fixed_class()).await?;
                    note(advice!(
                        "{node} has the class {class}; {} shows it once the node has started",
                        "nodes"
                    ));
                    Ok(())
                }
                DisksVerb::Remove { disk, .. } => {
                    let (node, removal) =
                        disks::remove(world, &directory, &file, client, &disk).await?;
                    note(removal_text(node, removal));
                    Ok(())
                }
            },
        );

        match node_to_remove {
            Some(node) => {
                let drain = ShellCommand::dfs("drain").operand(node.to_string());
                outcome.map_err(|failure| super::explain_interruption(failure, drain))
            }
            None => outcome,
        }
    }
}

/// Describes how a node was removed, and whether its disk can be wiped.
fn removal_text(node: NodeName, removal: Removal) -> String {
    match removal {
        // Identify the disk by its label file `NODE`, because another node's disk may now be
        // mounted on its directory.
        Removal::Drained => {
            format!("removed {node}; the disk whose NODE file names {node} can be wiped")
        }
        Removal::Earlier => advice!(
            "removed {node}; it had already left the cluster, so keep its disk until {} succeeds",
            "fsck"
        )
        .to_string(),
        Removal::Unregistered => {
            format!("removed {node}; the cluster did not know it, so nothing was moved")
        }
    }
}

fn show(reports: Vec<DiskReport>, as_json: bool) -> Result<(), Failure> {
    if as_json {
        return print_lines(reports);
    }

    let size_text =
        |bytes: Option<u64>| bytes.map_or("-".to_owned(), |bytes| ByteCount(bytes).to_string());
    let mut table = Table::new(["NODE", ">PORT", "STATE", "DISK", ">USED", ">FREE", "DIRECTORY"]);
    for DiskReport { node, directory, port, state, disk, used_bytes, free_bytes } in reports {
        table.row([
            &node,
            &port,
            &state.as_deref().unwrap_or("-"),
            &disk.as_deref().unwrap_or("-"),
            &size_text(used_bytes),
            &size_text(free_bytes),
            &directory.unwrap_or_default().display(),
        ]);
    }
    print(table)
}
