//! Generates docs/reference/json.md from the report types, and tests that it is complete and
//! current.

mod tables;

use crate::verb::command_line::CommandLine;
use crate::verb::file::sync::report::{SyncChangeReport, SyncTotalsReport};
use crate::verb::lab::cluster::env::LocalS3Report;
use crate::verb::lab::cluster::name::ClusterListReport;
use crate::verb::s3::key::{AccessKeyReport, NewAccessKeyReport};
use crate::view::json::line;
use clap::{Command, CommandFactory};
use dfs_client::report::{
    BucketReport, CredentialReport, DelegationReport, DeletedListReport, DiagnosisReport,
    DirectoryStatReport, EntryReport, EventReport, FileReport, FsckReport, GiveUpReport,
    GrantReport, GroupMembersReport, InvitationReport, LeaderlessReport, ListReport,
    NodeDetailReport, NodesReport, ProcessesReport, PurgeReport, QuotaReport, ReferenceUsageReport,
    SessionReport, SettingsReport, SpaceReport, StatReport, StatusReport, TransferReport,
    TransferTotalsReport, UpgradeReport, UploadListReport, UsageReport, UserReport,
    UserRightsReport, VerifyReport, WhoamiReport, WhyReport,
};
use dfs_client::report::{
    DifferenceReport, ErasureReport, MirrorReport, MirrorVerifyReport, PreparationReport,
    RollbackReport, ScansReport, SnapshotRootReport,
};
use dfs_client::sample::{directory_info, file_info};
use dfs_core::time::{FileTime, WallTime};
use dfs_core::wire::metadata::{FileInfo, ListEntry};
use dfs_lab::bench::compare::ComparisonReport;
use dfs_lab::bench::json::BenchReport;
use dfs_lab::bench::mount::report::MountBenchReport;
use dfs_lab::bench::s3::report::S3BenchReport;
use dfs_lab::bench::scale::report::ScaleBenchReport;
use dfs_lab::chaos::verdict::ChaosReport;
use dfs_lab::client_file::IssuedClientFile;
use dfs_lab::launcher::report::LocalClusterReport;
use dfs_machine::disks::DiskReport;
use dfs_machine::doctor::Finding;
use schemars::JsonSchema;
use serde::Serialize;
use std::{env, fs};
use tables::Tables;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/json.md");
/// If this environment variable is set, the test writes the page.
const UPDATE_VARIABLE: &str = "DFS_UPDATE_DOCS";

const INTRODUCTION: &str = r"# JSON output

This page describes what `dfs-cli` commands print with `--json`. `null` means that a value is
unknown or does not apply. Field names end with their unit: `_bytes`, `_ms`. A field such as
`last_contact_ms` says how many milliseconds ago something happened. A replica is a stored copy of a
chunk, although field names call it a copy.

The tables name fields by their paths, as `jq` does: `leader.name` is a field of the object
`leader`, and `problems[].kind` is a field of each object in the array `problems`.

A name in the cluster can contain any byte except NUL. In JSON, as in terminals and logs, `\xNN`
stands for one byte with that hexadecimal value. This form is used for bytes that are not valid
UTF-8, for control characters, and for a backslash that is followed by `x` and two hexadecimal
digits. To get the name back, replace every `\xNN` in one pass. Commands take the raw bytes: `--name
$'caf\xe9'`.
";

/// The part of the page about one or several commands.
struct Section {
    /// The command lines, separated by commas.
    heading: &'static str,
    text: String,
    /// The paths of the fields that have no doc comment.
    undescribed: Vec<String>,
}

impl Section {
    fn new(heading: &'static str) -> Section {
        Section { heading, text: format!("\n## {heading}\n"), undescribed: Vec::new() }
    }

    /// Adds a paragraph that says when a `T` is printed, and the fields of `T`.
    fn prints<T: JsonSchema>(mut self, when: &str) -> Section {
        let Tables { markdown, undescribed } = Tables::of::<T>();
        self.text += &format!("\n{when}\n{markdown}");
        self.undescribed.extend(undescribed);
        self
    }

    fn example(mut self, report: &impl Serialize) -> Section {
        self.text += &format!("\nFor example:\n\n```json\n{}\n```\n", line(report));
        self
    }

    /// Returns whether the heading names `command`, with or without arguments.
    fn describes(&self, command: &str) -> bool {
        self.heading.split(", ").any(|line| format!("{line} ").starts_with(&format!("{command} ")))
    }
}

fn example_listing() -> ListReport {
    let attributes = WallTime(1_795_336_565_000).into();
    let changed = FileTime(1_795_336_565_000_000_000);
    let file = FileInfo { attributes, changed, ..file_info("photos/cat.jpg", 2_500_000) };

    let entries = [ListEntry::Directory(directory_info("photos/2026", 3)), ListEntry::File(file)];
    ListReport { entries: entries.iter().map(EntryReport::from).collect(), more: false }
}

/// Returns the sections of docs/reference/json.md: each names commands and the report types that
/// they print.
fn sections() -> Vec<Section> {
    vec![
        Section::new("upload, download")
            .prints::<TransferReport>("One line per file.")
            .prints::<TransferTotalsReport>("With `-r`, a final line gives the totals."),
        Section::new("sync")
            .prints::<SyncChangeReport>(
                "One line per change. Files that are up to date are not listed.",
            )
            .prints::<SyncTotalsReport>("A final line gives the totals."),
        Section::new("append")
            .prints::<FileReport>("One line: the file as in `list`, with its new size."),
        Section::new("list, ls").prints::<ListReport>("One object.").example(&example_listing()),
        Section::new("list --all").prints::<UploadListReport>(
            "The same object as for `list`, with these additional fields.",
        ),
        Section::new("list --deleted").prints::<DeletedListReport>("One object."),
        Section::new("certs list").prints::<CredentialReport>("One line per credential."),
        Section::new("snapshot list").prints::<SnapshotRootReport>("One line per directory."),
        Section::new("snapshot diff")
            .prints::<DifferenceReport>("One line per difference, sorted by name."),
        Section::new("snapshot restore")
            .prints::<RollbackReport>("One line. `--dry-run` prints the lines of `snapshot diff`."),
        Section::new("erasure status").prints::<ErasureReport>("One object."),
        Section::new("mirror status").prints::<MirrorReport>("One line per directory."),
        Section::new("mirror prepare").prints::<PreparationReport>("One object."),
        Section::new("mirror verify").prints::<MirrorVerifyReport>("One object."),
        Section::new("purge").prints::<PurgeReport>("One line."),
        Section::new("stat FILE").prints::<StatReport>("One object."),
        Section::new("stat DIRECTORY").prints::<DirectoryStatReport>("One line."),
        Section::new("df").prints::<SpaceReport>("One object."),
        Section::new("du").prints::<UsageReport>(
            "One line per directory, with subdirectories before their parent.",
        ),
        Section::new("du --keepers")
            .prints::<ReferenceUsageReport>("One line per name and kind of reference."),
        Section::new("quota").prints::<QuotaReport>("One line per quota."),
        Section::new("verify").prints::<VerifyReport>(
            "One object. After an error or an interruption, it contains the results so far.",
        ),
        Section::new("fsck").prints::<FsckReport>("One object."),
        Section::new("give-up")
            .prints::<GiveUpReport>("One line per file, version or other reference."),
        Section::new("status").prints::<StatusReport>("One object, if the cluster has a leader."),
        Section::new("status --actors").prints::<ProcessesReport>("One object."),
        Section::new("status and nodes without a leader")
            .prints::<LeaderlessReport>("One object. The exit code is 5.")
            .prints::<DiagnosisReport>(
                "If no metadata node responds, `status` prints only these fields.",
            ),
        Section::new("nodes").prints::<NodesReport>("One object, if the cluster has a leader."),
        Section::new("nodes NODE").prints::<NodeDetailReport>(
            "One object, with the same fields as in `nodes` and a few more.",
        ),
        Section::new("events").prints::<EventReport>(
            "One line per event. The `type` field says what happened and determines the other \
             fields.",
        ),
        Section::new("locks")
            .prints::<SessionReport>("One line per session.")
            .prints::<DelegationReport>("With `--delegations`, one line per delegation."),
        Section::new("scans").prints::<ScansReport>("One object."),
        Section::new("invite list").prints::<InvitationReport>("One line per invitation."),
        Section::new("disks list").prints::<DiskReport>("One line per node on the machine."),
        Section::new("doctor").prints::<Finding>("One line per check."),
        Section::new("whoami").prints::<WhoamiReport>("One object."),
        Section::new("users add, users issue").prints::<IssuedClientFile>("One object."),
        Section::new("users list").prints::<UserReport>("One line per user."),
        Section::new("users show").prints::<UserRightsReport>("One object."),
        Section::new("groups list").prints::<GroupMembersReport>("One line per group."),
        Section::new("grants").prints::<GrantReport>("One line per grant, from the root down."),
        Section::new("s3 key create").prints::<NewAccessKeyReport>("One object."),
        Section::new("s3 key list").prints::<AccessKeyReport>("One line per access key."),
        Section::new("s3 bucket list").prints::<BucketReport>("One line per bucket."),
        Section::new("why").prints::<WhyReport>(
            "One object that maps each label in the text output to its lines. For numbers, use \
             `stat`, `nodes` and `fsck`.",
        ),
        Section::new("chaos").prints::<ChaosReport>("One object."),
        Section::new("upgrade status").prints::<UpgradeReport>("One object."),
        Section::new("settings show").prints::<SettingsReport>("One object."),
        Section::new("bench").prints::<BenchReport>("One object."),
        Section::new("bench --compare").prints::<ComparisonReport>("One object."),
        Section::new("bench mount").prints::<MountBenchReport>("One object."),
        Section::new("bench s3").prints::<S3BenchReport>("One object."),
        Section::new("bench disk").prints::<ScaleBenchReport>("One object."),
        Section::new("bench mirror").prints::<ScaleBenchReport>("One object."),
        Section::new("bench scale").prints::<ScaleBenchReport>("One object."),
        Section::new("cluster env").prints::<LocalS3Report>("One object."),
        Section::new("cluster status").prints::<LocalClusterReport>("One object."),
        Section::new("cluster list").prints::<ClusterListReport>("One object."),
    ]
}

/// Returns the subcommands that have `--json`, at any depth, such as `settings show`.
fn commands_with_json(parent: &Command) -> Vec<String> {
    let mut commands = Vec::new();
    for command in parent.get_subcommands() {
        let name = command.get_name();
        if command.get_arguments().any(|argument| argument.get_long() == Some("json")) {
            commands.push(name.to_owned());
        }
        commands.extend(
            commands_with_json(command).iter().map(|subcommand| format!("{name} {subcommand}")),
        );
    }

    commands
}

#[test]
fn the_page_is_up_to_date() {
    let update_command = format!("{UPDATE_VARIABLE}=1 cargo test -p dfs-cli --lib json_manual");
    let sections: String = sections().into_iter().map(|section| section.text).collect();
    let page = format!(
        "<!-- Generated from the types and their doc comments: {update_command} \
         -->\n\n{INTRODUCTION}{sections}"
    );

    if env::var_os(UPDATE_VARIABLE).is_some() {
        fs::write(PATH, &page).unwrap();
    }
    assert!(
        fs::read_to_string(PATH).unwrap() == page,
        "docs/reference/json.md is out of date; to write it, run: {update_command}"
    );
}

#[test]
fn every_field_has_a_description() {
    for Section { heading, undescribed, .. } in sections() {
        assert!(
            undescribed.is_empty(),
            "these fields of `{heading}` need a doc comment: {undescribed:?}"
        );
    }
}

#[test]
fn every_command_with_json_has_a_section() {
    let mut commands = commands_with_json(&CommandLine::command());
    let sections = sections();
    assert!(commands.iter().any(|command| command == "settings show"), "{commands:?}");

    commands.retain(|command| !sections.iter().any(|section| section.describes(command)));
    assert!(commands.is_empty(), "add the output of {commands:?} to `sections` in {}", file!());
}
