//! `chaos`: injects faults into a local cluster under load, and measures how it recovers.

use super::cluster::DirectoryArgs;
use crate::command::runtime::run;
use crate::view::output::show;
use crate::view::table::lay_out;
use clap::Args;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use dfs_client::failure::Failure;
use dfs_client::report::moment::parse_span;
use dfs_core::types::id::NodeName;
use dfs_lab::chaos::{Chaos, Fault};
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli chaos kill storage-2
  dfs-cli chaos partition metadata-1 --for 20s
  dfs-cli chaos kill gateway-1
  dfs-cli chaos tour --for 10m --seed 7

Each fault is undone, even after Ctrl-C. A fault is refused if a node is down, or if it would \
take out a chunk's last copy or the metadata majority. Exits with code 7 if acknowledged data was \
lost. A gateway can be killed, paused and restarted; the workload does not use it, so run your \
own S3 clients during the fault.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ChaosArgs {
    /// Fault to inject
    #[arg(value_parser = faults())]
    fault: Fault,
    /// The node, such as storage-2; omit for a tour
    node: Option<NodeName>,
    /// How long the fault or the tour lasts [default: until the cluster has reacted; 10m for a
    /// tour]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_span)]
    time: Option<Duration>,
    /// Determines the faults and the operations, but not their timing [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    directory: DirectoryArgs,
}

/// Returns the parser for the names of faults, with a help text for each.
fn faults() -> impl TypedValueParser<Value = Fault> {
    let help = |fault| match fault {
        Fault::Kill => "Kill the process",
        Fault::Pause => "Suspend the process",
        Fault::Restart => "Stop the node gracefully, and start it again",
        Fault::Corrupt => "Flip a bit in a new chunk on a storage node's disk",
        Fault::Fill => "Simulate a full disk on a storage node",
        Fault::Wipe => "Restart the node with an empty disk",
        Fault::SlowDisk => "Delay each read and fsync by 400 ms",
        Fault::Partition => "Drop all packets to and from the node",
        Fault::Tour => {
            "All of these, one after the other, sometimes two at once; each step also kills a \
             gateway"
        }
    };

    let values = Fault::ALL.map(|fault| PossibleValue::new(<&str>::from(fault)).help(help(fault)));
    PossibleValuesParser::new(values).try_map(|name| name.parse::<Fault>())
}

impl ChaosArgs {
    /// Injects the fault into a local cluster, prints the report, and fails if data was lost.
    pub fn run(self) -> Result<(), Failure> {
        let chaos = Chaos { fault: self.fault, node: self.node, time: self.time, seed: self.seed };
        chaos.check()?;

        let (verdict, outcome) =
            run(async |world| chaos.inject(&world, &self.directory.launcher(&world)?).await)?;
        show(self.json, || verdict.json(), || verdict.text(lay_out))?;

        // Report a failed check of the data first, and then any error that cut the run short.
        verdict.check()?;
        outcome?;
        // `unchecked` is the error that prevented checking the data, if there was one.
        verdict.totals.unchecked.map_or(Ok(()), Err)
    }
}
