//! Lets several UDP sockets share one port, and chooses among them by the sender's port.
//!
//! The kernel's own choice is a hash with a secret key. It often gives one socket most of a few
//! senders, and a process cannot tell which of its sockets will get the reply to a packet.

use nix::libc::{
    BPF_A, BPF_ABS, BPF_ALU, BPF_B, BPF_H, BPF_IND, BPF_JMP, BPF_JSET, BPF_LD, BPF_LDX, BPF_MOD,
    BPF_MSH, BPF_RET, SKF_NET_OFF, sock_filter, sock_fprog,
};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrStorage, setsockopt, sockopt};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;

/// The size of an IPv6 header without extensions, in bytes.
const IPV6_HEADER_BYTES: u32 = 40;

/// Returns `count` sockets at the port of `first`, which was bound without `SO_REUSEPORT`.
///
/// That bind has shown that no other process has the port. A datagram from port `p` arrives at
/// socket `p % count`.
pub(super) fn share(first: UdpSocket, count: usize) -> io::Result<Vec<UdpSocket>> {
    let address = first.local_addr()?;
    setsockopt(&first, sockopt::ReusePort, &true)?;

    let mut sockets = vec![first];
    for _ in 1..count {
        sockets.push(join(address)?);
    }

    // A sandbox that only pretends to support the option also accepts an invalid program.
    if attach(&sockets[0], &mut []).is_ok() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    attach(&sockets[0], &mut steering_program(count as u32))?;
    Ok(sockets)
}

fn join(address: SocketAddr) -> io::Result<UdpSocket> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let socket =
        nix::sys::socket::socket(family, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;

    setsockopt(&socket, sockopt::ReusePort, &true)?;
    nix::sys::socket::bind(socket.as_raw_fd(), &SockaddrStorage::from(address))?;
    Ok(socket.into())
}

fn attach(socket: &UdpSocket, program: &mut [sock_filter]) -> nix::Result<()> {
    let program = sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    setsockopt(socket, sockopt::AttachReusePortCbpf, &program)
}

/// Returns a classic BPF program that computes the source port modulo `count`: socket(7).
fn steering_program(count: u32) -> [sock_filter; 8] {
    let ip_header = SKF_NET_OFF.cast_unsigned();
    let step = |code: u32, k| sock_filter { code: code as u16, jt: 0, jf: 0, k };

    [
        // Load the length of the IP header into X. Of the versions 4 and 6, only 6 has this bit.
        step(BPF_LD | BPF_B | BPF_ABS, ip_header),
        sock_filter { jt: 0, jf: 2, ..step(BPF_JMP | BPF_JSET, 0x20) },
        step(BPF_LDX, IPV6_HEADER_BYTES),
        step(BPF_JMP, 1),
        step(BPF_LDX | BPF_B | BPF_MSH, ip_header),
        // The UDP header follows, and begins with the source port.
        step(BPF_LD | BPF_H | BPF_IND, ip_header),
        step(BPF_ALU | BPF_MOD, count),
        step(BPF_RET | BPF_A, 0),
    ]
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests the real sockets")]
mod tests {
    use super::*;
    use std::net::IpAddr;
    use std::time::Duration;

    #[test]
    fn the_senders_port_chooses_the_socket_and_the_port_stays_exclusive() {
        for (listen, peer) in [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::", "127.0.0.1")] {
            let [listen, peer] = [listen, peer].map(|text| text.parse::<IpAddr>().unwrap());
            // Skip IPv6 on a machine without it.
            let Ok(first) = UdpSocket::bind((listen, 0)) else { continue };
            let port = first.local_addr().unwrap().port();
            let sockets = share(first, 3).unwrap();
            assert_eq!(
                UdpSocket::bind((listen, port)).unwrap_err().kind(),
                io::ErrorKind::AddrInUse
            );

            for _ in 0..20 {
                let sender = UdpSocket::bind((peer, 0)).unwrap();
                sender.send_to(b"x", (peer, port)).unwrap();

                let source_port = sender.local_addr().unwrap().port();
                let socket = &sockets[usize::from(source_port) % 3];
                socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
                assert_eq!(socket.recv_from(&mut [0]).unwrap().1.port(), source_port);
            }
        }
    }
}
