//! The chunks by their number of live copies, and the progress of repair.

use super::command::advice;
use super::element::{bar, card, counted, facts, grouped, rounded, time_of_day};
use super::tone::Tone;
use crate::observation::LeaderReport;
use crate::route::Route;
use dfs_client::report::words;
use dfs_core::time::{WallTime, whole_milliseconds};
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::ClusterSummary;
use maud::{Markup, html};

pub fn copies(summary: &ClusterSummary) -> Markup {
    let (repair, all) = (&summary.repair, summary.chunks);
    let lacking = repair.lacking.0.into_iter().enumerate().rev();
    let lacking = lacking.filter(|(live, chunks)| *chunks > 0 || *live < summary.replication.into());
    let lacking = lacking.map(|(live, chunks)| {
        let label = if live == 0 { "No copy".to_owned() } else { counted(live as u64, "copy", "copies") };
        (label, chunks, Tone::of_copies(live, u8::MAX))
    });
    // Until its search has ended, the leader does not know that the other chunks are complete.
    let (label, tone) =
        if repair.swept.is_some() && !repair.more { ("All copies", Tone::Good) } else { ("Not checked", Tone::Muted) };
    let rows = std::iter::once((label.to_owned(), all.saturating_sub(repair.lacking.total()), tone)).chain(lacking);
    let body = html! {
        div.copies {
            @for (label, chunks, tone) in rows {
                @if chunks > 0 { (tone.badge(label)) } @else { span.unmarked { (label) } }
                (bar(chunks, all, tone))
                span.number.soft[chunks == 0] { (grouped(chunks)) }
            }
        }
    };
    card("Chunks by live copies", html! { (counted(all, "chunk", "chunks")) ", including the trash" }, body)
}

pub fn progress(report: &LeaderReport) -> Markup {
    let summary = &report.summary;
    let repair = &summary.repair;
    let state = match (repair.chunks_below, repair.eta) {
        (0, _) if repair.swept.is_none() => Tone::Muted.badge("Searching for missing copies"),
        (0, _) if repair.copies_under_way + summary.pending_copies > 0 => Tone::Notice.badge("Copies are being made"),
        (0, _) => Tone::Good.badge("Nothing to repair"),
        (_, Some(left)) => {
            let left = left.max(std::time::Duration::from_secs(1));
            let end = WallTime(report.at.0.saturating_add(whole_milliseconds(left)));
            Tone::Notice.badge(format_args!("Ends in about {}, at {} UTC", rounded(left), time_of_day(end)))
        }
        (_, None) if repair.copies_under_way > 0 => Tone::Notice.badge("Running; the end is not known yet"),
        (_, None) => Tone::Warning.badge("Waiting"),
    };
    let mut rows = vec![("State", state)];
    if repair.chunks_below > 0 {
        let missing = html! {
            @if repair.more { "more than " }
            (counted(repair.copies_missing, "copy", "copies")) " (" (ByteCount(repair.bytes_missing)) ") of "
            a href=(Route::AtRisk) { (counted(repair.files_below, "file", "files")) }
        };
        rows.push(("Missing", missing));
    }
    for (reason, chunks) in repair.held_back.iter().filter(|(reason, _)| reason.is_stuck()) {
        let waiting = html! {
            (counted(*chunks, "chunk", "chunks")) ": " (reason) ". " span.soft { (advice(words::way_out(*reason))) }
        };
        rows.push(("Waiting", waiting));
    }
    if repair.copies_under_way > 0 {
        rows.push(("In progress", html! { (counted(repair.copies_under_way, "copy", "copies")) }));
    }
    let made = html! {
        @if repair.copies_made == 0 { "nothing" }
        @else { (counted(repair.copies_made, "copy", "copies")) " (" (ByteCount(repair.bytes_made)) ")" }
        " under this leader"
    };
    let backup = summary.backup_age_ms.map(std::time::Duration::from_millis);
    rows.extend([
        ("Repaired", made),
        ("Balance", html! { (words::balance_progress(repair)) }),
        (
            "Backup",
            html! { @if let Some(age) = backup { "metadata saved " (rounded(age)) " ago" } @else { "none yet" } },
        ),
    ]);
    card("Repair", html! { @if let Some(ago) = repair.swept { "Last search " (rounded(ago)) " ago" } }, facts(rows))
}
