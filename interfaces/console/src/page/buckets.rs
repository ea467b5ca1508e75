//! The pages of buckets.

use super::element::{
    button, card, counted, empty, facts, main_button, name, row_action, table, table_or, time,
};
use super::tone::Icon;
use super::{grants, sharing};
use crate::action::Action;
use crate::route::Route;
use crate::session::Viewer;
use dfs_client::report::moment::utc;
use dfs_client::s3::granted_rights;
use dfs_client::{Client, ClientError, FileName, FileTarget, NameBytes, Right, Rights};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{
    BucketName, LifecycleRule, ObjectExpiry, Openness, PublicAccessBlock, Versioning,
};
use maud::{Html, html};

pub fn files_of(bucket: &BucketName) -> Route {
    Route::directory(FileName::new(bucket.as_str()).ok())
}

pub async fn list(client: &Client, viewer: &Viewer) -> Result<Html, ClientError> {
    let buckets = client.buckets().list().await?;
    let exposures = client.grants().exposures(&buckets).await?;
    let is_public = |it: &Option<Openness>| it.is_some_and(|it| !it.whole.anybody.is_empty());
    let gateway =
        if exposures.iter().any(is_public) { viewer.endpoint(client).await } else { None };
    let rows = html! {
        @for (bucket, exposure) in buckets.iter().zip(exposures) {
            tr {
                th.wide scope="row" { a.entry href=(files_of(&bucket.name)) { (Icon::DIRECTORY) (name(&bucket.name)) } }
                td.wrap {
                    (grants::audience(exposure))
                    @if let Some(gateway) = gateway.as_ref().filter(|_| is_public(&exposure)) { br; (sharing::object_link(gateway, format!("{}/", bucket.name).as_bytes())) }
                }
                td.optional { (bucket.owner) }
                td.optional { (<&str>::from(bucket.versioning)) }
                td.number.minor.soft { (time(bucket.created)) }
                (row_action(Route::Bucket(bucket.name.clone()), "Settings", &bucket.name))
            }
        }
    };
    let headings = [
        ("Name", ""),
        ("Access", ""),
        ("Owner", "optional"),
        ("Versioning", "optional"),
        ("Created", "number minor"),
        ("", "number"),
    ];

    let owned = buckets.iter().filter(|bucket| bucket.owner == viewer.name).count();
    let allowed = viewer.user.as_ref().map_or(0, |user| user.buckets_max);
    Ok(html! {
        @if viewer.is_admin || owned < allowed as usize { div.toolbar { (main_button(Action::NewBucket, "New bucket")) } }
        @else if allowed == 0 { p.soft { "You may not create buckets. An administrator can allow that." } }
        @else { p.soft { "You may own " (counted(allowed.into(), "bucket", "buckets")) ". An administrator can raise that limit." } }
        div.card {
            @if buckets.is_empty() { (empty("No buckets yet", "S3 clients need a bucket.")) }
            @else { (table("Buckets", &headings, rows)) }
        }
    })
}

pub async fn one(
    client: &Client,
    viewer: &Viewer,
    bucket: &BucketName,
) -> Result<Html, ClientError> {
    let found = client.buckets().find(bucket).await?;
    let info = &found.info;
    let may_manage = found.rights.has(Right::Manage);
    let settings =
        if may_manage { Some(client.buckets().show(info.directory).await?.settings) } else { None };

    let access = client.grants().effective(FileTarget::Inode(info.directory)).await?;
    let is_blocked = info.public_access_block == Some(PublicAccessBlock::FULL);
    let audience = html! { (grants::audience(access.exposure)) @if is_blocked { "; all public access is blocked" } };
    let usage =
        client.tree().usage(FileTarget::Inode(info.directory)).await.ok().map(|reply| reply.usage);
    let is_empty = usage.is_none_or(|usage| {
        usage.files == 0
            && usage
                .unnamed
                .is_none_or(|unnamed| unnamed.kept_bytes == 0 || info.versioning == Versioning::Off)
    });
    let key_rights = match &viewer.user {
        Some(user) => granted_rights(client, user, &format!("{bucket}/")).await?,
        None => Rights::NONE,
    };

    let change = |action: Action, label: &str| {
        html! { @if may_manage { " · " a href=(action.on(bucket)) aria-label={ "Change the " (label) } { "Change" } } }
    };
    let details = facts([
        ("Owner", html! { (info.owner) }),
        ("Created", time(info.created)),
        (
            "Size",
            html! { @if let Some(usage) = usage { (ByteCount(usage.bytes)) " in " (counted(usage.files, "file", "files")) } @else { "unknown" } },
        ),
        ("Access", html! { (audience) (change(Action::BucketAccess, "access")) }),
        (
            "Versioning",
            html! { (<&str>::from(info.versioning)) @if info.locking.is_some() { ", as object locks require" } @else { (change(Action::Versioning, "versioning")) } },
        ),
    ]);

    let rules = html! {
        @for rule in settings.iter().flat_map(|settings| &settings.lifecycle) {
            tr {
                th.wrap scope="row" { (name(&rule.id)) }
                td.wide { (name(describe(rule))) }
                (row_action(Action::RemoveRule.on(bucket).with("id", &rule.id), "Remove", &rule.id))
            }
        }
    };
    let rules = table_or(
        "Lifecycle rules",
        &[("Rule", ""), ("Effect", ""), ("", "number")],
        rules,
        "Nothing expires.",
    );

    Ok(html! {
        div.toolbar {
            (main_button(files_of(bucket), "Browse files"))
            @if !key_rights.is_empty() { (button(Action::NewKey.link().with("only", bucket), "New key for this bucket")) }
            @if may_manage {
                (button(Action::NewRule.on(bucket), "New lifecycle rule"))
                @if is_empty { (button(Action::RemoveBucket.on(bucket), "Remove bucket")) }
            }
        }
        (card("Bucket", if may_manage && !is_empty { "It can be removed once it is empty" } else { "" }, details))
        (grants::table(&access, Some(&bucket.directory()), may_manage))
        @if may_manage { (card("Lifecycle", "", rules)) }
    })
}

/// Says what a rule deletes.
pub fn describe(rule: &LifecycleRule) -> String {
    let after =
        |what: &str, days: u32| format!("{what} after {}", counted(days.into(), "day", "days"));
    let effects = [
        rule.expiry.map(|expiry| match expiry {
            ObjectExpiry::Days(days) => after("files", days),
            ObjectExpiry::Date(date) => format!("files from {} on", utc(date)),
        }),
        rule.older_version_days.map(|days| after("old versions", days)),
        rule.multipart_days.map(|days| after("unfinished uploads", days)),
        rule.removes_lone_markers.then(|| "delete markers without versions".to_owned()),
    ];

    let filter = &rule.filter;
    let has_conditions =
        !filter.tags.is_empty() || filter.larger_than.or(filter.smaller_than).is_some();
    format!(
        "{} {}{}{}",
        if rule.is_enabled { "Deletes" } else { "Is disabled; would delete" },
        Vec::from_iter(effects.into_iter().flatten()).join(", "),
        if filter.prefix.is_empty() {
            String::new()
        } else {
            format!(", if their names begin with {}", NameBytes::from(&filter.prefix))
        },
        if has_conditions { ", if their tags and sizes match" } else { "" },
    )
}
