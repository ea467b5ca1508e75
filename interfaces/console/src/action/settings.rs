//! Changes the grants, the quota, the class and the snapshots of a directory.

use super::{ActionResult, Call, done};
use crate::form::{Consent, Form, FormError, Options, Outcome};
use crate::listing::{prefix, target};
use crate::route::Route;
use dfs_client::input::{byte_limit, principal_name};
use dfs_client::{FileName, NameBytes, Principal, Rights, ShellCommand};
use dfs_core::placement::class::ClassPreference;
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::metadata::{LimitChange, QuotaChange, SettingDigest, SnapshotSchedule};
use std::str::FromStr;

/// The usual sets of rights. A label must name all that its set gives.
pub const RIGHTS: Options = &[
    ("list-current,read-current", "Read the current files"),
    ("list,read", "Read, also old versions, the trash and snapshots"),
    ("add", "Only add files and folders"),
    ("list-current,read-current,add", "Read the current files, and add new ones"),
    ("list-current,read-current,write-current", "Read, change and delete the current files"),
    ("list,read,write", "Read and write, also old versions and object locks"),
    ("all", "All of that, and change grants and settings"),
];

/// Begins a form about a directory. Returns the directory, and its path for a command.
fn begin(
    call: Call<'_>,
    form: &mut Form<'_>,
    title: &str,
) -> Result<(Option<FileName>, NameBytes), FormError> {
    let name = call.inputs.name()?;
    let path = prefix(name.as_ref());
    form.begin(format_args!("{title} /{path}"), Route::Settings { name: name.clone() });
    Ok((name, path))
}

fn principal(kind: &str, name: String) -> Principal {
    if kind == "group" { Principal::Group(name) } else { Principal::User(name) }
}

fn principal_option(kind: &str) -> &'static str {
    if kind == "group" { "--group" } else { "--user" }
}

/// Formats a limit for a field. It is exact, so that sending the form unchanged keeps it.
pub fn limit_text(bytes: Option<u64>) -> String {
    let Some(bytes) = bytes else { return "none".to_owned() };
    let text = ByteCount(bytes).to_string().replace(' ', "");
    if text.parse().ok() == Some(ByteCount(bytes)) { text } else { bytes.to_string() }
}

pub async fn grant(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (name, path) = begin(call, form, "Give access to")?;
    form.explain("This covers everything in the folder. The group anonymous gets no old versions and no locks here.");
    let kind = form.choice("kind", "For", "user", &[("user", "A user"), ("group", "A group")]);
    let who = form.text("who", "Name", "", "Check the spelling: a grant also counts for somebody who gets the name later. The group everyone has all users, and anonymous has anybody on the network");
    let allow = form.choice("allow", "Rights", "list,read", RIGHTS);
    let option = principal_option(&kind.value);
    let command = ShellCommand::dfs("grant")
        .path(path)
        .option(option, who.argument("NAME"))
        .optional("--allow", allow.given());
    if form.submit("Give access", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let principal = principal(&kind.value, who.parse(principal_name)?);
    // Only administrators may learn which users exist. On a dashboard, a user may have only a certificate.
    if let Principal::User(user) = &principal
        && call.viewer.is_admin
        && call.viewer.has_signed_in
    {
        call.client.users().show(user).await.map_err(|error| who.refuse(error))?;
    }

    let rights = allow.parse(if principal.is_anonymous() {
        Rights::parse_narrowly
    } else {
        Rights::from_str
    })?;
    let changed =
        call.client.grants().grant(target(name.as_ref()), principal.clone(), rights).await?;
    done(format_args!("{principal} has {} here", changed.after))
}

pub async fn revoke(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (name, path) = begin(call, form, "Withdraw access to")?;
    let (kind, who) = (call.inputs.text("kind"), call.inputs.text("who"));
    let principal = principal(kind, who.to_owned());
    form.explain(format_args!(
        "The {principal} loses its grant here, but keeps any on folders above."
    ));
    let command = ShellCommand::dfs("revoke").path(path).option(principal_option(kind), who);
    if form.submit_removal("Withdraw", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    if !call.viewer.is_admin && principal == Principal::User(call.viewer.name.clone()) {
        let warning =
            "This is your own grant. You may be locked out until an administrator helps you.";
        if form.confirm("Withdraw my own access", vec![warning.to_owned()]) == Consent::Missing {
            return Ok(Outcome::ShowForm);
        }
    }
    call.client.grants().revoke(target(name.as_ref()), principal.clone(), Rights::ALL).await?;
    done(format_args!("{principal} no longer has a grant here"))
}

pub async fn quota(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (name, path) = begin(call, form, "Quota of")?;
    let (tree, target) = (call.client.tree(), target(name.as_ref()));
    let seen = tree.usage(target.clone()).await?.usage.quota;
    form.based_on(SettingDigest::of(&seen.bytes));
    let bytes = form.text("bytes", "Size limit", limit_text(seen.bytes), "Such as 100GiB, or none");
    let command = ShellCommand::dfs("quota").path(path).optional("--bytes", bytes.given());
    if form.submit("Save", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let change = QuotaChange { bytes: bytes.parse(byte_limit)?, files: LimitChange::Keep };
    let check = dfs_client::volume::check_quota_change(tree, target.clone(), change).await;
    check.map_err(|failure| bytes.refuse(failure))?;
    if form
        .confirm_deletions(tree.trash().deletion_by_quota(target.clone(), change).await?.as_slice())
        == Consent::Missing
    {
        return Ok(Outcome::ShowForm);
    }
    call.client.edits().quota(target, seen, change).await.map_err(|error| bytes.refuse(error))?;
    done(format_args!("the quota is now: {}", seen.changed(change)))
}

pub async fn class(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    const CLASSES: Options =
        &[("auto", "Small files on SSDs, large ones on HDDs"), ("ssd", "SSDs"), ("hdd", "HDDs")];
    let (name, path) = begin(call, form, "Disks for")?;
    let (tree, target) = (call.client.tree(), target(name.as_ref()));
    form.explain("Existing files move too. For a very large folder, use the command.");
    let seen = tree.class(target.clone()).await?;
    form.based_on(SettingDigest::of(&seen));
    let present = seen.to_string();
    let class = form.choice("class", "Class", &present, CLASSES);
    let command = ShellCommand::dfs("class").path(path).operand(&class.value);
    if form.submit("Save", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    // Saving the present class would stop it from being inherited, and move files of other classes.
    if class.value == present {
        return done("nothing was changed");
    }

    let preference = class.parse(str::parse::<ClassPreference>)?;
    call.client
        .edits()
        .class(target, seen, preference)
        .await
        .map_err(|error| class.refuse(error))?;
    let totals = tree.apply_class(prefix(name.as_ref()), |_| ()).await?;
    let skipped = match totals.oversized_blobs {
        0 => String::new(),
        uploads => format!(
            "; {} too large for a change of class",
            count(uploads, "upload is", "uploads are")
        ),
    };
    let shared = match totals.shared_blobs {
        0 => String::new(),
        uploads => format!(
            "; {} class, because files that you do not manage share the data",
            count(uploads, "upload keeps its", "uploads keep their")
        ),
    };
    done(format_args!(
        "the class is now {preference}; {} changed their class{skipped}{shared}",
        ByteCount(totals.changed_bytes)
    ))
}

pub async fn schedule(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (name, path) = begin(call, form, "Snapshot schedule of")?;
    let snapshots = call.client.snapshots(name);
    let old = snapshots.schedule().await?;
    form.based_on(SettingDigest::of(&old));
    form.explain("Choose how many snapshots of each kind are kept.");
    let fields = [
        form.text("hourly", "Hourly", old.hourly, ""),
        form.text("daily", "Daily", old.daily, ""),
        form.text("weekly", "Weekly", old.weekly, ""),
        form.text("monthly", "Monthly", old.monthly, ""),
    ];
    let command =
        fields.iter().fold(ShellCommand::dfs("snapshot schedule").path(path), |command, field| {
            command.option(&format!("--{}", field.key), field.argument("0"))
        });
    if form.submit("Save", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let [hourly, daily, weekly, monthly] = fields.map(|field| field.number());
    let new =
        SnapshotSchedule { hourly: hourly?, daily: daily?, weekly: weekly?, monthly: monthly? };
    if form.confirm_deletions(snapshots.deletion_by_schedule(old, new).await?.as_slice())
        == Consent::Missing
    {
        return Ok(Outcome::ShowForm);
    }
    snapshots.edit_schedule(old, new).await?;
    done(format_args!("the schedule is now: {new}"))
}

pub async fn take_snapshot(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (name, path) = begin(call, form, "Take a snapshot of")?;
    let snapshot = form.text("snapshot", "Name", "", "Such as before-upgrade");
    let command =
        ShellCommand::dfs("snapshot create").path(path).operand(snapshot.argument("NAME"));
    if form.submit("Take snapshot", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let created = call.client.snapshots(name).create(snapshot.value.trim()).await;
    done(format_args!(
        "took the snapshot {}",
        created.map_err(|error| snapshot.refuse(error))?.name
    ))
}
