//! Makes, moves and deletes files and directories.

use super::clash::{self, Arrival};
use super::{ActionResult, Call, done, report};
use crate::form::{Consent, Field, Form, Outcome};
use crate::listing::{self, Place, child, common_parent, name_of};
use crate::page::folder_picker;
use crate::route::Route;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::operation::name::{move_name, move_replacing, moved_sources};
use dfs_client::{FileName, NameBytes, OperationId, Right, ShellCommand};
use dfs_core::types::id::BlobNumber;
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::metadata::ListEntry;
use maud::html;
use std::fmt::Display;

/// Maximum number of names that a form lists.
pub const LISTED_MAX: usize = 20;

/// Names one path, or counts several.
pub fn subject(names: &[FileName]) -> String {
    match names {
        [name] => NameBytes::from(name.base()).to_string(),
        _ => format!("{} items", names.len()),
    }
}

/// Lists the first of `total` lines above a form's fields.
pub fn explain_list(form: &mut Form<'_>, lines: impl IntoIterator<Item: Display>, total: usize) {
    form.introduction = html! {
        (form.introduction)
        ul.names {
            @for line in lines.into_iter().take(LISTED_MAX) { li { bdi { (line.to_string()) } } }
            @if total > LISTED_MAX { li.soft { "and " (total - LISTED_MAX) " more" } }
        }
    };
}

/// Starts a `dfs-cli` command that acts on `names`.
fn command_on(verb: &'static str, names: &[FileName]) -> ShellCommand {
    names.iter().fold(ShellCommand::dfs(verb), ShellCommand::path)
}

/// Returns the path in `directory` that has a typed name.
fn named(directory: Option<&FileName>, field: &Field) -> Result<FileName, Failure> {
    let name = NameBytes::from_escaped(&field.value);
    if name.contains(&b'/') {
        return Err(Failure::usage("a name cannot contain a slash"));
    }
    let name = FileName::new(name).map_err(Failure::usage)?;
    Ok(child(directory, name.as_bytes())?)
}

/// Returns the nearest directory that still exists. An implicit one vanishes with its last file.
async fn nearest(call: Call<'_>, mut directory: Option<FileName>) -> Route {
    while let Some(name) = &directory
        && let Ok(None) = call.client.tree().find(name.clone()).await
    {
        directory = name.parent();
    }
    Route::directory(directory)
}

/// Says what was done before a failure.
pub fn stopped(verb: &str, finished: &[FileName], failure: Failure) -> Failure {
    if finished.is_empty() {
        return failure;
    }
    Failure {
        message: format!("{verb} {}, and then stopped: {failure}", subject(finished)),
        ..failure
    }
}

pub async fn new_folder(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let directory = call.inputs.name()?;
    form.begin("New folder", Route::directory(directory.clone()));
    let folder = form.text("folder", "Name", "", "");
    let path = named(directory.as_ref(), &folder);
    let shown = path.as_ref().map_or(&b"NAME"[..], FileName::as_bytes);
    let command = ShellCommand::dfs("mkdir").path(shown);
    if form.submit("Create", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let path = path.map_err(|error| folder.refuse(error))?;
    let created = call.client.tree().make_new_directory(path, call.now()).await;
    done(format_args!("created {}/", created.map_err(|error| folder.refuse(error))?.name))
}

pub async fn rename(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let from = call.inputs.required_name()?;
    let (directory, base) = (from.parent(), NameBytes::from(from.base()));
    form.begin(format_args!("Rename {base}"), Route::directory(directory.clone()));
    form.keep_selection();
    let to = form.text("to", "New name", base, "");
    let path = named(directory.as_ref(), &to);
    let shown = path.as_ref().map_or(&b"NAME"[..], FileName::as_bytes);
    let command = ShellCommand::dfs("move").path(&from).path(shown);
    if form.submit("Rename", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let path = path.map_err(|error| to.refuse(error))?;
    if path == from {
        return done("nothing was changed");
    }
    move_name(call.client, &from, &path).await.map_err(|failure| to.refuse(failure))?;
    let mut lines = vec![format!("moved {from} to {path}")];
    lines.extend(moved_sources(call.client, &[path]).await);
    report(lines)
}

pub async fn move_into(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let names = call.inputs.selection()?;
    let directory = common_parent(&names);
    form.begin(format_args!("Move {}", subject(&names)), Route::directory(directory.clone()));
    form.keep_selection();

    let hint = "Choose a folder above, or type its path";
    let here = format!("/{}", listing::prefix(directory.as_ref()));
    let mut to = form.text("to", "Destination", here, hint);
    // The picker's buttons send the path in `show`.
    if let picked = call.inputs.text("show")
        && picked.starts_with('/')
    {
        to.value = picked.to_owned();
        form.fields[0] = to.clone();
    }
    let start = directory.as_ref().filter(|_| !to.value.starts_with('/'));
    let destination =
        if to.path().is_empty() { Ok(start.cloned()) } else { child(start, &to.path()).map(Some) };
    let shown = destination.as_ref().ok().and_then(Option::as_ref);
    let picker = folder_picker::render(call.client.tree(), shown, &names).await;
    form.controls = html! { (form.controls) (picker) };
    let consent = form.submit("Move", command_on("move", &names).path(listing::prefix(shown)))?;

    let destination = destination.map_err(|error| to.refuse(error))?;
    let (mut sources, mut arrivals, mut missing) = (Vec::new(), Vec::new(), Vec::new());
    for name in names {
        if name.parent() == destination {
            continue;
        }
        let Some(entry) = call.client.tree().find(name.clone()).await? else {
            missing.push(name);
            continue;
        };
        let is_file = matches!(entry, ListEntry::File(_));
        arrivals.push(Arrival { name: child(destination.as_ref(), name.base())?, is_file });
        sources.push(name_of(&entry).clone());
    }
    let plan = clash::resolve(call, form, arrivals).await?;
    let Some(plan) = plan.filter(|_| consent == Consent::Given) else {
        return Ok(Outcome::ShowForm);
    };

    let place = Place::fetch(call.client, destination.as_ref()).await?;
    let gone = format!("skipped {}, which no longer existed", subject(&missing));
    if !place.rights.has(Right::Add) {
        return Err(to.refuse(Failure::new(FailureKind::Denied, "you may not add files there")));
    } else if !matches!(place.entry, Some(ListEntry::Directory(_))) {
        return Err(to.refuse(Failure::not_found(format_args!("no such folder: {}", to.path()))));
    } else if sources.is_empty() && missing.is_empty() {
        return Err(to.refuse(Failure::usage("choose another folder than the present one")));
    } else if sources.is_empty() {
        return Err(Failure::not_found(gone).into());
    }

    let mut moved = Vec::new();
    for (name, placement) in sources.iter().zip(&plan.placements) {
        let Some((new_name, replace)) = placement else { continue };
        let result = move_replacing(call.client, name, new_name, *replace).await;
        result.map_err(|failure| to.refuse(stopped("moved", &moved, failure)))?;
        moved.push(new_name.clone());
    }

    form.back = nearest(call, directory).await;
    let destination = listing::prefix(destination.as_ref());
    let mut lines = vec![format!("moved {} to /{destination}", subject(&moved))];
    lines.extend(plan.note);
    lines.extend((!missing.is_empty()).then_some(gone));
    lines.extend(moved_sources(call.client, &moved).await);
    report(lines)
}

pub async fn delete(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let names = call.inputs.selection()?;
    let directory = common_parent(&names);
    form.begin(format_args!("Delete {}?", subject(&names)), Route::directory(directory.clone()));
    form.keep_selection();

    // Record all deletions as one operation, so that they can be undone together.
    let tree = call.client.tree().in_operation(OperationId(call.site.world.entropy.number()));
    if form.submit_removal("Delete", command_on("delete -r", &names))? == Consent::Missing {
        let (mut files, mut bytes) = (0, 0);
        for name in &names {
            let usage = tree.usage(name.clone()).await.ok();
            files += usage.as_ref().map_or(0, |found| found.usage.files);
            bytes += usage.map_or(0, |found| found.usage.bytes);
        }
        explain_list(form, &names, names.len());
        form.explain(format_args!(
            "This deletes {} ({}). For a limited time, you can restore files from the trash. In a \
             bucket with versioning, they also stay among its versions.",
            count(files, "file", "files"),
            ByteCount(bytes),
        ));
        return Ok(Outcome::ShowForm);
    }

    let mut deleted = Vec::new();
    for name in names {
        let result = match tree.find(name.clone()).await {
            Ok(Some(ListEntry::File(file))) => {
                tree.delete(name.clone(), Some(file.inode)).await.map(drop).map_err(Failure::from)
            }
            Ok(Some(ListEntry::Directory(_))) => {
                tree.delete_all(name.prefix(), |_, _| ()).await.summary(&name.prefix()).map(drop)
            }
            Ok(None) => continue,
            Err(error) => Err(error.into()),
        };
        result.map_err(|failure| stopped("deleted", &deleted, failure))?;
        deleted.push(name);
    }
    if deleted.is_empty() {
        return Err(Failure::not_found("it no longer exists").into());
    }
    form.back = nearest(call, directory).await;
    done(format_args!("deleted {}", subject(&deleted)))
}

pub async fn cancel_upload(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let name = call.inputs.required_name()?;
    let back = nearest(call, name.parent()).await;
    form.begin(format_args!("Cancel the upload of {name}?"), back);
    form.explain("This frees its space at once. If the upload is still running, it fails.");
    let blob: BlobNumber = call.inputs.text("id").parse().map_err(Failure::usage)?;
    let command = ShellCommand::dfs("abort").path(&name);
    if form.submit_removal("Cancel the upload", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    if !call.client.tree().abort_upload(blob).await? {
        return done(format_args!("the upload of {name} had already ended"));
    }
    done(format_args!("cancelled the upload of {name}"))
}
