use super::*;
use crate::endpoint::Endpoint;
use crate::fixture::{Echo, Fixture, loopback, storage, within};
use crate::peers::{ConnectionClass, Peers};
use dfs_core::format::Added;
use dfs_core::types::id::Role;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;
use tokio::time::sleep;

const MIB: u64 = 1024 * 1024;

/// Starts a server with `handler`, and returns a client and the server's destination.
fn pair<F>(
    fixture: &Fixture,
    handler: impl Fn(Echo, Exchange) -> F + Send + Sync + 'static,
) -> (Peers, crate::peers::Destination)
where
    F: Future<Output = ()> + Send + 'static,
{
    pair_at(fixture, 1, handler)
}

/// Starts storage node `id` with `handler`, and returns a client and the node's destination.
fn pair_at<F>(
    fixture: &Fixture,
    id: u64,
    handler: impl Fn(Echo, Exchange) -> F + Send + Sync + 'static,
) -> (Peers, crate::peers::Destination)
where
    F: Future<Output = ()> + Send + 'static,
{
    let server = fixture.server(id, handler);
    (fixture.endpoint(Role::Client, "alice").peers(), storage(id, &server))
}

fn request() -> Echo {
    Echo(vec![1, 2, 3])
}

/// Receives a whole payload of `length` bytes.
async fn receive_all(exchange: &mut Exchange, length: u64) -> Result<Vec<u8>, CallError> {
    exchange.expect_payload(length);

    let mut bytes = Vec::new();
    while let Some(part) = exchange.receive_payload(100_000).await? {
        assert!(part.len() <= 100_000);
        bytes.extend_from_slice(&part);
    }

    Ok(bytes)
}

/// A field that the trial level introduced. If omitted, it decodes as zero.
type TrialField = Added<{ FormatLevel::TRIAL.0 }, u8>;

/// A reply omits the fields that are too new for the client or for the server's level limit.
#[tokio::test]
async fn a_reply_has_the_fields_that_the_build_of_its_receiver_knows() {
    let fixture = Fixture::new();
    let (_, to) = pair(&fixture, |Echo(limit), mut exchange| async move {
        exchange.limit_level(FormatLevel(limit[0].into()));
        exchange.reply(&[(1_u8, TrialField::from(2)); 2]).await.unwrap();
    });

    // `ask(newest, limit)` sends a request from a client that knows the levels up to `newest`, and
    // makes the server reply with levels up to `limit`. It returns the exchange and the client,
    // which must stay alive.
    let ask = async |newest, limit| {
        let mut settings = loopback();
        settings.build.levels.newest = FormatLevel(newest);
        let client =
            Endpoint::bind(&fixture.world, fixture.identity(Role::Client, "alice"), settings)
                .unwrap();
        (
            client
                .peers()
                .open(&to, ConnectionClass::Control, &Echo(vec![limit]), within(10))
                .await
                .unwrap(),
            client,
        )
    };

    let FormatLevel(old) = FormatLevel::NEWEST;
    let FormatLevel(new) = FormatLevel::TRIAL;
    let reply = |field| Ok([(1_u8, TrialField::from(field)); 2]);
    assert_eq!(ask(new, old as u8).await.0.receive_message().await, Ok([(1_u8,); 2]));
    assert_eq!(ask(old, new as u8).await.0.receive_message().await, Ok([(1_u8,); 2]));
    assert_eq!(ask(old, new as u8).await.0.receive_message().await, reply(0));
    assert_eq!(ask(new, new as u8).await.0.receive_message().await, reply(2));
}

#[tokio::test]
async fn payload_arrives_between_messages_in_order() {
    let fixture = Fixture::new();
    let (peers, to) = pair(&fixture, |_, mut exchange| async move {
        exchange.send_message(&"send").await.unwrap();
        let payload = receive_all(&mut exchange, 5 * MIB + 17).await.unwrap();
        let trailer: u64 = exchange.receive_message().await.unwrap();
        assert_eq!(exchange.receive_message_or_end::<u64>().await, Ok(None));
        let sum: u64 = payload.iter().map(|byte| u64::from(*byte)).sum();
        exchange.reply(&(payload.len() as u64, sum == trailer)).await.unwrap();
    });

    let mut exchange =
        peers.open(&to, ConnectionClass::Bulk, &request(), within(10)).await.unwrap();
    assert_eq!(exchange.receive_message::<String>().await.unwrap(), "send");

    let payload: Vec<u8> = (0..5 * MIB + 17).map(|index| (index % 251) as u8).collect();
    let sum: u64 = payload.iter().map(|byte| u64::from(*byte)).sum();
    for part in Bytes::from(payload).chunks(123_457) {
        exchange.send_payload(Bytes::copy_from_slice(part)).await.unwrap();
    }
    exchange.send_message(&sum).await.unwrap();
    exchange.finish().await.unwrap();

    assert_eq!(exchange.receive_message::<(u64, bool)>().await.unwrap(), (5 * MIB + 17, true));
}

/// The server's traffic counters include the bytes that it exchanged before calling `count_into`.
#[tokio::test]
async fn bytes_are_counted_including_those_before_counting_began() {
    let fixture = Fixture::new();
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let (peers, to) = pair(&fixture, move |_, mut exchange| {
        let sender = sender.clone();
        async move {
            let traffic = Arc::new(Traffic::default());
            exchange.send_message(&"send").await.unwrap();
            exchange.count_into(&traffic);
            receive_all(&mut exchange, MIB).await.unwrap();
            exchange.reply(&1_u8).await.unwrap();
            sender.send(traffic).unwrap();
        }
    });

    let mut exchange =
        peers.open(&to, ConnectionClass::Bulk, &request(), within(10)).await.unwrap();
    assert_eq!(exchange.receive_message::<String>().await.unwrap(), "send");
    exchange.send_payload(Bytes::from(vec![7; MIB as usize])).await.unwrap();
    exchange.finish().await.unwrap();
    assert_eq!(exchange.receive_message::<u8>().await.unwrap(), 1);

    let traffic = receiver.recv().await.unwrap();
    let received = traffic.received.load(Ordering::Relaxed);
    let sent = traffic.sent.load(Ordering::Relaxed);
    assert!((MIB..MIB + 64).contains(&received), "a small request and a MiB, not {received}");
    let frames = 2 * crate::frame::FRAME_HEADER_BYTES as u64;
    assert_eq!(sent, frames + 5 + 1, "four letters with their length, and one byte");
}

#[tokio::test]
async fn a_dropped_sender_is_seen_as_broken_and_never_as_complete() {
    let fixture = Fixture::new();
    let (results, mut server_results) = mpsc::channel(1);
    let (peers, to) = pair(&fixture, move |_, mut exchange| {
        let results = results.clone();
        async move {
            exchange.send_message(&()).await.unwrap();
            let result = receive_all(&mut exchange, MIB).await;
            results.send(result.map(|bytes| bytes.len())).await.unwrap();
        }
    });

    let mut exchange =
        peers.open(&to, ConnectionClass::Bulk, &request(), within(10)).await.unwrap();
    exchange.receive_message::<()>().await.unwrap();
    exchange.send_payload(vec![0; 1000].into()).await.unwrap();
    drop(exchange);
    assert_eq!(server_results.recv().await.unwrap(), Err(CallError::Broken));

    // The receiver also fails if the sender ends the stream normally, but too early.
    let mut exchange =
        peers.open(&to, ConnectionClass::Bulk, &request(), within(10)).await.unwrap();
    exchange.receive_message::<()>().await.unwrap();
    exchange.send_payload(vec![0; 1000].into()).await.unwrap();
    exchange.finish().await.unwrap();
    assert_eq!(server_results.recv().await.unwrap(), Err(CallError::Broken));
}

#[tokio::test]
async fn a_stream_that_is_dropped_between_messages_does_not_end_cleanly() {
    let fixture = Fixture::new();
    let (results, mut server_results) = mpsc::channel(1);
    let (peers, to) = pair(&fixture, move |_, mut exchange| {
        let results = results.clone();
        async move {
            exchange.send_message(&()).await.unwrap();
            results.send(exchange.receive_message_or_end::<u64>().await).await.unwrap();
        }
    });

    let mut exchange =
        peers.open(&to, ConnectionClass::Control, &request(), within(10)).await.unwrap();
    exchange.receive_message::<()>().await.unwrap();
    drop(exchange);
    assert_eq!(server_results.recv().await.unwrap(), Err(CallError::Broken));
}

#[tokio::test]
async fn a_dropped_handler_is_seen_as_broken() {
    let fixture = Fixture::new();
    let (peers, to) = pair(&fixture, |_, mut exchange| async move {
        exchange.send_payload(vec![1; 10].into()).await.unwrap();
    });

    assert_eq!(
        peers.call(&to, ConnectionClass::Control, &request(), within(10)).await,
        Err(CallError::Broken)
    );
}

#[tokio::test]
async fn a_cancelled_write_cannot_be_finished() {
    let fixture = Fixture::new();
    let (peers, to) = pair(&fixture, |_, exchange| async move {
        tokio::time::sleep(Duration::from_secs(60)).await;
        drop(exchange);
    });
    let mut exchange =
        peers.open(&to, ConnectionClass::Bulk, &request(), within(60)).await.unwrap();

    // The server never reads, so flow control blocks this write until the timeout cancels it.
    let large = Bytes::from(vec![0; 32 * 1024 * 1024]);
    assert!(
        tokio::time::timeout(Duration::from_millis(100), exchange.send_payload(large))
            .await
            .is_err()
    );

    assert_eq!(exchange.finish().await, Err(CallError::Broken));
    assert_eq!(exchange.send_message(&1u8).await, Err(CallError::Broken));
}

#[tokio::test]
async fn a_refusal_reaches_the_sender_of_payload() {
    let fixture = Fixture::new();
    let (peers, to) = pair(&fixture, |_, mut exchange| async move {
        exchange.expect_payload(64 * MIB);
        exchange.receive_payload(1000).await.unwrap();
        exchange.refuse(Refusal::StoreFull).await.unwrap();
    });

    let mut exchange =
        peers.open(&to, ConnectionClass::Bulk, &request(), within(10)).await.unwrap();
    let payload = Bytes::from(vec![0; 64 * 1024 * 1024]);
    assert_eq!(exchange.send_payload(payload).await, Err(CallError::Refused(Refusal::StoreFull)));
}

#[tokio::test]
async fn a_refusal_can_replace_any_message() {
    let fixture = Fixture::new();
    let (peers, to) = pair(&fixture, |_, mut exchange| async move {
        exchange.send_message(&1u8).await.unwrap();
        exchange.refuse(Refusal::ChunkDamaged).await.unwrap();
    });

    let mut exchange =
        peers.open(&to, ConnectionClass::Bulk, &request(), within(10)).await.unwrap();
    assert_eq!(exchange.receive_message::<u8>().await, Ok(1));
    assert_eq!(
        exchange.receive_message::<u8>().await,
        Err(CallError::Refused(Refusal::ChunkDamaged))
    );
}

#[tokio::test]
async fn a_message_cannot_be_received_in_the_middle_of_payload() {
    let fixture = Fixture::new();
    let (peers, to) = pair(&fixture, |_, mut exchange| async move {
        exchange.send_payload(vec![7; 10].into()).await.unwrap();
        exchange.reply(&1u8).await.unwrap();
    });

    let mut exchange =
        peers.open(&to, ConnectionClass::Bulk, &request(), within(10)).await.unwrap();
    exchange.expect_payload(10);
    assert_eq!(exchange.receive_payload(4).await.unwrap().unwrap().len(), 4);
    assert_eq!(exchange.receive_message::<u8>().await, Err(CallError::Broken));
    assert_eq!(exchange.payload_left(), 6);

    // Once the rest of the payload is consumed, the message can be received.
    assert_eq!(exchange.receive_payload(100).await.unwrap().unwrap().len(), 6);
    assert_eq!(exchange.receive_payload(100).await, Ok(None));
    assert_eq!(exchange.receive_message::<u8>().await, Ok(1));
}

#[tokio::test]
async fn a_cancelled_receive_loses_nothing() {
    let fixture = Fixture::new();
    let (peers, to) = pair(&fixture, |request, mut exchange| async move {
        // Send the reply byte by byte, with pauses in which the client's receive times out.
        let frame =
            crate::frame::encode_frame(crate::frame::FrameKind::Message, &request, 1000).unwrap();
        for byte in frame {
            exchange.send_payload(vec![byte].into()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
        exchange.finish().await.unwrap();
    });

    let mut exchange =
        peers.open(&to, ConnectionClass::Control, &request(), within(10)).await.unwrap();
    let mut cancellations = 0;
    let reply = loop {
        match tokio::time::timeout(Duration::from_millis(1), exchange.receive_message::<Echo>())
            .await
        {
            Err(_) => cancellations += 1,
            Ok(reply) => break reply,
        }
    };

    assert_eq!(reply, Ok(request()));
    assert!(cancellations > 0);
}

#[tokio::test]
async fn the_halves_work_independently() {
    let fixture = Fixture::new();
    let (peers, to) = pair(&fixture, |_, exchange| async move {
        let (mut send, mut receive) = exchange.into_split();
        while let Some(number) = receive.receive_message_or_end::<u32>().await.unwrap() {
            send.send_message(&(number + 1)).await.unwrap();
        }
        send.finish().unwrap();
    });
    let exchange = peers.open(&to, ConnectionClass::Control, &request(), within(10)).await.unwrap();
    let (mut send, mut receive) = exchange.into_split();

    let sending = async {
        for number in 0..1000u32 {
            send.send_message(&number).await.unwrap();
        }
        send.finish().unwrap();
    };
    let receiving = async {
        for number in 0..1000u32 {
            assert_eq!(receive.receive_message::<u32>().await, Ok(number + 1));
        }
        assert_eq!(receive.receive_message_or_end::<u32>().await, Ok(None));
    };

    tokio::join!(sending, receiving);
}

#[tokio::test]
async fn every_wait_ends_at_the_deadline() {
    let fixture = Fixture::new();
    let (peers, to) = pair(&fixture, |_, exchange| async move {
        tokio::time::sleep(Duration::from_secs(60)).await;
        drop(exchange);
    });

    // Connect first, so that the handshake does not count against the short deadline.
    peers.open(&to, ConnectionClass::Control, &request(), within(10)).await.unwrap();

    let start = Instant::now();
    let deadline = start + Duration::from_millis(150);
    assert_eq!(
        peers.call(&to, ConnectionClass::Control, &request(), deadline).await,
        Err(CallError::TimedOut)
    );
    assert!(start.elapsed() < Duration::from_secs(30), "the server waits for a minute");

    let mut exchange =
        peers.open(&to, ConnectionClass::Bulk, &request(), within(60)).await.unwrap();
    exchange.set_deadline(Instant::now() + Duration::from_millis(100));
    let large = Bytes::from(vec![0; 32 * 1024 * 1024]);
    assert_eq!(exchange.send_payload(large).await, Err(CallError::TimedOut));
    assert_eq!(exchange.receive_message::<u8>().await, Err(CallError::TimedOut));
}

#[tokio::test]
async fn the_server_receives_the_deadline() {
    let fixture = Fixture::new();
    let (peers, to) = pair(&fixture, |_, exchange| async move {
        let remaining = exchange.deadline().unwrap().saturating_duration_since(Instant::now());
        let remaining = u64::try_from(remaining.as_millis()).unwrap();
        exchange.reply(&Echo(remaining.to_le_bytes().to_vec())).await.unwrap();
    });

    let Echo(remaining) =
        peers.call(&to, ConnectionClass::Control, &request(), within(7)).await.unwrap();
    let remaining = u64::from_le_bytes(remaining.try_into().unwrap());
    assert!((5000..=7000).contains(&remaining), "{remaining} ms are left");
}

#[tokio::test]
async fn only_temporary_errors_are_retryable() {
    assert!(CallError::TimedOut.is_retryable() && CallError::Broken.is_retryable());
    assert!(CallError::Refused(Refusal::Overloaded).is_retryable());
    assert!(!CallError::Refused(Refusal::NotFound).is_retryable());
    assert!(CallError::Unreachable(UnreachableReason::Silent).is_retryable());
    assert!(
        !CallError::Unreachable(UnreachableReason::Hello(Refusal::WrongCluster)).is_retryable()
    );
    assert!(
        !CallError::Unreachable(UnreachableReason::OwnCertificate(CertificateFault::Expired))
            .is_retryable()
    );
}

#[tokio::test]
async fn a_peer_that_sends_keep_alives_has_more_time() {
    let fixture = Fixture::new();
    // The request's only byte tells the server for how many seconds to work.
    let (peers, to) = pair(&fixture, |request, mut exchange| async move {
        let work_time = Duration::from_secs(request.0[0].into());
        exchange.keep_alive_while(sleep(work_time)).await;
        let _ = exchange.reply(&request).await;
    });

    // A call fails after `silence_ms` without a frame, or `total_ms` overall.
    let call = async |work_seconds: u8, silence_ms, total_ms| {
        let request = Echo(vec![work_seconds]);
        let silence = Duration::from_millis(silence_ms);
        let deadline = Instant::now() + Duration::from_millis(total_ms);
        let exchange =
            peers.open_patiently(&to, ConnectionClass::Control, &request, silence, deadline).await;
        exchange.unwrap().receive_message::<Echo>().await
    };

    assert_eq!(call(2, 1000, 10_000).await, Ok(Echo(vec![2])));

    // Timeouts pause while this process gets no CPU time, but the server's sleep does not. So the
    // server must work for much longer, or its reply could arrive first on a busy machine.
    assert_eq!(
        call(20, 100, 60_000).await,
        Err(CallError::TimedOut),
        "the first keep-alive is too late"
    );
    assert_eq!(
        call(20, 1000, 1200).await,
        Err(CallError::TimedOut),
        "keep-alives do not extend the deadline for ever"
    );
}

/// A keep-alive that flow control still blocks when the work ends does not break the reply.
#[tokio::test]
async fn a_reply_arrives_although_its_work_ended_while_a_keep_alive_waited_for_flow_control() {
    let fixture = Fixture::new();
    let (events, mut finished_work) = mpsc::unbounded_channel();
    let (peers, to) = pair(&fixture, move |request, mut exchange| {
        let events = events.clone();
        async move {
            // An empty request asks for a payload that is large enough to block on flow control.
            if request.0.is_empty() {
                let _ = exchange.send_payload(vec![0; 32 * MIB as usize].into()).await;
                return;
            }
            let work = async {
                sleep(Duration::from_millis(400)).await;
                events.send(()).unwrap();
            };
            exchange.keep_alive_while(work).await;
            let _ = exchange.reply(&request).await;
        }
    });

    // Together, these unread streams use up the window of the connection.
    let mut unread_exchanges = Vec::new();
    for _ in 0..8 {
        unread_exchanges.push(
            peers.open(&to, ConnectionClass::Bulk, &Echo(Vec::new()), within(60)).await.unwrap(),
        );
    }

    // Let the server finish three requests while it cannot send their keep-alives.
    let mut exchanges = Vec::new();
    for _ in 0..3 {
        exchanges
            .push(peers.open(&to, ConnectionClass::Bulk, &request(), within(60)).await.unwrap());
        finished_work.recv().await.unwrap();
    }

    // Reopen the window, so that the replies can arrive.
    drop(unread_exchanges);
    for mut exchange in exchanges {
        assert_eq!(exchange.receive_message::<Echo>().await, Ok(request()));
    }
}

#[tokio::test]
async fn a_forwarded_reply_arrives_like_a_direct_one() {
    let fixture = Fixture::new();
    // The request's first byte tells the leader to reply (1), refuse (2) or drop the exchange.
    let leader = fixture.server(1, |request, mut exchange| async move {
        exchange.keep_alive_while(sleep(Duration::from_millis(600))).await;
        let _ = match request.0[..] {
            [1, ..] => exchange.reply(&request).await,
            [2, ..] => exchange.refuse(Refusal::NotFound).await,
            _ => return,
        };
    });

    // Node 2 forwards each request to the leader, and relays the response.
    let forwarder = fixture.endpoint(Role::Storage, "3").peers();
    let to_leader = storage(1, &leader);
    let (peers, to) = pair_at(&fixture, 2, move |request, exchange| {
        let forwarder = forwarder.clone();
        async move {
            let upstream =
                forwarder.open(&to_leader, ConnectionClass::Bulk, &request, within(10)).await;
            let _ = exchange.reply_from(upstream.unwrap()).await;
        }
    });

    // The leader takes longer than `silence`, so its keep-alives must be relayed too.
    let call = async |first_byte| {
        let request = Echo(vec![first_byte, 7]);
        let silence = Duration::from_millis(500);
        let exchange = peers
            .open_patiently(&to, ConnectionClass::Control, &request, silence, within(10))
            .await;
        exchange.unwrap().receive_message::<Echo>().await
    };

    assert_eq!(call(1).await, Ok(Echo(vec![1, 7])));
    assert_eq!(call(2).await, Err(CallError::Refused(Refusal::NotFound)));
    assert_eq!(call(3).await, Err(CallError::Refused(Refusal::Unavailable)), "the leader failed");
}
