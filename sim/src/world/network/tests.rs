use super::*;
use crate::world::offload::{SimOffload, WorkDelays};
use crate::world::trace::tests::SharedBuffer;
use crate::world::trace::{LineFilter, TraceReader};
use quinn::AsyncUdpSocket;
use quinn::udp::RecvMeta;
use std::io::IoSliceMut;

const A: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
const B: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

fn network(link: Link) -> SimNetwork {
    traced_network(link, Trace::new(None))
}

fn traced_network(link: Link, trace: Trace) -> SimNetwork {
    let seed = Seed::new(1);
    let scope = Scope::new("network", Arc::new(SimOffload::new(seed, WorkDelays::default())));
    SimNetwork::new(&scope, seed, link, trace)
}

fn bind(network: &SimNetwork, address: IpAddr) -> Arc<dyn AsyncUdpSocket> {
    network.host(address).bind(SocketAddr::new(address, 9)).unwrap()
}

/// Sends `contents` as one packet, or as several packets of `segment_size` bytes.
fn send(
    socket: &Arc<dyn AsyncUdpSocket>,
    to: IpAddr,
    contents: &[u8],
    segment_size: Option<usize>,
) {
    let destination = SocketAddr::new(to, 9);
    socket
        .try_send(&Transmit { destination, ecn: None, contents, segment_size, src_ip: None })
        .unwrap();
}

/// Receives packets until none has arrived for a second.
async fn receive_all(socket: &Arc<dyn AsyncUdpSocket>) -> Vec<Vec<u8>> {
    let mut packets = Vec::new();
    loop {
        let mut buffer = [0; 2048];
        let mut metas = [RecvMeta::default()];
        let next_packet = std::future::poll_fn(|cx| {
            socket.poll_recv(cx, &mut [IoSliceMut::new(&mut buffer)], &mut metas)
        });

        match tokio::time::timeout(Duration::from_secs(1), next_packet).await {
            Ok(count) => assert_eq!(count.unwrap(), 1),
            Err(_) => return packets,
        }
        packets.push(buffer[..metas[0].len].to_vec());
    }
}

#[tokio::test(start_paused = true)]
async fn packets_arrive_in_order_after_the_delay() {
    let network = network(Link { delay: Duration::from_millis(30), ..Link::default() });
    let a = bind(&network, A);
    let b = bind(&network, B);

    let start = Instant::now();
    let segment_size = Some(3);
    send(&a, B, b"onetwoend", segment_size);
    let mut buffer = [0; 2048];
    let mut metas = [RecvMeta::default()];
    std::future::poll_fn(|cx| b.poll_recv(cx, &mut [IoSliceMut::new(&mut buffer)], &mut metas))
        .await
        .unwrap();

    assert_eq!((&buffer[..3], metas[0].addr), (&b"one"[..], SocketAddr::new(A, 9)));
    assert_eq!(start.elapsed(), Duration::from_millis(31));
    assert_eq!(receive_all(&b).await, [b"two", b"end"]);
}

#[tokio::test(start_paused = true)]
async fn a_cut_affects_one_direction() {
    let network = network(Link::default());
    let a = bind(&network, A);
    let b = bind(&network, B);

    send(&a, B, b"in flight", None);
    network.cut(A, B);
    send(&a, B, b"lost", None);
    send(&b, A, b"through", None);
    assert_eq!(receive_all(&a).await, [b"through"]);
    assert!(receive_all(&b).await.is_empty());

    network.heal();
    send(&a, B, b"again", None);
    assert_eq!(receive_all(&b).await, [b"again"]);
}

#[tokio::test(start_paused = true)]
async fn cuts_are_undone_one_by_one() {
    let network = network(Link::default());
    let a = bind(&network, A);
    let b = bind(&network, B);

    // Cut both directions, and restore only the one from A to B.
    network.partition(&[A], &[B]);
    network.fix(A, B);
    send(&a, B, b"through", None);
    send(&b, A, b"lost", None);

    assert_eq!(receive_all(&b).await, [b"through"]);
    assert!(receive_all(&a).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn all_links_of_a_machine_change_together() {
    const C: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 3));
    let network = network(Link::default());
    let sockets = [A, B, C].map(|address| bind(&network, address));
    let dead_link = Link { loss_ppm: 1_000_000, ..Link::default() };

    // Returns the pairs of socket indexes between which a packet arrives.
    let working_links = async || {
        let mut links = Vec::new();
        for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 1), (0, 2), (2, 0)] {
            send(&sockets[from], sockets[to].local_addr().unwrap().ip(), b"packet", None);
            if !receive_all(&sockets[to]).await.is_empty() {
                links.push((from, to));
            }
        }
        links
    };

    network.set_links_of(A, Some(dead_link));
    assert_eq!(working_links().await, [(1, 2), (2, 1)]);

    network.set_link(A, B, Some(Link::default()));
    assert_eq!(
        working_links().await,
        [(0, 1), (1, 2), (2, 1)],
        "the setting of one direction takes precedence"
    );

    network.set_links_of(A, None);
    network.set_link(A, B, Some(dead_link));
    assert_eq!(working_links().await.len(), 5);

    network.set_links_of(C, Some(dead_link));
    network.heal();
    assert_eq!(working_links().await.len(), 6);
}

#[tokio::test(start_paused = true)]
async fn the_trace_shows_the_fate_of_every_packet() {
    let output = SharedBuffer::default();
    let reader = TraceReader {
        sink: Box::new(output.clone()),
        packets: true,
        filter: LineFilter::default(),
    };
    let network = traced_network(
        Link { queue_bytes: usize::MAX / 2, ..Link::bad() },
        Trace::new(Some(reader)),
    );
    let count = |fate: &str| {
        output.text().lines().filter(|line| line.split_whitespace().nth(2) == Some(fate)).count()
    };
    let a = bind(&network, A);
    let b = bind(&network, B);

    // A bad link loses, duplicates and delays packets.
    for _ in 0..10_000 {
        send(&a, B, b"packet", None);
    }
    let received = receive_all(&b).await.len();
    assert_eq!((network.statistics().sent, count("deliver")), (10_000, received));
    let lost = count("lose");
    let duplicated = count("send-twice");
    assert_eq!(received, 10_000 - lost + duplicated);
    assert!((400..600).contains(&lost) && (150..250).contains(&duplicated));
    assert!((60..140).contains(&count("send-late")));
    assert_eq!((count("cut-off"), count("queue-full"), count("overflow")), (0, 0, 0));

    // A cut drops both new packets and packets in flight.
    network.set_default_link(Link::default());
    network.cut(B, A);
    send(&b, A, b"cut", None);
    send(&a, B, b"in flight", None);
    network.cut(A, B);
    assert!(receive_all(&b).await.is_empty());
    assert_eq!(count("cut-off"), 2);

    // One large burst fills the link's queue.
    network.heal();
    for _ in 0..2_000 {
        send(&a, B, &[0; 1452], None);
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(count("queue-full") > 1_000);

    // Smaller bursts overflow the receiver's buffer, because the test does not read it.
    for _ in 0..10 {
        for _ in 0..500 {
            send(&a, B, &[0; 1452], None);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert!(count("overflow") > 1_000);
}

/// Fencing a host silences its sockets, and lets a successor bind the same address.
#[tokio::test(start_paused = true)]
async fn a_fenced_host_sends_nothing_and_frees_its_address() {
    let network = network(Link::default());
    let host = network.host(A);
    let a = host.bind(SocketAddr::new(A, 9)).unwrap();
    let b = bind(&network, B);
    assert_eq!(host.bind(SocketAddr::new(A, 9)).unwrap_err().kind(), io::ErrorKind::AddrInUse);

    host.fence();
    send(&a, B, b"after the fence", None);
    assert_eq!(
        host.bind(SocketAddr::new(A, 10)).unwrap_err().kind(),
        io::ErrorKind::AddrNotAvailable
    );

    // The old socket can neither send from the new socket's address nor release it.
    let new_socket = bind(&network, A);
    send(&a, B, b"after the fence", None);
    drop(a);
    send(&new_socket, B, b"alive", None);
    send(&b, A, b"answer", None);
    assert_eq!(receive_all(&b).await, [b"alive"]);
    assert_eq!(receive_all(&new_socket).await, [b"answer"]);
}

#[tokio::test(start_paused = true)]
async fn port_zero_binds_a_new_port_on_the_own_address() {
    let network = network(Link::default());
    let host = network.host(A);
    let first = host.bind(SocketAddr::from(([0, 0, 0, 0], 0))).unwrap();
    let address = first.local_addr().unwrap();
    assert_eq!(address.ip(), A);

    drop(first);
    assert_ne!(
        host.bind(SocketAddr::from(([0, 0, 0, 0], 0))).unwrap().local_addr().unwrap(),
        address
    );
    assert!(host.bind(SocketAddr::new(B, 0)).is_err());
}
