//! `csi`: runs the components of the Kubernetes CSI driver, and prepares a cluster for them.

mod setup;

use crate::command::runtime;
use clap::{Args, Subcommand};
use dfs_client::PROGRAM;
use dfs_client::World;
use dfs_client::failure::Failure;
use dfs_csi::{Controller, Mounter, NodePlugin, Secret};
use dfs_machine::interrupt::Interrupt;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  dfs-cli csi setup k8s/prod | kubectl apply -f -
  helm install dfs packaging/helm --set image=IMAGE

The chart runs the other three commands. See docs/using/kubernetes.md.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct CsiArgs {
    #[command(subcommand)]
    verb: CsiVerb,
}

#[derive(Debug, Subcommand)]
enum CsiVerb {
    /// Add the driver's users and print its Secrets and a StorageClass
    Setup(setup::SetupArgs),
    /// Create, expand, copy and delete volumes
    #[command(after_help = "Example:\n  dfs-cli csi controller --socket /csi/csi.sock --secret \
                            /secret/client.toml --state-dir /state")]
    Controller(KeyedPartArgs),
    /// Run this node's mounts
    #[command(after_help = "Example:\n  dfs-cli csi mounter --socket /csi/mounter.sock --secret \
                            /secret/client.toml --state-dir /state --volumes-dir /csi/volumes")]
    Mounter {
        #[command(flatten)]
        part: KeyedPartArgs,
        /// Directory for the list of volumes; it must outlive the pod
        #[arg(long, value_name = "DIR")]
        volumes_dir: PathBuf,
    },
    /// Serve this node's kubelet
    #[command(after_help = "Example:\n  dfs-cli csi node --socket /csi/csi.sock --mounter \
                            /csi/mounter.sock --name oak")]
    Node {
        /// Unix socket to listen on
        #[arg(long, value_name = "PATH")]
        socket: PathBuf,
        /// Unix socket of the mounter
        #[arg(long, value_name = "PATH")]
        mounter: PathBuf,
        /// Name of this node in Kubernetes
        #[arg(long)]
        name: String,
    },
}

#[derive(Args, Debug)]
struct KeyedPartArgs {
    /// Unix socket to listen on
    #[arg(long, value_name = "PATH")]
    socket: PathBuf,
    /// Client file from `csi setup`; it is reloaded when it changes
    #[arg(long, value_name = "FILE")]
    secret: PathBuf,
    /// Private directory for copies of the client file, with renewed certificates
    #[arg(long, value_name = "DIR")]
    state_dir: PathBuf,
}

impl KeyedPartArgs {
    /// Opens the Kubernetes Secret that contains this component's client file.
    fn secret(&self, world: &World) -> Result<Secret, Failure> {
        Secret::new(world, self.secret.clone(), self.state_dir.clone())
    }
}

impl CsiArgs {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            CsiVerb::Setup(arguments) => arguments.run(),
            CsiVerb::Controller(options) => run_component(async |world, interrupt| {
                until_signal(interrupt, Controller::serve(&options.socket, options.secret(world)?))
                    .await
            }),
            CsiVerb::Node { socket, mounter, name } => run_component(async |world, interrupt| {
                until_signal(interrupt, NodePlugin::serve(world, &socket, name, mounter)).await
            }),
            CsiVerb::Mounter { part: options, volumes_dir } => {
                run_component(async |world, interrupt| {
                    let program = std::env::current_exe()
                        .map_err(|cause| Failure::local_file("find", PROGRAM.as_ref(), &cause))?;
                    let mounter = Mounter::new(options.secret(world)?, program, volumes_dir)?;
                    until_signal(interrupt, mounter.serve(&options.socket)).await?;

                    // After the first signal, wait until the mounts have flushed their writes to
                    // the cluster. A second signal ends the wait.
                    until_signal(interrupt, async {
                        mounter.wait_until_written_back().await;
                        Ok(())
                    })
                    .await
                })
            }
        }
    }
}

/// Sets up logging and signal handling, and runs one component of the driver.
fn run_component(
    part: impl AsyncFnOnce(&World, &mut Interrupt) -> Result<(), Failure>,
) -> Result<(), Failure> {
    runtime::avoid_huge_pages();

    let filter =
        "dfs_csi=info,dfs_supervision=info,dfs_transport::renewal=info,dfs_transport::world=warn";
    let log = tracing_subscriber::fmt().with_env_filter(filter);
    let _ = log.with_ansi(false).with_writer(std::io::stderr).try_init();

    runtime::run(async |world| part(&world, &mut Interrupt::listen()?).await)
}

/// Runs `work` until a signal such as SIGTERM arrives.
async fn until_signal(
    interrupt: &mut Interrupt,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    tokio::select! {
        outcome = work => outcome,
        () = interrupt.received() => Ok(()),
    }
}
