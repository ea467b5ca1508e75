//! Makes the viewer's own credentials: access keys and invitations.

use super::grant::RIGHTS;
use super::{ActionResult, Call, done};
use crate::form::{Consent, Form, Outcome};
use crate::page::command::{command, copyable};
use crate::page::element::facts;
use crate::route::Route;
use dfs_client::failure::Failure;
use dfs_client::operation::key;
use dfs_client::report::moment::span;
use dfs_client::s3::{Credentials, key_lifetime, scope_path};
use dfs_client::{Rights, ShellCommand};
use dfs_core::limit::OWN_INVITATION_VALIDITY;
use dfs_core::wire::metadata::{AccessKeyId, InvitedRole};
use maud::html;

pub async fn create_key(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    form.begin("New access key", Route::Keys);
    form.explain("An access key lets an S3 client act as you, within the limits that you choose. Only a key with all rights can create buckets.");
    let only = form.text(
        "only",
        "Only for",
        "",
        "A bucket, or a folder such as photos/2026/; empty for everything",
    );
    let allow = form.choice("allow", "Rights", "list,read,write", RIGHTS);
    let expires = form.text("expires", "Expires after", "", "Such as 12h or 30d; empty for never");
    let has_limits = !only.value.is_empty() || allow.value != "all";
    let create = ShellCommand::dfs("s3 key create")
        .optional("--only", only.given())
        .optional("--allow", allow.given().filter(|_| has_limits))
        .optional("--expires", expires.given());
    if form.submit("Create", create)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let paths = Vec::from_iter(only.optional(scope_path)?);
    let rights = has_limits.then_some(allow.parse(Rights::parse_complete)?);
    let limits =
        call.client.key_limits(None, expires.optional(key_lifetime)?, &paths, rights).await;
    let limits = limits.map_err(|failure| only.refuse(failure))?;

    let endpoint = call.endpoint().await?.to_string();
    let (key, added_user) = key::create_key(call.client, None, limits).await?;
    let credentials = Credentials::from(key);
    Ok(Outcome::ShowResult(html! {
        @if let Some(line) = added_user { p { (line) } }
        p { "Copy the secret now. It is shown only once." }
        (facts([
            ("Endpoint", copyable("the endpoint", &endpoint)),
            ("Access key", copyable("the access key", credentials.id.as_str())),
            ("Secret", copyable("the secret", credentials.secret.reveal())),
        ]))
        p { "For aws, the AWS SDKs, rclone and restic:" }
        (copyable("the command", credentials.exports(&endpoint).trim_end()))
    }))
}

pub async fn revoke_key(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let id: AccessKeyId = call.inputs.text("name").parse().map_err(Failure::usage)?;
    let (subject, effect) = match id.device_name() {
        Some(name) => (format!("the password of {name}"), "The device loses its drive at once."),
        None if id.is_link() => ("the link".to_owned(), "The link stops working at once."),
        None => (
            format!("the access key {id}"),
            "The key stops working at once, and so do the URLs and temporary keys that were made with it.",
        ),
    };
    form.begin(format_args!("Revoke {subject}?"), Route::Keys);
    form.explain(format_args!("{effect} This cannot be undone."));
    let command = ShellCommand::dfs("s3 key revoke").operand(id.as_str());
    if form.submit_removal("Revoke", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let owner = call.client.access_keys().revoke(&id).await?.user;
    if owner != call.viewer.name {
        form.back = Route::User(owner);
    }
    done(format_args!("revoked {subject}"))
}

pub async fn invite(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let name = &call.viewer.name;
    form.begin("Connect a computer", Route::Account);
    form.explain("An invitation lets one computer use the command line and mount your files. It replaces your previous invitation.");
    let invite = ShellCommand::dfs("invite user").operand(name);
    if form.submit("Create invitation", invite)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let invitation = call
        .client
        .joining()
        .invite(InvitedRole::User(name.clone()), 1, OWN_INVITATION_VALIDITY)
        .await?;
    Ok(Outcome::ShowResult(html! {
        p { "Run this on the computer within " (span(OWN_INVITATION_VALIDITY)) ". It works once, so keep it to yourself." }
        (command(&ShellCommand::dfs("join").operand(invitation.reveal())))
    }))
}
