//! Renders the pages from the polled cluster state, each page's own data, and the current time.
//!
//! `maud` escapes all text. Nothing here uses `from_already_escaped`, so no name can become markup.

pub mod account;
pub mod activity;
pub mod buckets;
mod chart;
pub mod clients;
pub mod command;
pub mod element;
mod events;
pub mod file;
mod files;
pub mod folder_picker;
pub mod form;
mod grants;
mod hosts;
mod list;
mod node;
mod nodes;
pub mod notice;
mod overview;
pub mod past;
mod repair;
pub mod settings;
pub mod sharing;
mod snapshots;
mod tone;
mod treemap;
mod usage;
pub mod users;
pub mod visit;

#[cfg(test)]
mod tests;

use super::history::age;
use super::lookup::{Lookup, PageData};
use super::observation::Observation;
use super::route::Route;
use super::session::Viewer;
use command::capitalised;
use dfs_client::ClientError;
use dfs_core::model::ADMINISTRATORS;
use dfs_core::types::time::WallTime;
use element::{banner, empty, rounded, time_of_day};
use maud::{DOCTYPE, Html, html};
use std::time::Duration;
use tone::Tone;

/// Page data older than this is greyed out, and shown with its age.
const LOOKUP_AGE_MAX: Duration = Duration::from_secs(10);

/// The data that is available to every page.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub observation: &'a Observation,
    pub now: WallTime,
    pub viewer: &'a Viewer,
    /// The result of the viewer's last change.
    pub notice: Option<&'a str>,
}

impl Context<'_> {
    /// Greys out `content` if there is no leader, because its data is then stale.
    fn grey_if_stale(self, content: Html) -> Html {
        html! { div.stack.old[!self.observation.has_leader] { (content) } }
    }

    /// Renders a banner that reports the missing leader and the age of the page's data.
    fn age_notice(self, received_at: Option<WallTime>) -> Html {
        let text = html! {
            b { "No metadata leader is responding. " }
            @if let Some(at) = received_at {
                "Grey figures are " (rounded(age(at, self.now))) " old, from " (time_of_day(at)) " UTC."
            } @else {
                "Nothing more is known, and the rest of this page cannot be shown without a leader."
            }
        };
        banner(Tone::Warning, text)
    }

    /// If there is no leader, renders a banner with the age of the last leader's data.
    fn outage_notice(self) -> Html {
        let received_at = self.observation.report.as_ref().map(|report| report.at);
        html! { @if !self.observation.has_leader { (self.age_notice(received_at)) } }
    }
}

/// Renders the HTML document for `route`. `lookup` is the data that was fetched for this page.
///
/// Only observers (users who may monitor the cluster) see the pages about the cluster's state.
pub fn render(context: Context<'_>, route: &Route, lookup: Option<&Lookup>) -> Html {
    let plain = |title: &str, tab| {
        let content = html! { h1 { (element::name(title)) } (page_data(context, route, lookup)) };
        (title.to_owned(), tab, content)
    };

    let (title, tab, content) = match route {
        Route::Overview
        | Route::Nodes
        | Route::Node(_)
        | Route::Events { .. }
        | Route::AtRisk
        | Route::Clients
            if !context.observation.is_observer =>
        {
            ("Your files".to_owned(), Route::ROOT, not_observer())
        }
        Route::Users(_) | Route::User(_) if !context.viewer.is_admin => {
            let text = empty("This page is for administrators", "Only they can see other users.");
            ("Users".to_owned(), Route::USERS, html! { h1 { "Users" } div.card { (text) } })
        }
        Route::Overview => ("Overview".to_owned(), Route::Overview, overview::page(context)),
        Route::Nodes => ("Nodes".to_owned(), Route::Nodes, nodes::page(context)),
        Route::Node(name) => {
            let report = match lookup {
                Some(Lookup { subject: Ok(PageData::Node(report)), .. }) => Some(&**report),
                _ => None,
            };
            (name.to_string(), Route::Nodes, node::page(context, *name, report))
        }
        Route::Events { before } => {
            ("Events".to_owned(), Route::EVENTS, events::page(context, *before))
        }
        Route::AtRisk => {
            let content = html! { (files::heading(context, route, None)) (context.outage_notice()) (files::at_risk(context)) };
            (files::title(route, lookup), Route::ROOT, content)
        }
        Route::Usage { name } => {
            let content =
                html! { (usage::heading(name.as_ref())) (page_data(context, route, lookup)) };
            (usage::title(name.as_ref()), Route::USAGE, content)
        }
        Route::Directory { .. }
        | Route::Search { .. }
        | Route::File { .. }
        | Route::Trash { .. }
        | Route::Activity { .. }
        | Route::Settings { .. }
        | Route::Versions { .. }
        | Route::SnapshotRoots
        | Route::Snapshots { .. } => {
            let content = html! { (files::heading(context, route, lookup)) (page_data(context, route, lookup)) };
            (files::title(route, lookup), Route::ROOT, content)
        }
        Route::Buckets => plain("Buckets", Route::Buckets),
        Route::Bucket(name) => plain(name.as_str(), Route::Buckets),
        Route::Keys => plain("Keys", Route::Keys),
        Route::Account => plain(&context.viewer.name, Route::Account),
        Route::Clients => plain("Clients", Route::Clients),
        Route::Users(_) => plain("Users", Route::USERS),
        Route::User(name) => plain(name, Route::USERS),
    };

    // Only the pages for monitoring refresh themselves. The others have fields and selections.
    let is_live = *route == Route::AtRisk
        || [Route::Overview, Route::Nodes, Route::Clients, Route::EVENTS].contains(&tab);
    frame(context, &title, &tab, is_live, content)
}

/// Renders the notice for users who may not see the cluster's state.
fn not_observer() -> Html {
    let text = html! {
        "Only members of the group " code { "observers" } " can see nodes and events. "
        a href=(Route::ROOT) { "Browse your files" } "."
    };
    html! { h1 { "Your files" } div.card { (empty("You can see your files here", text)) } }
}

/// Renders the data that was fetched for a page, such as a directory listing. Greys it out if
/// stale.
fn page_data(context: Context<'_>, route: &Route, lookup: Option<&Lookup>) -> Html {
    // Without a lookup, there has been no leader to ask, so show only the banner that says so.
    let Some(Lookup { at, subject, reach }) = lookup else { return context.age_notice(None) };

    let content = match subject {
        Ok(PageData::Directory(page)) => files::directory(route, page),
        Ok(PageData::Trash(page)) => past::trash(context, route, page),
        Ok(PageData::Versions(page)) => past::versions(route, page),
        Ok(PageData::SnapshotRoots(roots)) => snapshots::roots(context, roots),
        Ok(PageData::Snapshots(_)) if !reach.has_past => {
            html! { div.card { (empty("Nothing to show", "You may not see the past of this folder.")) } }
        }
        Ok(PageData::Snapshots(list)) => snapshots::list(context, files::subject(route), list),
        Ok(PageData::File(view)) => file::page(context, view),
        Ok(PageData::Content(content)) => content.clone(),
        Ok(PageData::Usage(map)) => usage::page(context.viewer, map),
        // `render` handles node pages itself.
        Ok(PageData::Node(_)) => html! {},
        Err(ClientError::NotFound { .. }) if files::subject(route).is_some() => {
            html! { div.card { (empty("Not found", "Nothing has this name. It may have been moved or deleted.")) } }
        }
        Err(error) => {
            html! { div.card { (empty("Nothing to show", error.to_string())) } }
        }
    };

    let is_old = !context.observation.has_leader || age(*at, context.now) > LOOKUP_AGE_MAX;
    html! { @if is_old { (context.age_notice(Some(*at))) } div.stack.old[is_old] { (content) } }
}

/// Tells a member of `administrators` how to get a session with that role.
fn promotion(viewer: &Viewer) -> Html {
    let binding = viewer.user.as_ref().and_then(|user| user.binding.as_ref());
    let needs_provider = binding.is_some_and(|binding| binding.groups.contains(ADMINISTRATORS));
    let text = html! {
        b { "You are in the group administrators. " } "To act as one, sign out and sign in again"
        @if needs_provider { " through your provider" } "."
    };
    banner(Tone::Notice, text)
}

/// Returns the sections that the viewer may use.
fn tabs(context: Context<'_>) -> impl Iterator<Item = (&'static str, Route)> {
    let is_observer = context.observation.is_observer;
    let tabs = [
        ("Overview", Route::Overview, is_observer),
        ("Files", Route::ROOT, true),
        ("Buckets", Route::Buckets, true),
        ("Keys", Route::Keys, true),
        ("Usage", Route::USAGE, true),
        ("Users", Route::USERS, context.viewer.is_admin),
        ("Nodes", Route::Nodes, is_observer),
        ("Clients", Route::Clients, is_observer),
        ("Events", Route::EVENTS, is_observer),
    ];
    tabs.into_iter().filter_map(|(text, route, is_shown)| is_shown.then_some((text, route)))
}

/// Wraps `content` in a document with a header and a footer, and highlights `tab`.
fn frame(context: Context<'_>, title: &str, tab: &Route, is_live: bool, content: Html) -> Html {
    let Context { observation, viewer, .. } = context;
    let verdict = capitalised(&observation.diagnosis.verdict.to_string());
    let full_title =
        if observation.is_observer { format!("{title} · {verdict}") } else { title.to_owned() };
    // This banner is hidden until `live.js` fails to refresh the page.
    let disconnected =
        html! { b { "The console is not responding." } " This page is no longer updating." };

    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                (notice::head(&full_title))
                script src="/assets/live.js" type="module" {}
            }
            body data-live[is_live] {
                a.skip href="#content" { "Skip to content" }
                header.top {
                    div {
                        a.brand href="start" { img src="/assets/icon.svg" alt="" width="24" height="24"; "dfs" }
                        nav.tabs aria-label="Sections" {
                            @for (text, route) in tabs(context) {
                                // An ordinary user's files begin in their home.
                                @let link = if route == Route::ROOT && !observation.is_observer { "start".to_owned() } else { route.to_string() };
                                a href=(link) aria-current=[(route == *tab).then_some("page")] { (text) }
                            }
                        }
                        div.state {
                            @if observation.is_observer {
                                a #verdict href=(Route::Overview) aria-live="polite" {
                                    (Tone::from(observation.diagnosis.verdict).badge(&verdict))
                                }
                            }
                            a.account href=(Route::Account) aria-current=[(*tab == Route::Account).then_some("page")] { (viewer.name) }
                            @if viewer.has_signed_in {
                                form method="post" action="sign-out" { button.quiet { "Sign out" } }
                            }
                        }
                    }
                }
                main #content tabindex="-1" {
                    div.disconnected role="alert" { (banner(Tone::Critical, disconnected)) }
                    @if viewer.could_administer() { (promotion(viewer)) }
                    @if let Some(text) = context.notice { div role="status" { (banner(Tone::Good, element::name(text))) } }
                    (content)
                }
                footer {
                    @if let Some(report) = &observation.report {
                        "Cluster " (report.summary.cluster) ", checked at " (time_of_day(observation.at)) ". "
                    }
                    "All times are in UTC."
                }
            }
        }
    }
}
