//! Spreads an endpoint over several threads, because one QUIC socket is limited to one core.
//!
//! Each thread has a *listener*, and all listeners share the endpoint's port. The peer's port
//! decides which of them gets its packets, so the endpoint also connects through that one.
//!
//! Two nodes would then use only one thread between them. So each thread also has a *sender* on a
//! free port, for the transfers that its requests cause. The threads of a node or a client have
//! ports that lead to different listeners.

use super::{BindError, Shared};
use crate::peers::Peers;
use crate::world::{Scope, TaskThread, World};
use quinn::AsyncUdpSocket;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The number of threads that a process uses for transfers by default, if it has the cores.
pub const THREADS_DEFAULT_MAX: usize = 4;
/// After this many free ports that lead to other listeners, a socket keeps the last one.
const PORT_TRIES_MAX: usize = 32;
/// How often each thread must show that it runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a thread may take for that.
const HANG_TIME: Duration = Duration::from_secs(30);

/// One thread of an endpoint. Dropping it ends the thread, unless that is the main one.
#[derive(Debug)]
pub(super) struct EndpointThread {
    pub(super) listener: Arc<Shared>,
    pub(super) sender: Peers,
    pub(super) _thread: TaskThread,
}

/// A thread with its socket at the endpoint's port.
pub(super) type ThreadSocket = (TaskThread, Arc<dyn AsyncUdpSocket>);

/// Starts threads until there are `count` with the current one, and binds a socket for each.
///
/// Returns only the current thread if the network cannot share a port.
pub(super) fn bind_shared(
    world: &World,
    address: SocketAddr,
    count: usize,
) -> io::Result<Vec<ThreadSocket>> {
    let mut threads = vec![TaskThread::current(&world.scope)];
    for number in 2..=count {
        threads.push(world.scope.thread(&format!("transfers-{number}"))?);
    }

    let sockets = match count {
        ..=1 => vec![world.network.bind(address)?],
        _ => world.network.bind_shared(address, &threads)?,
    };
    Ok(threads.into_iter().zip(sockets).collect())
}

/// Binds a free port that leads `offset` listeners further than the port of `own_address`.
pub(super) fn bind_beside(
    world: &World,
    own_address: SocketAddr,
    offset: usize,
) -> Result<Arc<dyn AsyncUdpSocket>, BindError> {
    let mut address = own_address;
    address.set_port(0);
    let bind =
        || world.network.bind(address).map_err(|source| BindError::Socket { address, source });
    let remainder = (usize::from(own_address.port()) + offset) % THREADS_DEFAULT_MAX;
    let fits = |address: SocketAddr| usize::from(address.port()) % THREADS_DEFAULT_MAX == remainder;

    // Let the kernel choose, because a nearby port may belong to a node that is restarting.
    for _ in 1..PORT_TRIES_MAX {
        let socket = bind()?;
        if socket.local_addr().is_ok_and(fits) {
            return Ok(socket);
        }
    }
    bind()
}

/// Returns once one of `threads` no longer runs its tasks. Its peers would wait for ever.
pub(super) async fn until_one_hangs(scope: Scope, threads: Vec<Scope>) -> &'static str {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        for thread in &threads {
            if scope.timeout(HANG_TIME, thread.spawn_request(async {})).await.is_err() {
                return "a thread for transfers hangs";
            }
        }
    }
}
