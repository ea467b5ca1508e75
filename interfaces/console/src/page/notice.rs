//! The public pages, which reveal nothing about the cluster.

use super::command::command;
use maud::{DOCTYPE, Markup, html};

/// Renders the `<head>` elements that all pages share.
pub fn head(title: &str) -> Markup {
    html! {
        meta charset="utf-8";
        meta name="viewport" content="width=device-width, initial-scale=1";
        title { (title) " · dfs" }
        link rel="icon" href="/assets/icon.svg";
        link rel="stylesheet" href="/assets/style.css";
    }
}

/// Renders a page with one message. With `forward_to`, the browser goes there at once.
fn notice(title: &str, forward_to: Option<&str>, body: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                (head(title))
                @if let Some(path) = forward_to { meta http-equiv="refresh" content={ "0; url=" (path) }; }
            }
            body {
                main.alone {
                    div.card { img src="/assets/icon.svg" alt="" width="36" height="36"; h1 { (title) } (body) }
                }
            }
        }
    }
}

/// Renders the page that forwards a browser to `home` after it has used the token.
pub fn entry(home: &str) -> Markup {
    notice("Opening the dashboard", Some(home), html! { a href=(home) { "Continue" } })
}

/// Renders the page for a browser that has neither a valid token nor a session.
pub fn unauthenticated() -> Markup {
    let body = html! {
        div { "Each dashboard link works only once. You can find a new one in the terminal where \
               the dashboard is running. To start the dashboard:" }
        (command("dfs-cli dashboard"))
    };
    notice("You need a new link", None, body)
}

pub fn not_found() -> Markup {
    notice("Page not found", None, html! { a href="./" { "Go to the overview" } })
}
