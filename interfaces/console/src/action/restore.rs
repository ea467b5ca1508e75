//! Shows and restores files from the trash and from snapshots.

use super::clash::{self, Arrival};
use super::files::{LISTED_MAX, explain_list, stopped, subject};
use super::{ActionResult, Call, done, report};
use crate::form::{Consent, Form, Outcome};
use crate::listing::{self, SnapshotPath, child, common_parent, name_of};
use crate::page;
use crate::route::{Link, Route};
use crate::transfer::selected_file;
use dfs_client::failure::Failure;
use dfs_client::report::RollbackReport;
use dfs_client::report::moment::utc;
use dfs_client::{
    FileInfo, FileName, FileTarget, NameBytes, OperationId, RestoreScope, RollbackRequest,
    ShellCommand,
};
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::metadata::{DeletedFile, ListEntry, RemovalReason};
use maud::html;

/// What an item of the trash is restored by.
enum TrashId {
    /// The name's last item. A file that has other hard links is not in the trash itself.
    Name,
    File(FileTarget),
    /// The operation that deleted a directory and its contents.
    Operation(OperationId),
}

/// Returns the text by which links identify an item.
pub fn id_of(item: &DeletedFile) -> String {
    match (&item.entry, item.reason) {
        (ListEntry::Directory(_), _) => format!("o{}", item.operation),
        (ListEntry::File(file), RemovalReason::Deleted) if file.links == 0 => {
            file.inode.to_string()
        }
        (ListEntry::File(_), RemovalReason::Deleted) => String::new(),
        (ListEntry::File(file), _) => file.revision().to_string(),
    }
}

/// Parses an inode or a revision.
pub fn file_target(id: &str) -> Result<FileTarget, Failure> {
    let revision = id.parse().map(FileTarget::Revision);
    revision.or_else(|_| id.parse().map(FileTarget::Inode)).map_err(Failure::usage)
}

impl TrashId {
    fn parse(id: &str) -> Result<TrashId, Failure> {
        Ok(match id.strip_prefix('o') {
            Some(operation) => TrashId::Operation(operation.parse().map_err(Failure::usage)?),
            None if id.is_empty() => TrashId::Name,
            None => TrashId::File(file_target(id)?),
        })
    }
}

fn describe(name: &FileName, file: &FileInfo) -> String {
    format!("{name} as of {} UTC, {}", utc(file.attributes.modified), ByteCount(file.size))
}

/// Shows a file in the trash, or an older version.
pub async fn preview(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let name = call.inputs.required_name()?;
    let [id, version] = ["id", "version"].map(|key| call.inputs.text(key));
    let back =
        if id.is_empty() { Route::versions(name.clone()) } else { Route::trash(name.parent()) };
    form.begin(NameBytes::from(name.base()), back);

    let file = selected_file(call.client, &name, call.inputs).await?;
    let download =
        Link::new("download").with("name", &name).with("id", id).with("version", version);
    let shown = listing::preview(call.client, &file).await;
    Ok(Outcome::ShowResult(html! {
        p { bdi { (describe(&name, &file)) } " · " a href=(download) { "Download" } }
        (page::file::preview(shown.as_ref(), &download, file.size))
    }))
}

/// Restores the selected items of the trash.
pub async fn undelete(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let items = call.inputs.items("id")?;
    let names = Vec::from_iter(items.iter().map(|(name, _)| name.clone()));
    form.begin(
        format_args!("Restore {}", subject(&names)),
        Route::directory(common_parent(&names)),
    );
    form.keep_selection();

    let tree = call.client.tree();
    let (mut directories, mut files, mut lines) = (Vec::new(), Vec::new(), Vec::new());
    for (name, id) in &items {
        match TrashId::parse(id)? {
            TrashId::Operation(operation) => {
                lines.push(format!("{name}/ and all that was deleted with it"));
                directories.push((name, operation));
            }
            TrashId::File(target) => {
                lines.push(describe(name, &tree.stat(target.clone()).await?));
                files.push((name, Some(target)));
            }
            TrashId::Name => {
                lines.push(name.to_string());
                files.push((name, None));
            }
        }
    }
    explain_list(form, lines, items.len());

    // A single file can get another name.
    let mut arrivals = Vec::from_iter(
        files.iter().map(|(name, _)| Arrival { name: (*name).clone(), is_file: true }),
    );
    let consent = if let ([(name, id)], [arrival]) = (&items[..], &mut arrivals[..]) {
        let to = form.text("to", "Restore as", name, "");
        let (option, value) =
            if id.is_empty() { ("--name", name.into()) } else { ("--id", NameBytes::from(*id)) };
        let command = ShellCommand::dfs("undelete").option(option, value);
        let consent = form.submit("Restore", command.path_option("--to", to.path()))?;
        arrival.name = child(None, &to.path()).map_err(|error| to.refuse(error))?;
        consent
    } else {
        form.submit("Restore", ShellCommand::default())?
    };
    let plan = clash::resolve(call, form, arrivals).await?;
    let Some(plan) = plan.filter(|_| consent == Consent::Given) else {
        return Ok(Outcome::ShowForm);
    };

    let mut lines = Vec::new();
    for (name, operation) in directories {
        let summary = restore_operation(call, name, operation).await?;
        lines.push(format!("{name}/: {summary}"));
    }
    let mut restored = Vec::new();
    for ((name, target), placement) in files.into_iter().zip(plan.placements) {
        let Some((to, replace)) = placement else { continue };
        let result = match target {
            Some(target) => tree.trash().restore_id(target, to.clone(), replace).await.map(drop),
            None => tree.trash().restore(name, to.clone(), replace).await.map(drop),
        };
        result.map_err(|error| stopped("restored", &restored, error.into()))?;
        restored.push(to);
    }
    if !restored.is_empty() {
        form.back = Route::directory(common_parent(&restored));
        lines.push(format!("restored {}", subject(&restored)));
    }
    lines.extend(plan.note);
    report(lines)
}

/// Undoes the last deletion below a directory, or the one that `id` selects.
pub async fn undo_deletion(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let name = call.inputs.required_name()?;
    form.begin("Undo a deletion", Route::trash(name.clone()));
    let scope = match TrashId::parse(call.inputs.text("id"))? {
        TrashId::Operation(operation) => RestoreScope::Operation(operation),
        _ => RestoreScope::LastOperation,
    };

    let (mut first_items, mut total) = (Vec::new(), 0);
    let visit = |item| {
        total += 1;
        first_items.extend((total <= LISTED_MAX).then_some(item));
    };
    call.client.tree().trash().preview(&name.prefix(), scope, visit).await?;
    let Some(item) = first_items.first() else {
        let message = "nothing here was deleted; restore a replaced file from its row in the trash";
        return Err(Failure::not_found(message).into());
    };

    // The form restores what it has named, even if something else is deleted meanwhile.
    form.hide("id", format_args!("o{}", item.operation));
    let by = item.by.as_ref().map_or_default(|by| format!(" by {by}"));
    form.explain(format_args!(
        "This was deleted {} ago{by}, and comes back:",
        page::past::age(item.removed_ms)
    ));
    explain_list(form, first_items.iter().map(|item| item.entry.text()), total);
    form.explain("No existing file is replaced.");
    let is_last = scope == RestoreScope::LastOperation;
    let command = if is_last {
        ShellCommand::dfs("undelete -r").path(&name)
    } else {
        ShellCommand::default()
    };
    if form.submit("Restore", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let summary = restore_operation(call, &name, item.operation).await?;
    form.back = Route::directory(name);
    let more = if total > 1 { " and more" } else { "" };
    done(format_args!("{}{more}: {summary}", name_of(&item.entry)))
}

/// Restores what an operation has deleted below a directory, and describes the result.
async fn restore_operation(
    call: Call<'_>,
    directory: &FileName,
    operation: OperationId,
) -> Result<String, Failure> {
    let (trash, prefix) = (call.client.tree().trash(), directory.prefix());
    let restoration =
        trash.restore_all(&prefix, RestoreScope::Operation(operation), |_, _| ()).await;
    let warning = restoration.freed_early_warning().map_or_default(|text| format!("; {text}"));
    match restoration.summary(&prefix) {
        Ok(summary) => Ok(summary + &warning),
        Err(failure) => Err(Failure { message: failure.message + &warning, ..failure }),
    }
}

/// Restores a file or directory from a snapshot, in place or under another name.
pub async fn from_snapshot(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let path = SnapshotPath::find(call.client, &call.inputs.required_name()?).await;
    let Some((original, path)) = path.and_then(|path| Some((path.original()?, path))) else {
        return Err(Failure::usage("select a file or a folder in a snapshot").into());
    };
    let SnapshotPath { directory, snapshot, part } = path;

    let base = NameBytes::from(original.base());
    form.begin(format_args!("Restore {base} from {snapshot}"), Route::directory(original.parent()));
    let to = form.text("to", "Restore as", &original, "Choose another name to keep both");
    let is_in_place = *to.path() == *original.as_bytes();
    let command = ShellCommand::dfs("snapshot restore")
        .path(listing::prefix(directory.as_ref()))
        .operand(&snapshot);
    let command = part.iter().fold(command, ShellCommand::operand);
    let command = if is_in_place {
        command.words("--no-undo")
    } else {
        command.path_option("--to", to.path())
    };
    if form.submit("Restore", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let new_name = child(None, &to.path()).map_err(|error| to.refuse(error))?;
    let snapshots = call.client.snapshots(directory);
    let request = RollbackRequest { snapshot, part, to: (!is_in_place).then_some(new_name) };
    if is_in_place && call.client.tree().find(original.clone()).await?.is_some() {
        let changes = snapshots.plan_rollback(&request).await?.len() as u64;
        if changes == 0 {
            return done("no file has changed since that snapshot");
        }
        let warning = format!(
            "{original} exists. This undoes {} to it.",
            count(changes, "later change", "later changes")
        );
        if form.confirm("Replace it; newer files go to the trash", vec![warning])
            == Consent::Missing
        {
            return Ok(Outcome::ShowForm);
        }
    }

    let rollback = snapshots.roll_back(&request, &|| ()).await.map_err(|error| to.refuse(error))?;
    let lines = RollbackReport::new(&rollback, None).lines();
    rollback.check()?;
    report(lines)
}
