//! The commands that set up and run a machine of a cluster.

pub mod console;
pub mod disks;
pub mod doctor;
pub mod init;
pub mod invite;
pub mod join;
pub mod leave;
pub mod serve;
pub mod set_address;

use crate::view::output::note;
use dfs_client::ShellCommand;
use dfs_client::failure::Failure;
use dfs_machine::directory::{MachineDirectory, start_command};
use dfs_machine::file::MachineFile;
use dfs_machine::network;

/// The minimum width of the column of node names.
const NAME_WIDTH_MIN: usize = 11;

/// Prints a machine's nodes and ports, and how to start its service.
///
/// `file` is the machine's configuration.
fn report(directory: &MachineDirectory, file: &MachineFile) -> Result<(), Failure> {
    let name_lengths = file.nodes.iter().map(|node| node.name.to_string().len());
    let width = name_lengths.fold(NAME_WIDTH_MIN, usize::max);

    for node in &file.nodes {
        let Some(data) = directory.data_of(node) else {
            // A gateway has no data directory, so print only its listening address.
            let settings = file.settings_of(node);
            note(format_args!(
                "  {:<width$} {}",
                node.name,
                settings["listen"].as_str().unwrap_or_default()
            ));
            let console = settings.get("console_listen").and_then(|value| value.as_str());
            if let Some(address) = console.filter(|address| *address != "off") {
                let scheme =
                    if settings.contains_key("tls_certificate") { "https" } else { "http" };
                note(format_args!(
                    "  {:<width$} {scheme}://{address}  (to sign in: {})",
                    "console",
                    ShellCommand::dfs("users password NAME")
                ));
            }
            continue;
        };

        let class = directory.class_of(file, node).map(|class| format!("  ({class})"));
        let class = class.unwrap_or_default();
        note(format_args!(
            "  {:<width$} {}  {}{class}",
            node.name,
            file.address_of(node),
            data.display()
        ));
    }

    note(format_args!(
        "open these ports to all nodes and clients: {}",
        network::ports_to_open(file)
    ));
    if directory.service_lock().is_held()? {
        note("the service is running and will start new nodes automatically");
    } else {
        note(format_args!("now start the service: {}", start_command(directory.root())));
    }
    Ok(())
}

/// Adds a hint on how to finish or cancel an interrupted `leave` or `disks remove`.
///
/// `drain` is the `dfs-cli drain` command that selects the same nodes.
fn explain_interruption(failure: Failure, drain: ShellCommand) -> Failure {
    if failure.kind != Failure::interrupted().kind {
        return failure;
    }

    failure.hint(format_args!(
        "any drain already started will continue, so do not wipe a disk yet; run this again to \
         finish, or cancel with `{}`",
        drain.words("--cancel")
    ))
}
