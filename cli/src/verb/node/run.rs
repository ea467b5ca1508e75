//! `node`: runs one node of a cluster, or an S3 gateway.

mod flags;

use crate::command::allocator::keep_buffers_while;
use crate::command::machine_options::MachineArgs;
use crate::command::{build, runtime};
use clap::Args;
use dfs_client::failure::Failure;
use dfs_core::limit::METADATA_THREADS_MAX;
use dfs_core::settings::{ClusterSettings, SettingChange};
use dfs_core::types::id::Role;
use dfs_machine::directory::MachineDirectory;
use dfs_machine::node as daemon;
use dfs_machine::node::background::report_repeats;
use dfs_machine::node::environment::load_settings;
use dfs_machine::node::{ServiceDisk, gateway};
use dfs_nodes::settings::{GatewaySettings, Members, NodeSettings, SettingsError, Sources};
use dfs_nodes::{InitialiseCluster, logging};
use flags::SettingFlags;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  dfs-cli node storage --config /etc/dfs/node.toml --log-level debug
  dfs-cli node metadata --config /etc/dfs/node.toml
  dfs-cli node storage --config /etc/dfs/node.toml --join
  dfs-cli node gateway --config /etc/dfs/gateway.toml
  dfs-cli node metadata --config node.toml --init --members 1=10.0.0.1:7001

`dfs-cli serve` runs the nodes of a machine that has joined; this command is for clusters that \
use your own CA. Each setting can be given in the file (KEY = VALUE), in the environment \
(DFS_KEY) or as an option. Options override the environment, which overrides the file.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct NodeArgs {
    /// Role of the node: metadata, storage or gateway
    role: Role,
    /// TOML file with settings; paths in it are relative to its directory
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Take the settings from the directory of a machine; the service does this
    #[arg(long, value_name = "DIR", hide = true, conflicts_with_all = ["config", "join", "init"], requires = "node")]
    machine: Option<PathBuf>,
    /// Start with an empty data directory, because the node is new or its disk was replaced
    #[arg(long, conflicts_with = "init")]
    join: bool,
    /// Initialise a new cluster; do this only once, on one of the metadata nodes
    #[arg(long, requires = "members")]
    init: bool,
    /// With --init: all metadata nodes of the new cluster, including this one
    #[arg(long, requires = "init", value_name = "ID=ADDRESS,…")]
    members: Option<Members>,
    /// With --init: a cluster-wide setting, as in `dfs-cli settings set`
    #[arg(long = "set", requires = "init", value_name = "KEY=VALUE")]
    changes: Vec<SettingChange>,
    /// Exit when the parent process with this id exits
    #[arg(long, value_name = "PID", hide = true)]
    end_with_parent: Option<i32>,
    #[command(flatten, next_help_heading = "Settings")]
    flags: SettingFlags,
}

impl NodeArgs {
    /// Loads the node's settings, starts logging, and runs the node until it exits.
    pub fn run(self) -> Result<(), Failure> {
        if self.role == Role::Gateway {
            return self.run_gateway();
        }
        if let Some(parent) = self.end_with_parent {
            daemon::end_with(parent)?;
        }

        let machine = self.machine()?;
        let mut settings =
            self.settings(machine.as_ref(), |sources| NodeSettings::load(self.role, sources))?;
        // Only a new node may start with an empty data directory.
        settings.may_be_empty = self.join || self.init;
        let initialisation = self.initialisation(&settings)?;

        if self.role == Role::Metadata {
            runtime::avoid_huge_pages();
        }
        let repeated_log_lines =
            logging::start(settings.name(), &settings.log_level, settings.log_format)?;

        let disk = machine.map(|machine| ServiceDisk::new(machine, &settings)).transpose()?;
        let threads =
            if self.role == Role::Metadata { METADATA_THREADS_MAX } else { runtime::THREADS_MAX };
        let work = daemon::run(
            settings,
            disk.as_ref(),
            initialisation,
            build::current(),
            repeated_log_lines,
        );
        let work = async {
            if self.role == Role::Storage { keep_buffers_while(work).await } else { work.await }
        };

        runtime::block_on_with(threads, work).map_err(|failure| match &disk {
            // Name the node in the error, because all nodes of a service share one log. Only nodes
            // of a local test cluster, which have a `home`, log separately.
            Some(ServiceDisk { label, path, home: None, .. }) => Failure {
                message: format!("{} in {}: {}", label.node, path.display(), failure.message),
                ..failure
            },
            _ => failure,
        })
    }

    /// Returns the request to initialise a new cluster, if `--init` is given.
    fn initialisation(
        &self,
        settings: &NodeSettings,
    ) -> Result<Option<InitialiseCluster>, Failure> {
        let Some(members) = &self.members else { return Ok(None) };
        if self.role != Role::Metadata {
            return Err(Failure::usage("only a metadata node can initialise a cluster"));
        }

        members.check(settings)?;
        Ok(Some(InitialiseCluster {
            wrapping_key: None,
            members: members.0.clone(),
            settings: self.cluster_settings()?,
        }))
    }

    /// Opens the machine's directory, if the service started this process.
    fn machine(&self) -> Result<Option<MachineDirectory>, Failure> {
        self.machine.clone().map(|dir| MachineArgs { dir: Some(dir) }.open()).transpose()
    }

    /// Reads the node's settings.
    ///
    /// The settings come from the machine's directory if there is one, and otherwise from the
    /// configuration file, the environment and the options.
    fn settings<T>(
        &self,
        machine: Option<&MachineDirectory>,
        parse: impl FnOnce(&Sources<'_>) -> Result<T, SettingsError>,
    ) -> Result<T, Failure> {
        let Some(directory) = machine else {
            return load_settings(self.config.as_deref(), self.flags.0.clone(), parse);
        };

        // Set the process name. The service starts it as `/proc/self/exe`, so `ps` would show
        // `exe`.
        let _ = rustix::thread::set_name(c"dfs-cli");

        let file = directory.read()?;
        // Find the node that the `--node` option names.
        let node = file
            .nodes_of(self.role)
            .find(|node| self.flags.0.contains(&("node", node.name.id.to_string())));
        let node = node.ok_or_else(|| Failure::not_found("this machine has no such node"))?;
        directory.settings(&file, node, parse)
    }

    /// Loads an S3 gateway's settings, starts logging, and runs the gateway until it exits.
    fn run_gateway(self) -> Result<(), Failure> {
        if self.join || self.init {
            return Err(
                Failure::usage("a gateway has no data directory").hint("omit --join and --init")
            );
        }

        let machine = self.machine()?;
        let settings = self.settings(machine.as_ref(), GatewaySettings::load)?;

        if let Some(parent) = self.end_with_parent {
            daemon::end_with(parent)?;
        }
        let lock = machine.map(|machine| machine.node_lock(settings.name()));
        let repeated_log_lines =
            logging::start(settings.name(), &settings.log_level, settings.log_format)?;

        runtime::run(async |world| {
            let _reporting = report_repeats(&world.scope, repeated_log_lines);
            keep_buffers_while(gateway::run(&world, &settings, lock)).await
        })
    }

    /// Returns the default cluster settings with the `--set` options applied.
    fn cluster_settings(&self) -> Result<ClusterSettings, Failure> {
        let settings = ClusterSettings::default().changed(&self.changes);
        settings.map_err(|error| Failure::usage(error).hint(error.fix()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use dfs_client::failure::FailureKind;
    use dfs_nodes::settings::SETTINGS;

    #[derive(Debug, Parser)]
    struct CommandLine {
        #[command(flatten)]
        node: NodeArgs,
    }

    #[test]
    fn every_setting_has_a_flag() {
        for setting in SETTINGS {
            // The value `-1` also checks that a leading dash is not mistaken for another option.
            let line = CommandLine::try_parse_from(["dfs-cli", "storage", &setting.flag(), "-1"]);
            assert_eq!(line.unwrap().node.flags.0, [(setting.key, "-1".to_owned())]);
        }
    }

    #[test]
    fn the_operators_manual_has_every_setting() {
        let manual = include_str!("../../../../docs/reference/settings.md");
        for setting in SETTINGS {
            let role_note = match setting.roles {
                [role] => format!(" ({role} nodes only)"),
                _ => String::new(),
            };

            let key = setting.key;
            let default = setting.default;
            let bounds = setting.bounds;
            let about = setting.about;

            let row = format!("| `{key}` | {default} | {bounds} | {about}{role_note} |");
            assert!(manual.contains(&row), "docs/reference/settings.md lacks: {row}");
        }
    }

    #[test]
    fn the_settings_of_a_new_cluster_are_checked_before_it_starts() {
        let settings = |arguments: &[&str]| {
            let init = ["dfs-cli", "metadata", "--init", "--members", "1=10.0.0.1:7001"];
            CommandLine::try_parse_from(init.iter().chain(arguments))
                .unwrap()
                .node
                .cluster_settings()
        };

        assert_eq!(settings(&[]).unwrap(), ClusterSettings::default());
        assert_eq!(settings(&["--set", "replication=1"]).unwrap().replication, 1);

        let failure = settings(&["--set", "suspect_after_ms=100ms"]).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Usage);
        assert!(failure.message.contains("suspect_after_ms"), "{failure}");
    }
}
