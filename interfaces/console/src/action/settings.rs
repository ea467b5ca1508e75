//! Changes the quota, the class, the snapshots and the watches of a directory.

use super::{ActionResult, Call, apply, done, report};
use crate::form::{Consent, Form, FormError, Options, Outcome};
use crate::listing::prefix;
use crate::route::Route;
use dfs_client::input::byte_limit;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::operation::quota::plan_quota;
use dfs_client::operation::snapshot;
use dfs_client::{NameBytes, ShellCommand};
use dfs_core::placement::class::ClassPreference;
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::{
    LimitChange, QuotaChange, RemoveWatch, SettingDigest, SnapshotSchedule,
};

/// Begins a form about a directory. Returns the directory, and its path for a command.
pub fn begin(
    call: Call<'_>,
    form: &mut Form<'_>,
    title: &str,
) -> Result<(RemotePath, NameBytes), FormError> {
    let name = call.inputs.name()?;
    let path = prefix(name.as_ref());
    form.begin(format_args!("{title} /{path}"), Route::Settings { name: name.clone() });
    Ok((name.map_or_default(RemotePath::from), path))
}

/// Formats a limit for a field. It is exact, so that sending the form unchanged keeps it.
pub fn limit_text(bytes: Option<u64>) -> String {
    let Some(bytes) = bytes else { return "none".to_owned() };
    let text = ByteCount(bytes).to_string().replace(' ', "");
    if text.parse().ok() == Some(ByteCount(bytes)) { text } else { format!("{bytes}B") }
}

/// Parses a limit of bytes. Whoever types a bare number into a form rarely means bytes.
pub fn parse_limit(text: &str) -> Result<LimitChange, String> {
    if text.parse::<f64>().is_ok_and(|number| number.is_finite() && number > 0.0) {
        return Err(format!("add a unit, such as {text}MiB or {text}GiB"));
    }
    byte_limit(text)
}

pub async fn quota(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (directory, path) = begin(call, form, "Quota of")?;
    let seen = call.client.tree().usage(directory.target()).await?.usage.quota;
    form.based_on(SettingDigest::of(&seen.bytes));
    let bytes = form.text("bytes", "Size limit", limit_text(seen.bytes), "Such as 100GiB, or none");
    let command = ShellCommand::dfs("quota").path(path).optional("--bytes", bytes.given());
    if let Some(outcome) = form.save(command)? {
        return Ok(outcome);
    }

    let change = QuotaChange { bytes: bytes.parse(parse_limit)?, files: LimitChange::Keep };
    let plan = plan_quota(call.client, &directory, Some(seen), change).await;
    let plan = plan.map_err(|failure| bytes.refuse(failure))?;
    if form.confirm_deletions(&plan.deletions) == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let mut lines = plan.apply().await.map_err(|failure| bytes.refuse(failure))?;
    lines.insert(0, format!("the quota is now: {}", seen.changed(change)));
    report(lines)
}

pub async fn class(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    const CLASSES: Options =
        &[("auto", "Small files on SSDs, large ones on HDDs"), ("ssd", "SSDs"), ("hdd", "HDDs")];
    let (directory, path) = begin(call, form, "Disks for")?;
    let (tree, target) = (call.client.tree(), directory.target());
    form.explain("Existing files move too. For a very large folder, use the command.");
    let seen = tree.class(target.clone()).await?;
    form.based_on(SettingDigest::of(&seen));
    let present = seen.to_string();
    let class = form.choice("class", "Class", &present, CLASSES);
    let command = ShellCommand::dfs("class").path(path).operand(&class.value);
    if let Some(outcome) = form.save(command)? {
        return Ok(outcome);
    }

    let preference = class.parse(str::parse::<ClassPreference>)?;
    call.client
        .edits()
        .class(target, seen, Some(preference))
        .await
        .map_err(|error| class.refuse(error))?;
    let totals = tree.apply_class(directory.prefix(), |_| ()).await?;
    let changed = ByteCount(totals.changed_bytes);
    let mut lines = vec![format!("the class is now {preference}; {changed} changed their class")];
    lines.extend(totals.shortfalls().into_iter().map(|failure| failure.message));
    report(lines)
}

pub async fn schedule(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (directory, path) = begin(call, form, "Snapshot schedule of")?;
    let snapshots = call.client.snapshots(directory.name);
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
    if let Some(outcome) = form.save(command)? {
        return Ok(outcome);
    }

    let [hourly, daily, weekly, monthly] = fields.map(|field| field.number());
    let new =
        SnapshotSchedule { hourly: hourly?, daily: daily?, weekly: weekly?, monthly: monthly? };
    apply(form, snapshot::plan_schedule(&snapshots, old, new).await?).await
}

pub async fn take_snapshot(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (directory, path) = begin(call, form, "Take a snapshot of")?;
    let snapshot = form.text("snapshot", "Name", "", "Such as before-upgrade");
    let command =
        ShellCommand::dfs("snapshot create").path(path).operand(snapshot.argument("NAME"));
    if form.submit("Take snapshot", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let lines = snapshot::take_snapshot(call.client, &directory, snapshot.value.trim()).await;
    report(lines.map_err(|failure| snapshot.refuse(failure))?)
}

pub async fn add_watch(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let directory = call.inputs.name()?;
    let path = prefix(directory.as_ref());
    form.begin(format_args!("Record the changes in /{path}"), Route::activity(directory));
    form.explain("From now on, the cluster notes who creates, changes, moves or deletes each file here. Whoever may list the folder can see that.");
    if form.submit("Record", ShellCommand::dfs("watches add").path(&path))? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    call.client.tree().feed().add_watch(path).await?;
    done("the changes are recorded from now on")
}

pub async fn remove_watch(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (directory, user) = (call.inputs.name()?, call.inputs.text("user"));
    let path = prefix(directory.as_ref());
    form.begin(format_args!("Stop recording the changes in /{path}?"), Route::activity(directory));
    form.explain(format_args!("This removes the watch of {user}. Unless somebody else has one here, all recorded changes are deleted."));
    let command = ShellCommand::dfs("watches remove").path(&path).option("--user", user);
    if form.submit_removal("Stop recording", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let request = RemoveWatch { directory: path, user: Some(user.to_owned()) };
    let was_watched = call.client.tree().feed().remove_watch(request).await?;
    done(if was_watched { "removed the watch" } else { "the watch was already removed" })
}
