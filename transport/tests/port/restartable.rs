//! Chooses addresses for test nodes that stop and start again. Other crates include this file.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

/// These ports are below Linux's ephemeral ports, and below those of local clusters.
const PORTS: Range<u32> = 10_000..20_000;

/// Returns a free loopback address that no other test takes while its node is stopped.
///
/// A port that the kernel chose could go to the next test that binds port 0.
#[allow(clippy::disallowed_methods, reason = "it asks the operating system whether a port is free")]
pub fn restartable_address() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);

    // Processes that run at the same time start far apart.
    let first = std::process::id().wrapping_mul(997) % PORTS.end;
    for _ in PORTS {
        let offset = (first + NEXT.fetch_add(1, Ordering::Relaxed)) % (PORTS.end - PORTS.start);
        let port = u16::try_from(PORTS.start + offset).unwrap();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        if UdpSocket::bind(address).is_ok() {
            return address;
        }
    }
    panic!("no port is free");
}
