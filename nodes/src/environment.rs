//! The resources that a node gets from its machine: certificates, disk, network and clock.
//!
//! They are the only difference between production and simulation.

use crate::audit_log::AuditFiles;
use crate::resources;
use crate::settings::{MetricsListen, NodeSettings, SettingsError};
use dfs_core::format::build::Build;
use dfs_engine::disk::Disk;
use dfs_engine::disk::directory::DirectoryDisk;
use dfs_engine::key_value::KeyValueStores;
use dfs_engine::key_value::fjall::FjallStores;
use dfs_transport::identity::{Identity, IdentityError};
use dfs_transport::world::World;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::TcpListener;

/// The certificates, disk, network and clock that a node uses. A simulation replaces them.
#[derive(Clone)]
pub struct Environment {
    /// Access to tasks, time, randomness and sockets.
    pub world: World,
    /// The node's certificates and private key.
    pub identity: Identity,
    /// The node's data directory.
    pub disk: Arc<dyn Disk>,
    /// Opens the node's key-value stores.
    pub stores: Arc<dyn KeyValueStores>,
    /// The version of the running program. A simulated node reports no git commit.
    pub build: Build,
    /// The resources of a real machine. `None` for a simulated node.
    pub machine: Option<Machine>,
}

/// The resources that exist only on a real machine, not in a simulation.
#[derive(Clone)]
pub struct Machine {
    /// The TCP socket on which Prometheus reads the node's metrics. Absent if metrics are turned
    /// off.
    pub metrics: Option<Arc<TcpListener>>,
    /// The address on which the node also serves metrics while `remote_metrics` is on.
    pub remote_metrics: Option<SocketAddr>,
    /// Where a metadata node writes its audit log.
    pub audit: AuditFiles,
}

/// Why an [`Environment`] cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum EnvironmentError {
    /// The node's certificates or private key cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The certificate belongs to another node.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The data directory cannot be used.
    #[error("cannot use the data directory {}: {source}", path.display())]
    Data {
        /// The path of the data directory.
        path: PathBuf,
        /// The error that the operating system returned.
        source: io::Error,
    },
    /// The file in the setting `audit_log` cannot be written.
    #[error("cannot write {}: {source}", path.display())]
    Audit {
        /// The path of the file.
        path: PathBuf,
        /// The error that the operating system returned.
        source: io::Error,
    },
    /// The TCP address on which Prometheus should read the metrics cannot be used.
    #[error(
        "cannot listen on {address} (TCP) for metrics: {source}; set \"metrics_listen\" to \
         another address, or off"
    )]
    Metrics {
        /// The TCP address that cannot be used.
        address: SocketAddr,
        /// The error that the operating system returned.
        source: io::Error,
    },
}

/// Opens the TCP socket for Prometheus. Returns `None` if the node serves no metrics.
fn listen_for_metrics(
    settings: &NodeSettings,
) -> Result<Option<Arc<TcpListener>>, EnvironmentError> {
    let bind = |address: SocketAddr| -> io::Result<Arc<TcpListener>> {
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        Ok(Arc::new(TcpListener::from_std(listener)?))
    };

    match settings.metrics_listen {
        MetricsListen::Off => Ok(None),
        MetricsListen::At(address) => {
            bind(address).map(Some).map_err(|source| EnvironmentError::Metrics { address, source })
        }
        MetricsListen::Loopback => {
            let loopback = match settings.listen {
                SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::LOCALHOST),
                SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::LOCALHOST),
            };
            let address = SocketAddr::new(loopback, settings.listen.port());

            // The operator did not choose this address, so the node starts even if it is in use.
            let listener = bind(address).inspect_err(|error| {
                tracing::warn!(
                    %address,
                    %error,
                    "no Prometheus endpoint: the default address is in use; set metrics_listen"
                );
            });
            Ok(listener.ok())
        }
    }
}

/// Returns the address that the cluster setting `remote_metrics` opens, if it applies to this node.
fn remote_metrics_address(settings: &NodeSettings) -> Option<SocketAddr> {
    // A wildcard address would conflict with the socket on loopback, which has the same port.
    let address =
        if settings.listen.ip().is_unspecified() { settings.advertise? } else { settings.listen };

    let is_localhost = address.ip() == Ipv4Addr::LOCALHOST || address.ip() == Ipv6Addr::LOCALHOST;
    (settings.metrics_listen == MetricsListen::Loopback && !is_localhost).then_some(address)
}

impl Environment {
    /// Creates a real node's environment from this machine's files, sockets and threads.
    ///
    /// Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// Fails if the certificates cannot be read or belong to another node, if the data directory
    /// cannot be created, or if the configured address for metrics cannot be used.
    pub fn production(
        settings: &NodeSettings,
        build: Build,
    ) -> Result<Environment, EnvironmentError> {
        let identity = Identity::load(&settings.ca, &settings.certificate, &settings.key)?;
        settings.check_identity(identity.peer().role, &identity.peer().name)?;

        let data_error = |source| EnvironmentError::Data { path: settings.data.clone(), source };
        let disk = DirectoryDisk::open(&settings.data).map_err(data_error)?;

        let cache =
            settings.cache.unwrap_or_else(|| resources::default_cache(settings.role.role()));
        let stores = FjallStores::new(&settings.data.join("stores"))
            .with_cache(cache)
            .with_open_tables(resources::open_tables(resources::raise_open_file_limit()));

        Ok(Environment {
            world: World::production(&settings.name().to_string()),
            identity,
            disk: Arc::new(disk),
            stores: Arc::new(stores),
            build,
            machine: Some(Machine {
                metrics: listen_for_metrics(settings)?,
                remote_metrics: remote_metrics_address(settings),
                audit: AuditFiles::of(settings)?,
            }),
        })
    }
}
