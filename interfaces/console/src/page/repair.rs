//! The overview's cards about chunk redundancy and the progress of repair.

use super::command::{advice, capitalised};
use super::element::{bar, card, counted, facts, rounded, time_of_day, with_commas};
use super::tone::Tone;
use crate::observation::LeaderReport;
use crate::route::Route;
use dfs_client::report::{survival_text, words};
use dfs_core::types::time::{WallTime, whole_milliseconds};
use dfs_core::types::unit::ByteCount;
use dfs_core::wire::metadata::ClusterSummary;
use dfs_core::wire::problem::ProblemKind;
use maud::{Html, html};

/// Renders a histogram of the chunks by their number of live replicas.
pub fn copies(summary: &ClusterSummary) -> Html {
    let repair = &summary.repair;
    let total_chunks = summary.chunks;
    let row = |label: &str, chunks: u64, tone: Tone| {
        html! {
            @if chunks > 0 { (tone.badge(label)) } @else { span.unmarked { (label) } }
            (bar(chunks, total_chunks, tone))
            span.number.soft[chunks == 0] { (with_commas(chunks)) }
        }
    };

    // The first row counts all chunks except the known under-replicated ones (`lacking`). Label
    // them as fully replicated only if the leader has finished a scan (`swept`), and has counted
    // all that it found (`!more`), and all nodes have checked their disks.
    let other_chunks = total_chunks.saturating_sub(repair.lacking.total());
    let is_search_complete =
        repair.swept.is_some() && !repair.more && !summary.has(ProblemKind::StorageNodesUnchecked);
    let first_row = if is_search_complete {
        row("All copies", other_chunks, Tone::Good)
    } else {
        row("Not checked", other_chunks, Tone::Muted)
    };

    let mut rows = vec![first_row];
    // `lacking` counts chunks by their number of live replicas. Add a row for each number below the
    // replication factor, and for any other number that occurs.
    for (replicas, chunks) in repair.lacking.0.into_iter().enumerate().rev() {
        if chunks > 0 || replicas < usize::from(summary.replication) {
            let label = if replicas == 0 {
                "No copy".to_owned()
            } else {
                counted(replicas as u64, "copy", "copies")
            };
            // Pass `u8::MAX` as the required count, so that none of these rows is coloured as
            // healthy.
            rows.push(row(&label, chunks, Tone::of_copies(replicas, u8::MAX)));
        }
    }

    let body = html! {
        div.copies { @for row in rows { (row) } }
        @if let Some(text) = survival_text("stored data", summary.survival.all) {
            p.soft { (capitalised(&text)) "." }
        }
    };
    card(
        "Chunks by live copies",
        html! { (counted(total_chunks, "chunk", "chunks")) ", including the trash" },
        body,
    )
}

/// Renders whether repair is idle, running or waiting, and when it is expected to finish.
fn state_badge(report: &LeaderReport) -> Html {
    let summary = &report.summary;
    let repair = &summary.repair;

    // `chunks_below` counts under-replicated chunks. `swept` is `None` until the leader finishes
    // its first scan.
    match (repair.chunks_below, repair.eta) {
        (0, _) if repair.swept.is_none() => Tone::Muted.badge("Searching for missing copies"),
        (0, _) if repair.copies_under_way + summary.pending_copies > 0 => {
            Tone::Notice.badge("Creating copies")
        }
        (0, _) => Tone::Good.badge("Nothing to repair"),
        (_, Some(time_left)) => {
            let time_left = time_left.max(std::time::Duration::from_secs(1));
            let end = WallTime(report.at.0.saturating_add(whole_milliseconds(time_left)));
            Tone::Notice.badge(format_args!(
                "Finishes in about {}, at {} UTC",
                rounded(time_left),
                time_of_day(end)
            ))
        }
        (_, None) if repair.copies_under_way > 0 => {
            Tone::Notice.badge("Running; no time estimate yet")
        }
        (_, None) => Tone::Warning.badge("Waiting"),
    }
}

/// Renders the state of repair, its backlog, and the work that it has done.
pub fn progress(report: &LeaderReport) -> Html {
    let summary = &report.summary;
    let repair = &summary.repair;
    let mut rows = vec![("State", state_badge(report))];

    // `chunks_below` and `files_below` count the under-replicated chunks and files.
    if repair.chunks_below > 0 {
        let backlog = html! {
            @if repair.more { "more than " }
            (counted(repair.copies_missing, "copy", "copies")) " (" (ByteCount(repair.bytes_missing)) ") of "
            a href=(Route::AtRisk) { (counted(repair.files_below, "file", "files")) }
        };
        rows.push(("Missing", backlog));
    }

    // Add a row for each reason why repair is stuck.
    for (reason, chunks) in repair.held_back.iter().filter(|(reason, _)| reason.is_stuck()) {
        let explanation = html! {
            (counted(*chunks, "chunk", "chunks")) ": " (reason) ". "
            span.soft { (advice(&words::repair_advice(*reason))) }
        };
        rows.push(("Waiting", explanation));
    }
    if repair.copies_under_way > 0 {
        rows.push(("In progress", html! { (counted(repair.copies_under_way, "copy", "copies")) }));
    }

    let work_done = html! {
        @if repair.copies_made == 0 { "nothing" }
        @else { (counted(repair.copies_made, "copy", "copies")) " (" (ByteCount(repair.bytes_made)) ")" }
        " under this leader"
    };
    let backup_age = summary.backup_age_ms.map(std::time::Duration::from_millis);
    rows.extend([
        ("Repaired", work_done),
        ("Balance", html! { (words::balance_progress(repair)) }),
        (
            "Backup",
            html! { @if let Some(age) = backup_age { "metadata saved " (rounded(age)) " ago" } @else { "none yet" } },
        ),
    ]);

    card(
        "Repair",
        html! { @if let Some(ago) = repair.swept { "Last search " (rounded(ago)) " ago" } },
        facts(rows),
    )
}
