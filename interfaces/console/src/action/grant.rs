//! Gives, changes and withdraws the grants on a directory.

use super::settings::begin;
use super::{ActionResult, Call, report};
use crate::form::{Consent, Form, Options, Outcome};
use dfs_client::failure::Failure;
use dfs_client::input::principal_name;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::operation::grant::{self, Earlier};
use dfs_client::{Principal, Right, Rights, ShellCommand};
use dfs_core::wire::metadata::SettingDigest;

/// Like [`RIGHTS`], with a first option for a grant that has none of those sets.
const RIGHTS_OR_PRESENT: Options = &[
    ("", "Keep the present rights"),
    ("list-current,read-current", "Read the current files"),
    ("list,read", "Read, also old versions, the trash and snapshots"),
    ("add", "Only add files and folders"),
    ("list-current,read-current,add", "Read the current files, and add new ones"),
    ("list-current,read-current,write-current", "Read, change and delete the current files"),
    ("list,read,write", "Read and write, also old versions and object locks"),
    ("all", "Read and write everything, and change grants and settings"),
];

/// The usual sets of rights. A label must name all that its set gives.
pub const RIGHTS: Options = RIGHTS_OR_PRESENT.split_at(1).1;

/// Returns the option and the label of a usual set of rights.
pub fn usual(rights: Rights) -> Option<(&'static str, &'static str)> {
    RIGHTS.iter().copied().find(|(words, _)| words.parse() == Ok(rights))
}

fn principal(kind: &str, name: String) -> Principal {
    if kind == "group" { Principal::Group(name) } else { Principal::User(name) }
}

fn command(verb: &'static str, directory: &RemotePath, kind: &str, who: &str) -> ShellCommand {
    let option = if kind == "group" { "--group" } else { "--user" };
    ShellCommand::dfs(verb).path(directory.prefix()).option(option, who)
}

/// Asks before the viewer reduces her own grant.
fn confirm_own(call: Call<'_>, form: &mut Form<'_>, principal: &Principal) -> Consent {
    if call.viewer.is_admin || *principal != Principal::User(call.viewer.name.clone()) {
        return Consent::Given;
    }
    let warning = "This is your own grant. You may be locked out until an administrator helps you.";
    form.confirm("Reduce my own access", vec![warning.to_owned()])
}

/// Gives `principal` the rights `allow`, in place of those that it had here.
async fn replace(
    call: Call<'_>,
    form: &mut Form<'_>,
    directory: &RemotePath,
    principal: Principal,
    allow: &str,
) -> ActionResult {
    let rights: Rights = allow.parse().map_err(Failure::usage)?;
    if !rights.has(Right::Manage) && confirm_own(call, form, &principal) == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }
    let allow = allow.parse().map_err(Failure::usage)?;
    report(grant::grant(call.client, directory, principal, allow, Earlier::Replaced).await?)
}

pub async fn give(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (directory, _) = begin(call, form, "Give access to")?;
    form.explain("This covers everything in the folder, and replaces an earlier grant of the same name here. The group anonymous gets no old versions and no locks.");
    let kind = form.choice("kind", "For", "user", &[("user", "A user"), ("group", "A group")]);
    let who = form.text(
        "who",
        "Name",
        "",
        "The group everyone has all users, and anonymous has anybody on the network",
    );
    let allow = form.choice("allow", "Rights", "list,read", RIGHTS);
    let command = command("grant --exactly", &directory, &kind.value, who.argument("NAME"));
    if form.submit("Give access", command.optional("--allow", allow.given()))? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let principal = principal(&kind.value, who.parse(principal_name)?);
    let is_known = call.client.grants().is_known(directory.target(), principal.clone()).await?;
    if is_known.is_none() {
        let doubt = format!("There are too many users to check that the {principal} exists.");
        if form.confirm("The name is spelt correctly", vec![doubt]) == Consent::Missing {
            return Ok(Outcome::ShowForm);
        }
    } else if is_known == Some(false) {
        // On a dashboard, a user may have only a certificate.
        let unknown = format!("there is no {principal}");
        if call.viewer.has_signed_in {
            let failure = Failure::not_found(unknown);
            return Err(who.refuse(failure.hint("check the spelling, and upper and lower case")));
        }
        if form.confirm("It is the name in a certificate", vec![unknown]) == Consent::Missing {
            return Ok(Outcome::ShowForm);
        }
    }
    replace(call, form, &directory, principal, &allow.value).await
}

pub async fn change(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (directory, path) = begin(call, form, "Change access to")?;
    let (kind, who) = (call.inputs.text("kind"), call.inputs.text("who"));
    let principal = principal(kind, who.to_owned());

    let mut grants = call.client.grants().on(directory.target()).await?.into_iter();
    let own = grants.find(|own| own.principal == principal && *own.name == *path.without_slash());
    let rights =
        own.ok_or(Failure::not_found(format_args!("the {principal} has no grant here")))?.rights;
    form.based_on(SettingDigest::of(&rights));
    form.explain(format_args!("The {principal} has {rights} here."));

    let (present, options) =
        usual(rights).map_or(("", RIGHTS_OR_PRESENT), |(words, _)| (words, RIGHTS));
    let allow = form.choice("allow", "Rights", present, options);
    let words = allow.given().map_or(rights.to_string(), str::to_owned);
    if let Some(outcome) =
        form.save(command("grant --exactly", &directory, kind, who).option("--allow", &words))?
    {
        return Ok(outcome);
    }
    replace(call, form, &directory, principal, &words).await
}

pub async fn revoke(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (directory, _) = begin(call, form, "Withdraw access to")?;
    let (kind, who) = (call.inputs.text("kind"), call.inputs.text("who"));
    let principal = principal(kind, who.to_owned());
    form.explain(format_args!(
        "The {principal} loses its grant here, but keeps any on folders above."
    ));
    if form.submit_removal("Withdraw", command("revoke", &directory, kind, who))?
        == Consent::Missing
        || confirm_own(call, form, &principal) == Consent::Missing
    {
        return Ok(Outcome::ShowForm);
    }
    report(grant::revoke(call.client, &directory, principal, Rights::ALL).await?)
}
