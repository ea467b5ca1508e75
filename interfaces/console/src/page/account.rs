//! The viewer's own pages: keys and links, grants and quotas.

use super::element::{button, card, facts, main_button, name, row_action, table, table_or, time};
use super::sharing;
use super::usage;
use crate::action::{Action, device};
use crate::route::Route;
use crate::session::Viewer;
use crate::space;
use crate::usage_map::UsageMap;
use dfs_client::{Client, ClientError, FileName, WallTime};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{AccessKeyInfo, Quota, ShareSelection, UserInfo};
use maud::{Html, html};

/// Returns the page with which a session begins: the overview, or else the user's home.
pub async fn start(client: &Client, viewer: &Viewer) -> Route {
    if viewer.user.is_none() || viewer.is_observer {
        return Route::Overview;
    }
    Route::directory(home(client, viewer).await)
}

/// Returns the viewer's home directory, if there is one that the viewer can use.
pub async fn home(client: &Client, viewer: &Viewer) -> Option<FileName> {
    let user = viewer.user.as_ref()?;
    let grants = client.grants().usable_by(user).await.unwrap_or_default();
    let home = grants.into_iter().find(|grant| Some(grant.directory) == user.home);
    FileName::new(home?.name).ok()
}

/// Names a key or a link for screen readers.
fn access_key_label(key: &AccessKeyInfo) -> String {
    match key.scope.iter().flat_map(|scope| &scope.0).next().filter(|_| key.id.is_link()) {
        Some(entry) => format!("the link to {}", entry.selection()),
        None => format!("the key {}", key.id),
    }
}

/// Renders the access keys of `user`, and then the share links.
pub async fn access_key_cards(
    client: &Client,
    viewer: &Viewer,
    user: &str,
    now: WallTime,
) -> Result<Html, ClientError> {
    let mut keys = client.access_keys().list(Some(user)).await?;
    keys.sort_by_key(|key| std::cmp::Reverse(key.created));

    let dates = |key: &AccessKeyInfo| {
        html! {
            td.number.minor.soft { (time(key.created)) }
            td.number.optional {
                @match key.expires {
                    None => "never",
                    Some(expiry) if expiry <= now => "expired",
                    Some(expiry) => (time(expiry)),
                }
            }
            (row_action(Action::RevokeKey.on(&key.id), "Revoke", access_key_label(key)))
        }
    };
    let key_rows = html! {
        @for key in keys.iter().filter(|key| !key.id.is_link() && key.id.device_label().is_none()) {
            tr {
                th.wide scope="row" {
                    code { (key.id) } br;
                    small { @match &key.scope { Some(scope) => (name(scope)), None => "all rights of the user" } }
                    small.narrow { br; "created " (time(key.created)) @if let Some(expiry) = key.expires { br; @if expiry <= now { "expired " } @else { "expires " } (time(expiry)) } }
                }
                (dates(key))
            }
        }
    };
    let link_rows = html! {
        @for key in keys.iter().filter(|key| key.id.is_link()) {
            tr { td.wide { @for entry in key.scope.iter().flat_map(|scope| &scope.0) { (name(entry.selection())) } } (dates(key)) }
        }
    };

    let links =
        sharing::links(client, viewer, ShareSelection::MadeBy(user.to_owned()), &Route::Keys).await;
    let headings = |first| {
        [(first, ""), ("Created", "number minor"), ("Expires", "number optional"), ("", "number")]
    };
    Ok(html! {
        (device::list(&keys))
        (card("Access keys", "For S3 clients", table_or("Access keys", &headings("Key"), key_rows, "There are no access keys.")))
        (links)
        @if keys.iter().any(|key| key.id.is_link()) { (card("Presigned links", "", table("Presigned links", &headings("File"), link_rows))) }
    })
}

pub async fn keys(client: &Client, viewer: &Viewer, now: WallTime) -> Result<Html, ClientError> {
    let cards = access_key_cards(client, viewer, &viewer.name, now).await?;
    Ok(
        html! { div.toolbar { (main_button(Action::NewKey, "New access key")) @if viewer.has_signed_in { (button(Action::NewDevice, "Connect a drive")) } } (cards) },
    )
}

/// Returns the facts about a user that both the user and administrators see.
pub async fn limits(
    client: &Client,
    user: &UserInfo,
) -> Result<[(&'static str, Html); 4], ClientError> {
    let quota = user.settings.quota;
    let space = space::of_users(client, std::slice::from_ref(user)).await?[0];
    Ok([
        (
            "Signs in",
            html! {
                @if let Some(binding) = &user.binding { "at " (name(&binding.identity.issuer)) @if user.has_password { ", or " } }
                @if user.has_password { "with a password" } @else if user.binding.is_none() { "only with certificates and keys" }
            },
        ),
        ("Size", html! { (ByteCount(space.files)) " in the home folder and own buckets" }),
        (
            "Quota",
            html! {
                @if quota == Quota::default() { "none" } @else { (quota) }
                @if let Some(percent) = space.percent { "; " (percent) " % taken" }
            },
        ),
        (
            "Buckets",
            html! { @if user.buckets_max == 0 { "may not create any" } @else { "at most " (user.buckets_max) } },
        ),
    ])
}

/// Renders the grants that a user has, directly or through groups.
pub async fn grant_card(client: &Client, user: &UserInfo) -> Result<Html, ClientError> {
    let grants = client.grants().held_by(user).await?;
    let rows = html! {
        @for effective in &grants {
            @let grant = &effective.grant;
            tr {
                th.wide scope="row" { a href=(Route::directory(FileName::new(&grant.name).ok())) { (name(grant.name.or_root())) } }
                td.wrap.rights { (super::grants::rights(effective)) }
                td.optional.soft { (grant.principal) }
            }
        }
    };
    let headings = [("Folder", ""), ("Rights", ""), ("Granted to", "optional")];
    Ok(card("Access", "", table_or("Grants", &headings, rows, "No grant applies.")))
}

pub async fn page(client: &Client, viewer: &Viewer) -> Result<Html, ClientError> {
    let user = client.users().who_am_i().await?.user;
    let grants = grant_card(client, &user).await?;
    // An administrator would see everybody's quotas.
    let quotas = if viewer.is_admin {
        Vec::new()
    } else {
        UsageMap::fetch(client.tree(), None).await?.quotas
    };

    let limits = limits(client, &user).await?;
    let groups = (
        "Groups",
        html! { @if user.groups.is_empty() { "none" } @else { (user.groups.join(", ")) } },
    );
    Ok(html! {
        @if viewer.has_signed_in {
            div.toolbar {
                (button(Action::Invite, "Connect a computer"))
                (button(Action::NewDevice, "Connect a drive"))
                @if user.has_password { (button(Action::ChangePassword, "Change password")) }
            }
        }
        (card("Account", if viewer.is_admin { "You are an administrator" } else { "" }, facts(limits.into_iter().chain([groups]))))
        (grants)
        @if !quotas.is_empty() { (usage::quotas(&quotas)) }
    })
}
