//! Makes, moves, deletes and restores files and directories.

use super::{ActionResult, Call, done, report};
use crate::form::{Consent, Form, Outcome};
use crate::listing::{self, SnapshotPath, child, name_of, parent};
use crate::route::Route;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::operation::name::{move_name, moved_sources};
use dfs_client::report::RollbackReport;
use dfs_client::{
    FileName, FileTarget, NameBytes, OperationId, Replace, RestoreScope, RollbackRequest,
    ShellCommand,
};
use dfs_core::types::unit::count;
use dfs_core::wire::metadata::ListEntry;

/// Names one path, or counts several.
fn subject(names: &[FileName]) -> String {
    match names {
        [name] => NameBytes::from(name.base()).to_string(),
        _ => format!("{} items", names.len()),
    }
}

/// Starts a `dfs-cli` command that acts on `names`.
fn command_on(verb: &'static str, names: &[FileName]) -> ShellCommand {
    names.iter().fold(ShellCommand::dfs(verb), ShellCommand::path)
}

pub async fn new_folder(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let directory = call.inputs.name()?;
    form.begin("New folder", Route::directory(directory.clone()));
    let folder = form.text("folder", "Name", "", "");
    let path = child(directory.as_ref(), &folder.path());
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
    let (directory, base) = (parent(&from), NameBytes::from(from.base()));
    form.begin(format_args!("Rename {base}"), Route::directory(directory.clone()));
    let to = form.text("to", "New name", base, "");
    let path = child(directory.as_ref(), &to.path());
    let shown = path.as_ref().map_or(&b"NAME"[..], FileName::as_bytes);
    let command = ShellCommand::dfs("move").path(&from).path(shown);
    if form.submit("Rename", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let path = path.map_err(|error| to.refuse(error))?;
    move_name(call.client, &from, &path).await.map_err(|failure| to.refuse(failure))?;
    let mut lines = vec![format!("moved {from} to {path}")];
    lines.extend(moved_sources(call.client, &[path]).await);
    report(lines)
}

pub async fn move_into(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (names, directory) = (call.inputs.names()?, parent(&call.inputs.required_name()?));
    form.begin(format_args!("Move {}", subject(&names)), Route::directory(directory.clone()));
    let hint = "An existing folder: a path from / on, or the name of one in this folder";
    let to = form.text(
        "to",
        "Destination",
        format_args!("/{}", listing::prefix(directory.as_ref())),
        hint,
    );
    let start = directory.as_ref().filter(|_| !to.value.starts_with('/'));
    let destination =
        if to.path().is_empty() { Ok(start.cloned()) } else { child(start, &to.path()).map(Some) };
    let shown = listing::prefix(destination.as_ref().ok().and_then(Option::as_ref));
    let command = command_on("move", &names).path(shown);
    if form.submit("Move", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let tree = call.client.tree();
    let destination = destination.map_err(|error| to.refuse(error))?;
    let found =
        tree.find(listing::target(destination.as_ref())).await.map_err(|error| to.refuse(error))?;
    if !matches!(found, Some(ListEntry::Directory(_))) {
        return Err(to.refuse(Failure::not_found(format_args!("no such directory: {}", to.path()))));
    }

    let (mut moved, mut missing) = (Vec::new(), Vec::new());
    for name in names {
        let new_name = child(destination.as_ref(), name.base())?;
        match move_name(call.client, &name, &new_name).await {
            Ok(_) => moved.push(new_name),
            // An earlier attempt may have moved it, and then have stopped at another name.
            Err(failure) if failure.kind == FailureKind::NotFound => missing.push(name),
            Err(failure) if moved.is_empty() => return Err(to.refuse(failure)),
            Err(failure) => {
                let message = format!("moved {}, and then stopped: {failure}", subject(&moved));
                return Err(to.refuse(Failure { message, ..failure }));
            }
        }
    }

    let skipped = format!("skipped {}, which no longer existed", subject(&missing));
    if moved.is_empty() {
        return Err(Failure::not_found(skipped).into());
    }
    let destination = listing::prefix(destination.as_ref());
    let mut lines = vec![format!("moved {} to /{destination}", subject(&moved))];
    lines.extend((!missing.is_empty()).then_some(skipped));
    lines.extend(moved_sources(call.client, &moved).await);
    report(lines)
}

pub async fn delete(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (names, directory) = (call.inputs.names()?, parent(&call.inputs.required_name()?));
    form.begin(format_args!("Delete {}?", subject(&names)), Route::directory(directory));
    if names.len() > 1 {
        form.explain(Vec::from_iter(names.chunks(1).map(subject)).join(", "));
    }
    form.explain(
        "Folders are deleted with everything in them. For a limited time, you can restore files from \
         the trash. In a bucket with versioning, they stay among its versions instead.",
    );
    let command = command_on("delete -r", &names);
    if form.submit_removal("Delete", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    // Record all deletions as one operation, so that `undelete -r` undoes them together.
    let tree = call.client.tree().in_operation(OperationId(call.site.world.entropy.number()));
    let mut deleted = names.clone();
    for name in &names {
        match tree.find(name.clone()).await? {
            Some(ListEntry::File(file)) => drop(tree.delete(name.clone(), Some(file.inode)).await?),
            Some(ListEntry::Directory(_)) => {
                tree.delete_all(name.prefix(), |_, _| ()).await.summary(&name.prefix())?;
            }
            None => deleted.retain(|other| other != name),
        }
    }
    if deleted.is_empty() {
        return Err(Failure::not_found("it no longer exists").into());
    }
    done(format_args!("deleted {}", subject(&deleted)))
}

/// Restores an item from the trash. `kind` is `directory`, or else `id` may select a file.
pub async fn undelete(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let (name, tree) = (call.inputs.required_name()?, call.client.tree());
    form.begin(
        format_args!("Restore {}", NameBytes::from(name.base())),
        Route::directory(parent(&name)),
    );

    if call.inputs.text("kind") == "directory" {
        if tree.find(name.clone()).await?.is_some() {
            form.begin("Undo the last deletion", Route::directory(name.clone()));
        }
        form.explain("This undoes the last deletion in the folder. No existing file is replaced.");
        let command = ShellCommand::dfs("undelete -r").path(&name);
        if form.submit("Restore", command)? == Consent::Missing {
            return Ok(Outcome::ShowForm);
        }

        let restoration =
            tree.trash().restore_all(name.prefix(), RestoreScope::LastOperation, |_, _| ()).await;
        let skipped = restoration.skipped_files().map_or_default(|text| format!("; {text}"));
        let warning = restoration.freed_early_warning().map_or_default(|text| format!("; {text}"));
        let summary = restoration
            .summary(&name.prefix())
            .map_err(|failure| Failure { message: failure.message + &warning, ..failure })?;
        return done(summary + &skipped + &warning);
    }

    // A revision was replaced, so a newer file usually has its name.
    let id = call.inputs.text("id");
    let revision = id.parse().ok().map(FileTarget::Revision);
    let prefix = if revision.is_some() { "restored-" } else { "" };
    let to = form.text(
        "to",
        "Restore as",
        format_args!(
            "{}{prefix}{}",
            listing::prefix(parent(&name).as_ref()),
            NameBytes::from(name.base())
        ),
        "No existing file is replaced",
    );
    let target = revision.or(id.parse().ok().map(FileTarget::Inode));
    let command = match target {
        Some(_) => ShellCommand::dfs("undelete").option("--id", id),
        None => ShellCommand::dfs("undelete").option("--name", &name),
    };
    let command = command.path_option("--to", to.path());
    if form.submit("Restore", command)? == Consent::Missing {
        return Ok(Outcome::ShowForm);
    }

    let new_name = child(None, &to.path()).map_err(|error| to.refuse(error))?;
    let restored = match target {
        Some(target) => tree.trash().restore_id(target, new_name, Replace::Never).await,
        None => tree.trash().restore(&name, new_name, Replace::Never).await.map(ListEntry::File),
    };
    done(format_args!("restored {}", name_of(&restored.map_err(|error| to.refuse(error))?)))
}

/// Restores a file or directory from a snapshot, in place or under another name.
pub async fn restore_snapshot(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let path = SnapshotPath::parse(&call.inputs.required_name()?);
    let Some((original, path)) = path.and_then(|path| Some((path.original()?, path))) else {
        return Err(Failure::usage("select a file or a folder in a snapshot").into());
    };
    let SnapshotPath { directory, snapshot, part } = path;

    let base = NameBytes::from(original.base());
    form.begin(format_args!("Restore {base} from {snapshot}"), Route::directory(parent(&original)));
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
