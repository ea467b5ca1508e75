//! `mirror prepare`, which gives a target the users, grants, quotas and buckets of its source.

use super::ConfirmedArgs;
use crate::command::deletion::print_deletions;
use crate::view::output::{note, print, show};
use crate::view::table::count;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::{PreparationReport, mirror_command};
use dfs_client::{Client, ErrorKind, FileName, Preparation, World, advice};
use dfs_core::transfer::mirror::preparation::{MissingItems, PreparationOptions};
use dfs_core::wire::metadata::{MirrorStatus, SetupItem};
use std::fmt::Display;

const HELP: &str = "\
Examples:
  dfs-cli mirror prepare projects --dry-run
  dfs-cli mirror prepare projects
  dfs-cli mirror prepare projects --skip-warnings

Run it at the target, before or after `promote`. It uses the settings that the mirror recorded, \
so it works even if the source is offline. Read the list before you confirm: an intruder at the \
source could control what it contains. The exit code is 6 if any change is refused or fails; the \
other changes are still made.";

/// Why a target may have no record of its source's setup.
const NEEDS: &str = "that needs a complete round";

/// The number of users that one line names.
const NAMED_USERS_MAX: usize = 20;

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub struct PrepareArgs {
    #[command(flatten)]
    target: ConfirmedArgs,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Keep the access that was granted at this site but not at the source
    #[arg(long, conflicts_with_all = ["prune", "restored"])]
    keep_own: bool,
    /// Also remove this site's own quotas, homes and bucket settings, and disable its own users
    #[arg(long)]
    prune: bool,
    /// After `snapshot restore`: bring back the grants and quotas of deleted directories, without
    /// withdrawing anything
    #[arg(long, conflicts_with = "prune")]
    restored: bool,
    /// Skip changes that have a warning, such as public access and lifecycle rules
    #[arg(long)]
    skip_warnings: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
}

/// How a target's setup compares with its source's.
pub struct SetupSummary {
    /// The number of changes that `mirror prepare` would make or refuse; absent if unknown.
    pub differences: Option<u64>,
    /// One line for the operator.
    pub text: String,
}

impl PrepareArgs {
    pub fn run(&self) -> Result<(), Failure> {
        self.target.place.run(async |world, client, _| self.prepare(world, client).await)
    }

    async fn prepare(&self, world: &World, client: &Client) -> Result<(), Failure> {
        let directory = &self.target.place.directory;
        let missing_items = match (self.prune, self.restored) {
            (true, _) => MissingItems::Prune,
            (_, true) => MissingItems::Restore,
            _ if self.keep_own => MissingItems::KeepOwn,
            _ => MissingItems::Withdraw,
        };
        let options = PreparationOptions { missing_items, skips_warnings: self.skip_warnings };
        let Some(preparation) = client.plan_preparation(directory.name.clone(), options).await?
        else {
            let message =
                format!("no mirror into {directory} has recorded its source's users and grants");
            return Err(Failure::not_found(message).hint(NEEDS));
        };
        let mut report = PreparationReport::from(&preparation);

        // With `--json`, the administrator must still see what she confirms.
        if !self.json {
            print(lines(&report).join("\n") + "\n")?;
        } else if !self.dry_run && !self.target.yes {
            lines(&report).into_iter().for_each(note);
        }
        print_deletions(&client.deletions_by_preparation(&preparation).await?);
        if self.dry_run {
            return show(self.json, || &report, String::new);
        }

        let mut outcome = Ok(());
        if !report.changes.is_empty() {
            super::confirm(world, self.target.yes, &question(&report)).await?;
            outcome = apply(client, &preparation, &mut report).await;
        }
        show(self.json, || &report, String::new)?;
        outcome?;

        let failures = report.changes.iter().filter(|change| !change.is_done).count();
        note(format_args!("made {}", changes(report.changes.len() - failures)));
        let message = match failures + report.refused.len() {
            0 if report.is_complete => return Ok(()),
            0 => "the mirror has not recorded all of the source's users and grants".to_owned(),
            remaining => format!("{} could not be made", changes(remaining)),
        };
        Err(Failure::refused(message)
            .hint("see the list above; it is safe to run this command again"))
    }
}

fn changes(number: usize) -> String {
    count(number as u64, "change", "changes")
}

fn question(report: &PreparationReport) -> String {
    let total = changes(report.changes.len());
    match report.changes.iter().filter(|change| change.warning.is_some()).count() {
        0 => format!("make {total}"),
        warnings => format!("make {total}, {warnings} with a warning"),
    }
}

/// Makes exactly the changes that were shown, and notes their results in `report`.
async fn apply(
    client: &Client,
    preparation: &Preparation,
    report: &mut PreparationReport,
) -> Result<(), Failure> {
    for (step, change) in preparation.plan.steps.iter().zip(&mut report.changes) {
        let Err(error) = client.apply_preparation_step(preparation, step).await else {
            change.is_done = true;
            continue;
        };
        note(format_args!("cannot {} {}: {error}", change.action, change.description));
        change.error = Some(error.to_string());

        // Somebody else may have taken the user's name, and must not get its grants.
        if error.kind() == ErrorKind::Unavailable || matches!(step.item, SetupItem::User { .. }) {
            return Err(
                Failure::from(error).hint("run this command again to make the remaining changes")
            );
        }
    }
    Ok(())
}

/// Formats a plan. Changes come last, and warnings last of all, so that no long list hides them.
fn lines(report: &PreparationReport) -> Vec<String> {
    let mut lines: Vec<_> =
        report.only_here.iter().map(|item| format!("only here  {item}")).collect();
    for change in &report.refused {
        lines.push(format!("refused    {}: {}", change.description, change.reason));
    }

    let mut warnings = Vec::new();
    for change in &report.changes {
        let line = format!("{:<10} {}", change.action, change.description);
        match &change.warning {
            Some(warning) => warnings.extend([line, format!("  WARNING: {warning}")]),
            None => lines.push(line),
        }
    }
    if report.changes.is_empty() {
        lines.push("nothing to change".to_owned());
    }
    lines.append(&mut warnings);

    lines.push(String::new());
    lines.push(format!("not copied: {}", report.not_copied.join("; ")));
    lines.extend(user_line("existing users treated as the source's users", &report.matched_users));
    lines.extend(user_line(
        advice!("no client file yet ({})", "invite"),
        &report.users_without_client_file,
    ));
    lines.extend(user_line(
        advice!("no access key yet ({})", "s3 key"),
        &report.users_without_access_key,
    ));
    if !report.users_without_client_file.is_empty() {
        lines.push(
            "a client file or a key also gives a user whatever this site grants to `everyone`"
                .to_owned(),
        );
    }
    if !report.only_here.is_empty() {
        lines.push(
            "settings that exist only here are kept; --prune offers to remove them, except for \
             grants above the directory"
                .to_owned(),
        );
    }
    if report.changes.iter().any(|change| ["withdraw", "disable"].contains(&change.action)) {
        lines.push("--keep-own keeps any access that was granted only at this site".to_owned());
    }
    if !report.is_complete {
        lines.push(
            "the record of the source is incomplete or out of date, so nothing is withdrawn"
                .to_owned(),
        );
    }
    lines
}

/// Names the first users of a list, unless it is empty.
fn user_line(label: impl Display, users: &[String]) -> Option<String> {
    let (first_users, others) = users.split_at(users.len().min(NAMED_USERS_MAX));
    let rest = match others.len() {
        0 => String::new(),
        number => format!(", and {number} more in --json"),
    };
    (!users.is_empty()).then(|| format!("{label}: {}{rest}", first_users.join(", ")))
}

impl SetupSummary {
    /// Compares the sites. Returns `None` for a source, and if the caller is not an administrator.
    pub async fn of(client: &Client, status: &MirrorStatus) -> Option<SetupSummary> {
        status.target()?;
        let directory = FileName::new(status.directory.as_ref()?).ok();
        let unknown = |text| Some(SetupSummary { differences: None, text });
        if !client.users().who_am_i().await.ok()?.is_admin {
            return None;
        }

        // Count this site's own access separately: a deliberate grant would hide all later drift.
        let options =
            PreparationOptions { missing_items: MissingItems::KeepOwn, skips_warnings: false };
        let outcome = client.plan_preparation(directory, options).await;
        let Preparation { facts, plan, .. } = match outcome {
            Ok(Some(preparation)) => preparation,
            Err(error) => return unknown(format!("unknown: {error}")),
            Ok(None) => return unknown(format!("not recorded; {NEEDS}")),
        };

        let differences = (plan.steps.len() + plan.refused.len()) as u64;
        let command = format!("`{}`", mirror_command("prepare", Some(status)));
        let text = match differences {
            0 if !facts.is_complete => {
                return unknown(format!("incomplete or out of date; see {command}"));
            }
            0 if plan.only_here.is_empty() => "same as at the source".to_owned(),
            0 => {
                let settings = count(plan.only_here.len() as u64, "setting", "settings");
                format!("{settings} only here may give more access than the source; see {command}")
            }
            _ => format!(
                "the sites differ in users, grants, quotas or buckets ({}); run {command}",
                count(differences, "difference", "differences")
            ),
        };
        Some(SetupSummary { differences: Some(differences), text })
    }
}
