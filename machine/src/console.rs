//! Turns the web console of this machine's gateway on or off.

use crate::directory::MachineDirectory;
use crate::file::MachineFile;
use dfs_client::advice;
use dfs_client::failure::Failure;
use dfs_core::types::id::Role;
use dfs_nodes::settings::GatewaySettings;
use std::net::SocketAddr;

/// Saves the console's address in `machine.toml`, and lets the service restart the gateway.
///
/// `None` turns the console off. Returns the new file.
pub async fn set_address(
    directory: &MachineDirectory,
    address: Option<SocketAddr>,
) -> Result<MachineFile, Failure> {
    let (_lock, mut file) = directory.lock_and_read(&directory.read()?).await?;
    let Some(index) = file.nodes.iter().position(|node| node.name.role == Role::Gateway) else {
        return Err(Failure::not_found("the console needs a gateway, and this machine has none")
            .hint(advice!("add both with `{:#} | {:#}`", "invite gateway", "join - --console")));
    };

    let old_address =
        directory.settings(&file, &file.nodes[index], GatewaySettings::load)?.console_listen;
    if address == old_address {
        return Ok(file);
    }

    let value = address.map_or("off".to_owned(), |address| address.to_string());
    file.settings.gateway.insert("console_listen".to_owned(), value.into());
    file.nodes[index].replacements += 1;
    directory.write(&file)?;
    Ok(file)
}
