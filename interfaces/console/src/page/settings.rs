//! The page with a directory's grants, quota, class and snapshot schedule.

use super::element::{button, card, counted, facts};
use super::{grants, sharing};
use crate::action::Action;
use crate::listing::{Place, target};
use crate::route::Route;
use crate::session::Viewer;
use dfs_client::{Client, ClientError, FileName, Right};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{Quota, SNAPSHOTTERS, ShareSelection};
use maud::{Html, html};

/// Fetches and renders the page. It leaves out what the viewer may not see.
pub async fn page(
    client: &Client,
    viewer: &Viewer,
    directory: Option<&FileName>,
    place: &Place,
) -> Result<Html, ClientError> {
    let (tree, snapshots) = (client.tree(), client.snapshots(directory.cloned()));
    let (usage, class, schedule, access) = tokio::join!(
        tree.usage(target(directory)),
        tree.class(target(directory)),
        snapshots.schedule(),
        client.grants().effective(target(directory)),
    );
    let (usage, may_manage) = (usage?, place.rights.has(Right::Manage));
    let total = usage.usage;

    // Nobody can lift their own quota, so it belongs to those who manage the folder above.
    let above = tree.find_with_rights(target(directory.and_then(FileName::parent).as_ref())).await;
    let may_limit = viewer.is_admin
        || (directory.is_some() && above.is_ok_and(|found| found.rights.has(Right::Manage)));

    let link = |action: Action| action.link().with_some("name", directory);
    let setting = |value: String, action, is_allowed: bool, label: &str| {
        html! { (value) @if is_allowed { " · " a href=(link(action)) aria-label={ "Change the " (label) } { "Change" } } }
    };
    let quota =
        if total.quota == Quota::default() { "none".to_owned() } else { total.quota.to_string() };
    let mut rows = vec![
        ("Size", html! { (ByteCount(total.bytes)) " in " (counted(total.files, "file", "files")) }),
        ("Folder quota", setting(quota, Action::Quota, may_limit, "quota")),
    ];
    rows.extend(class.map(|class| {
        ("Disks", setting(class.to_string(), Action::Class, may_manage, "class of disks"))
    }));
    rows.extend(schedule.map(|schedule| {
        (
            "Snapshot schedule",
            setting(schedule.to_string(), Action::Schedule, viewer.is_admin, "schedule"),
        )
    }));
    let covering = client.share_links().list(ShareSelection::Covering(target(directory))).await;
    let is_linked = covering.iter().flatten().any(|link| link.fault.is_none());
    rows.extend(access.iter().map(|access| {
        let audience = grants::audience(access.exposure);
        ("Access", html! { (audience) @if is_linked { "; also open through a link" } })
    }));

    let route = Route::Settings { name: directory.cloned() };
    let links =
        sharing::links(client, viewer, ShareSelection::Covering(target(directory)), &route).await;
    if let Some(directory) = directory
        && access.iter().flat_map(|access| access.exposure).any(|it| !it.whole.anybody.is_empty())
        && let Some(address) = sharing::public_address(client, viewer, &directory.prefix()).await
    {
        rows.push(("Public address", address));
    }

    Ok(html! {
        div.toolbar {
            @if may_manage { (button(link(Action::Grant), "Give access")) }
            @if viewer.is_admin || (may_manage && viewer.is_in(SNAPSHOTTERS)) { (button(link(Action::TakeSnapshot), "Take a snapshot")) }
        }
        (card("Folder", "", facts(rows)))
        @if let Ok(access) = &access { (grants::table(access, directory, may_manage)) }
        (links)
        @if !usage.quotas.is_empty() { (super::usage::quotas(&usage.quotas)) }
    })
}
