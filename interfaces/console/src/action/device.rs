//! Makes and lists the passwords with which devices use WebDAV.

use super::{ActionResult, Call};
use crate::form::{Consent, Form, Outcome};
use crate::page::account::home;
use crate::page::command::copyable;
use crate::page::element::{card, facts, name, row_action, table_or, time};
use crate::route::{Route, percent_encoded};
use dfs_client::ShellCommand;
use dfs_client::failure::Failure;
use dfs_core::wire::metadata::{AccessKeyId, AccessKeyInfo};
use maud::{Html, html};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};

/// Renders the devices among a user's access keys.
pub fn list(keys: &[AccessKeyInfo]) -> Html {
    let rows = html! {
        @for (key, device) in keys.iter().filter_map(|key| Some((key, key.id.device_name()?))) {
            tr {
                th.wide scope="row" { (name(&device)) }
                td.number.minor.soft { (time(key.created)) }
                (row_action(super::Action::RevokeKey.on(&key.id), "Revoke", &device))
            }
        }
    };
    let headings = [("Device", ""), ("Created", "number minor"), ("", "number")];
    card("Devices", "For WebDAV", table_or("Devices", &headings, rows, "No device has a drive."))
}

pub async fn create(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    form.begin("Connect a drive", Route::Keys);
    if !call.viewer.has_signed_in {
        return Err(Failure::refused("only the console of a gateway serves drives").into());
    }
    form.explain("A drive shows your files in Finder, Explorer or an app, through WebDAV. Each device gets a password of its own, which gives your access to files and nothing else.");
    let device = form.text("device", "Name of the device", "", "Such as Work laptop");
    if form.submit("Create password", ShellCommand::default())? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let id = device.parse(|name| {
        let label = percent_encode(name.trim().as_bytes(), NON_ALPHANUMERIC).to_string();
        let id =
            AccessKeyId::device(call.site.world.entropy.wide_number(), &label.replace('%', "_"));
        if label.is_empty() { Err("name the device") } else { id.or(Err("use a shorter name")) }
    })?;
    let password = call.client.access_keys().create_device(id).await?;

    let origin = call.origin.unwrap_or_default();
    let mut address = format!("{origin}{}/", dfs_webdav::PREFIX);
    for part in home(call.client, call.viewer).await.iter().flat_map(|home| home.components()) {
        address += &format!("{}/", percent_encoded(&String::from_utf8_lossy(part)));
    }
    let user = &call.viewer.name;
    let rclone =
        format!("rclone config create dfs webdav url={address} user={user} pacer_min_sleep=0");
    Ok(Outcome::ShowResult(html! {
        p { "Copy the password now. It is shown only once." }
        (facts([
            ("Address", copyable("the address", &address)),
            ("User", copyable("the user", user)),
            ("Password", copyable("the password", &password.0)),
        ]))
        p { "For all folders that you can use, end the address after " code { (dfs_webdav::PREFIX) "/" } "." }
        @if !origin.starts_with("https:") {
            p { b { "This address has no TLS. " } "The password travels in the clear, and Windows refuses to send it." }
        }
        (facts([
            ("macOS", html! { "In Finder, choose Go, then Connect to Server, and enter the address." }),
            ("Windows", html! { "In Explorer, right-click This PC, choose Map network drive, and enter the address as the folder." }),
            ("Linux", html! { "In Files, enter " code { (address.replacen("http", "dav", 1)) } " as a server's address. In Dolphin, put " code { "web" } " before it." }),
            ("Phones", html! { "Add a WebDAV server in a file manager that offers one." }),
            ("rclone", html! { (copyable("the command", &rclone)) " Then set the password with " code { "rclone config" } "." }),
        ]))
    }))
}
