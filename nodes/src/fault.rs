//! Injects disk and network faults into a node of a development cluster.
//!
//! They do not affect the node's key-value stores or its Prometheus endpoint.

use crate::Environment;
use dfs_engine::disk::{Disk, DiskFile, DiskLock, DiskSpace, IfMissing};
use dfs_transport::world::{HttpsClient, HttpsExchange, HttpsRequest, Network, TaskThread};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use rustix::io::Errno;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use strum::VariantArray;

/// How much longer each read and fsync of a slow disk takes.
const DELAY: Duration = Duration::from_millis(400);

/// A fault inside a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum NodeFault {
    /// The disk reports no free space, and every allocation fails.
    FullDisk = 1,
    /// Each read and fsync takes 400 ms longer.
    SlowDisk,
    /// All datagrams from and to the node are lost.
    Partition,
}

impl NodeFault {
    /// All faults.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();
}

/// Turns a node's faults on and off. At most one fault is active at a time.
///
/// It stores the discriminant of the active [`NodeFault`], or 0 for none.
#[derive(Clone, Debug)]
pub struct FaultSwitch(Arc<AtomicU8>);

impl FaultSwitch {
    /// Wraps the environment's disk and network, and returns the switch that controls them.
    pub fn install(environment: &mut Environment) -> FaultSwitch {
        let switch = FaultSwitch(Arc::default());
        environment.disk = switch.wrap(environment.disk.clone());
        environment.world.network = switch.wrap(environment.world.network.clone());
        switch
    }

    /// Replaces the active fault. `None` restores normal operation.
    pub fn set(&self, fault: Option<NodeFault>) {
        // Fault discriminants start at 1, which leaves 0 for "no fault".
        self.0.store(fault.map_or(0, |fault| fault as u8), Ordering::Relaxed);
    }

    fn is(&self, fault: NodeFault) -> bool {
        self.0.load(Ordering::Relaxed) == fault as u8
    }

    fn wrap<T: ?Sized>(&self, real: Arc<T>) -> Arc<Faulty<T>> {
        Arc::new(Faulty { real, switch: self.clone() })
    }

    /// Blocks the thread for [`DELAY`] if the slow-disk fault is active.
    #[allow(
        clippy::disallowed_methods,
        reason = "a slow disk blocks its thread; the simulator has its own"
    )]
    fn delay(&self) {
        if self.is(NodeFault::SlowDisk) {
            std::thread::sleep(DELAY);
        }
    }
}

/// Wraps a real disk, file, network or socket, and injects the fault that `switch` selects.
#[derive(Debug)]
struct Faulty<T: ?Sized> {
    real: Arc<T>,
    switch: FaultSwitch,
}

impl Disk for Faulty<dyn Disk> {
    fn open_with(&self, path: &str, if_missing: IfMissing) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.switch.wrap(self.real.open_with(path, if_missing)?))
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let space = self.real.space()?;
        Ok(if self.switch.is(NodeFault::FullDisk) {
            DiskSpace { available_bytes: 0, ..space }
        } else {
            space
        })
    }

    fn file_system(&self) -> Option<u64> {
        self.real.file_system()
    }

    fn is_copy_on_write(&self) -> bool {
        self.real.is_copy_on_write()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.real.rename(from, to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.real.remove(path)
    }

    fn create_directory(&self, path: &str) -> io::Result<()> {
        self.real.create_directory(path)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.real.list(path)
    }

    fn sync_directory(&self, path: &str) -> io::Result<()> {
        self.switch.delay();
        self.real.sync_directory(path)
    }

    fn lock(&self) -> io::Result<DiskLock> {
        self.real.lock()
    }
}

// The lint ensures that methods with a default are forwarded to the wrapped file too.
#[deny(clippy::missing_trait_methods)]
impl DiskFile for Faulty<dyn DiskFile> {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.switch.delay();
        self.real.read_at(offset, buffer)
    }

    fn read_once(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.switch.delay();
        self.real.read_once(offset, buffer)
    }

    fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> bool {
        // A slow disk always reports a cache miss, so that the caller falls back to a delayed read.
        !self.switch.is(NodeFault::SlowDisk) && self.real.read_cached(offset, buffer)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.switch.delay();
        self.real.sync_data()
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        if self.switch.is(NodeFault::FullDisk) {
            Err(Errno::NOSPC.into())
        } else {
            self.real.allocate(offset, length)
        }
    }

    fn write_at(&self, offset: u64, pieces: &[IoSlice<'_>]) -> io::Result<()> {
        self.real.write_at(offset, pieces)
    }

    fn deallocate(&self, offset: u64, length: u64) -> io::Result<bool> {
        self.real.deallocate(offset, length)
    }

    fn drop_cached(&self, offset: u64, length: u64) {
        self.real.drop_cached(offset, length);
    }

    fn id(&self) -> io::Result<u128> {
        self.real.id()
    }

    fn length(&self) -> io::Result<u64> {
        self.real.length()
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.real.set_length(length)
    }
}

#[deny(clippy::missing_trait_methods)]
impl Network for Faulty<dyn Network> {
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(self.switch.wrap(self.real.bind(address)?))
    }

    fn bind_shared(
        &self,
        address: SocketAddr,
        threads: &[TaskThread],
    ) -> io::Result<Vec<Arc<dyn AsyncUdpSocket>>> {
        let sockets = self.real.bind_shared(address, threads)?;
        Ok(sockets.into_iter().map(|socket| self.switch.wrap(socket) as _).collect())
    }

    fn route_mtu(&self, address: SocketAddr) -> Option<usize> {
        self.real.route_mtu(address)
    }

    fn has_unix_sockets(&self) -> bool {
        self.real.has_unix_sockets()
    }

    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.real.resolve(host, port)
    }

    fn https(&self, request: HttpsRequest, client: Arc<HttpsClient>) -> HttpsExchange {
        self.real.https(request, client)
    }
}

impl AsyncUdpSocket for Faulty<dyn AsyncUdpSocket> {
    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        // During a partition, drop the datagram silently.
        if self.switch.is(NodeFault::Partition) { Ok(()) } else { self.real.try_send(transmit) }
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // During a partition, still drain the socket, but report that nothing arrived.
        self.real
            .poll_recv(cx, buffers, meta)
            .map_ok(|count| if self.switch.is(NodeFault::Partition) { 0 } else { count })
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.real.clone().create_io_poller()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.real.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.real.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.real.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.real.may_fragment()
    }
}
