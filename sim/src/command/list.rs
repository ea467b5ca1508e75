//! The command `dfs-sim list`.

use super::print;
use crate::check::final_checks::GUARANTEES;
use crate::check::invariant::Invariants;
use crate::cluster::fault::FaultKind;
use crate::scenario::{Feature, Scenario};
use clap::Args;
use serde::Serialize;
use std::collections::BTreeMap;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  dfs-sim list
  dfs-sim list --json";

/// List scenarios, features, faults and invariants
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct ListArgs {
    /// Print one line of JSON
    #[arg(long)]
    json: bool,
}

/// The name and the description of a scenario, a feature, a fault or an invariant.
type Entry = (&'static str, &'static str);

fn features() -> Vec<Entry> {
    Feature::ALL.map(|feature| (feature.name(), feature.description())).to_vec()
}

fn faults() -> Vec<Entry> {
    FaultKind::all().map(|kind| (kind.name(), kind.sentence())).collect()
}

fn invariants() -> Vec<Entry> {
    [Invariants::list(), GUARANTEES.to_vec()].concat()
}

/// The output of `--json`. Each field maps names to their descriptions.
#[derive(Serialize)]
struct Listing {
    scenarios: BTreeMap<&'static str, &'static str>,
    features: BTreeMap<&'static str, &'static str>,
    faults: BTreeMap<&'static str, &'static str>,
    invariants: BTreeMap<&'static str, &'static str>,
}

impl ListArgs {
    pub(super) fn run(self) -> ExitCode {
        let scenarios =
            Scenario::all().into_iter().map(|scenario| (scenario.name(), scenario.description()));
        let scenarios: Vec<Entry> = scenarios.collect();

        if self.json {
            let sorted = |entries: &[Entry]| entries.iter().copied().collect();
            let listing = Listing {
                scenarios: sorted(&scenarios),
                features: sorted(&features()),
                faults: sorted(&faults()),
                invariants: sorted(&invariants()),
            };
            let line = serde_json::to_string(&listing).expect("a listing is made of text");
            print(format_args!("{line}\n"));
        } else {
            let sections = [
                ("scenarios", scenarios),
                ("features", features()),
                ("faults", faults()),
                ("invariants", invariants()),
            ];
            let tables: Vec<String> = sections
                .into_iter()
                .filter(|(_, entries)| !entries.is_empty())
                .map(|(heading, entries)| table(heading, &entries))
                .collect();
            print(format_args!("{}", tables.join("\n")));
        }

        ExitCode::SUCCESS
    }
}

/// Formats the entries as two aligned columns under a heading.
fn table(heading: &str, entries: &[Entry]) -> String {
    let width = entries.iter().map(|(name, _)| name.chars().count()).max().unwrap_or_default();
    let lines = entries.iter().map(|(name, sentence)| format!("  {name:<width$}  {sentence}\n"));
    format!("{heading}\n{}", lines.collect::<String>())
}
