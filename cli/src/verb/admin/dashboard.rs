//! `dashboard`: serves web pages that show the cluster.

use crate::command::connect::ClusterArgs;
use crate::command::runtime::run_with_client;
use crate::view::output::{note, print};
use clap::Args;
use dfs_client::ShellCommand;
use dfs_client::failure::{Failure, plain};
use dfs_console::Dashboard;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use tokio::net::TcpListener;

/// The port to try first if `--port` is not given.
const DEFAULT_PORT: u16 = 7480;

const EXAMPLES: &str = "\
Examples:
  dfs-cli dashboard
  dfs-cli dashboard --port 8080

Prints a single-use link to the dashboard, and a new link whenever one is used. The dashboard \
is the web console with the rights of your certificate, and listens on 127.0.0.1 only. See \
docs/using/console.md.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DashboardArgs {
    /// Port to listen on; 0 chooses a free one [default: 7480, or a free one]
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl DashboardArgs {
    pub fn run(self) -> Result<(), Failure> {
        run_with_client(
            |world| self.cluster.status_client(world),
            async |world, client| {
                let (listener, port) = listen(self.port).await.map_err(|cause| {
                    let port = self.port.unwrap_or(DEFAULT_PORT);
                    Failure::other(format_args!("cannot listen on port {port}: {}", plain(&cause)))
                        .hint("choose another one with --port")
                })?;

                let dashboard = Dashboard::connect(world, client).await?;
                let mut tokens = dashboard.tokens();

                // Each login token works once, so print a new link whenever one is used.
                let announce = async {
                    let link = |token: &str| format!("http://127.0.0.1:{port}/?token={token}\n");
                    note("open the dashboard with this link, which works once:");
                    print(link(&tokens.borrow_and_update()))?;
                    let tunnel = ShellCommand::new("ssh")
                        .option("-L", format!("{port}:127.0.0.1:{port}"))
                        .operand(host());
                    note(format_args!("from another machine, first run: {tunnel}"));
                    note("press Ctrl-C to stop it");

                    while tokens.changed().await.is_ok() {
                        note("the link was used; for another browser, use:");
                        // Ignore a closed standard output, so that the open pages keep working.
                        let _ = print(link(&tokens.borrow_and_update()));
                    }
                    Ok(())
                };

                tokio::select! {
                    Err(failure) = announce => Err(failure),
                    never = dashboard.serve(listener) => never,
                }
            },
        )
    }
}

/// Listens on the loopback interface. Returns the listener and its port.
///
/// Without `port`, it falls back to any free port if the default port is in use.
async fn listen(port: Option<u16>) -> std::io::Result<(TcpListener, u16)> {
    let bind = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = match bind(port.unwrap_or(DEFAULT_PORT)).await {
        Err(cause) if port.is_none() && cause.kind() == ErrorKind::AddrInUse => bind(0).await?,
        listener => listener?,
    };

    let port = listener.local_addr()?.port();
    Ok((listener, port))
}

/// Returns the name of this machine.
fn host() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname")
        .map_or("HOST".to_owned(), |name| name.trim().to_owned())
}
