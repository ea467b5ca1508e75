//! The first page: the verdict with its reasons, and then the figures.

use super::chart::{Series, Unit, chart};
use super::command::{advice, capitalised, command};
use super::element::{bar, card, counted, grouped, node_link, space_bar, table};
use super::tone::Tone;
use super::{Context, events, nodes, repair};
use crate::growth::Forecast;
use crate::observation::LeaderReport;
use crate::route::Route;
use dfs_client::diagnosis::{Diagnosis, Verdict};
use dfs_client::report::{mirror_line, mirror_name};
use dfs_core::id::NodeName;
use dfs_core::traffic::{TrafficRates, TransferRate};
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::ClusterSummary;
use maud::{Markup, html};

/// Number of events on the page.
const EVENTS_SHOWN: usize = 6;

pub fn page(context: Context<'_>) -> Markup {
    let observation = context.observation;
    html! {
        (verdict(&observation.diagnosis))
        @if !observation.has_leader { (nodes::members(context)) (context.outage_notice()) }
        @if let Some(report) = &observation.report { (context.aged(figures(context, report))) }
    }
}

fn verdict(diagnosis: &Diagnosis) -> Markup {
    let tone = Tone::from(diagnosis.verdict);
    let meaning = match diagnosis.verdict {
        Verdict::Healthy => "The leader has checked everything, and nothing needs you.",
        Verdict::Degraded => "The cluster works, but something needs your attention.",
        Verdict::DataAtRisk => "Some data cannot be read, or one more failure can lose it.",
        Verdict::Unavailable => "The cluster serves no requests, or accepts no uploads.",
    };
    html! {
        section class={ "card verdict " (tone.class()) } {
            div { (tone.icon()) div { h1 { (capitalised(&diagnosis.verdict.to_string())) } p { (meaning) } } }
            @if !diagnosis.problems.is_empty() {
                ul.problems {
                    @for problem in &diagnosis.problems {
                        @let severity = problem.cause.severity();
                        li {
                            (Tone::from(severity).badge(severity.word()))
                            div {
                                b { (capitalised(&problem.message)) }
                                p.soft {
                                    (advice(&problem.advice))
                                    @if let Some(line) = &problem.command { ": " (command(line)) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn figures(context: Context<'_>, report: &LeaderReport) -> Markup {
    let latest = context.observation.events.iter().rev().take(EVENTS_SHOWN);
    html! {
        div.tiles { (tiles(&report.summary, context.observation.growth.forecast(report.summary.usable.free_bytes))) }
        div.grid { (repair::copies(&report.summary)) (repair::progress(report)) (charts(context)) }
        @if !report.summary.mirrors.is_empty() { (mirrors(&report.summary)) }
        (card("Latest events", html! { a href=(Route::EVENTS) { "All events" } }, events::list(latest)))
    }
}

fn mirrors(summary: &ClusterSummary) -> Markup {
    let rows = html! {
        @for status in summary.mirrors.iter() {
            tr { th scope="row" { (mirror_name(status)) } td.wide { (capitalised(&mirror_line(status))) } }
        }
    };
    card("Mirrors", command("dfs-cli mirror status"), table("Mirrors", &[("Directory", ""), ("State", "")], rows))
}

fn tiles(summary: &ClusterSummary, forecast: Option<Forecast>) -> Markup {
    let tile = |title: &str, figure: Markup, drawing: Markup, note: Markup| {
        html! { section.card.tile { h2 { (title) } strong { (figure) } (drawing) small { (note) } } }
    };
    let share = |part: u32, all: u32| {
        let tone = if part < all { Tone::Warning } else { Tone::Good };
        (html! { (part) " " small { "of " (all) } }, bar(part.into(), all.into(), tone))
    };
    let (total, free) = (summary.usable.total_bytes, summary.usable.free_bytes);
    let used = total.saturating_sub(free);
    let space_note = html! {
        (ByteCount(used)) " used of " (ByteCount(total))
        " with " (counted(summary.replication.into(), "copy", "copies"))
        @if let Some(node) = summary.usable.limited_by.first() { "; limited by " (node_link(NodeName::storage(*node))) }
        @if let Some(Forecast { full_in, observed }) = forecast {
            br;
            @if let Some(time) = full_in { "Full in " (rough(time)) " at the rate of the last " } @else { "No growth in the last " }
            @if observed.as_secs() < 120 { "minute" } @else { (rough(observed)) }
        }
    };
    let files_note = html! {
        (ByteCount(summary.file_bytes)) " in files" br;
        a href=(Route::TRASH) { (ByteCount(summary.restorable_bytes)) " in the trash" }
        @if *summary.snapshot_bytes > 0 { br; a href=(Route::Roots) { (ByteCount(*summary.snapshot_bytes)) " in snapshots" } }
    };
    let [zones, _, hosts] = summary.domains.map(|number| number as u64);
    let storage_note = html! { "On " (counted(hosts, "host", "hosts")) " in " (counted(zones, "zone", "zones")) };
    let leader_note = html! { (node_link(NodeName::metadata(summary.leader.node))) " is the leader" };
    let (storage, metadata) = (
        share(summary.storage_alive, summary.storage_nodes),
        share(summary.metadata_responding, summary.metadata_nodes),
    );
    html! {
        @if summary.storage_alive == 0 {
            (tile("Usable space", html! { "Unknown" }, html! {}, html! { "No storage node is alive" }))
        } @else {
            (tile("Usable space", html! { (ByteCount(free)) " " small { "free" } }, space_bar(used, total), space_note))
        }
        (tile("Files", html! { (grouped(summary.files)) }, html! {}, files_note))
        (tile("Storage nodes alive", storage.0, storage.1, storage_note))
        (tile("Metadata nodes up", metadata.0, metadata.1, leader_note))
    }
}

/// Shows a time in its largest unit.
fn rough(time: std::time::Duration) -> Markup {
    let units = [(365 * 86_400, "year", "years"), (86_400, "day", "days"), (3600, "hour", "hours")];
    let (seconds, one, many) =
        units.into_iter().find(|unit| time.as_secs() >= 2 * unit.0).unwrap_or((60, "minute", "minutes"));
    html! { (counted(time.as_secs() / seconds, one, many)) }
}

/// Selects one kind of transfers, and has its name.
type TransferKind = (&'static str, fn(&TrafficRates) -> TransferRate);

fn charts(context: Context<'_>) -> Markup {
    let draw = |title: &str, unit: Unit, kinds: &[TransferKind]| {
        let value = |rate: TransferRate| match unit {
            Unit::BytesPerSecond => Some(rate.bytes_per_second as u64),
            Unit::Microseconds => rate.latency.map(|latency| latency.as_micros() as u64),
        };
        let series = kinds.iter().map(|&(label, kind)| Series {
            label,
            points: context.observation.traffic.series(context.now, |rates| value(kind(rates))),
        });
        chart(title, unit, &series.collect::<Vec<_>>())
    };
    let clients: [TransferKind; 2] = [("Write", |rates| rates.writes), ("Read", |rates| rates.reads)];
    let repair: [TransferKind; 1] = [("Copy", |rates| rates.repairs)];
    html! {
        (draw("Client throughput", Unit::BytesPerSecond, &clients))
        (draw("Repair throughput", Unit::BytesPerSecond, &repair))
        (draw("Client latency per chunk", Unit::Microseconds, &clients))
        (draw("Repair latency per chunk", Unit::Microseconds, &repair))
    }
}
