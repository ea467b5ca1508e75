//! The short circuit: an exchange's payload crosses a Unix socket if both peers are on one machine.
//! See docs/internals/data-path.md.
//!
//! The receiver draws a key, listens on an abstract socket whose name follows from it, and puts the
//! key into its request. All messages stay on QUIC. Any local process can connect to the socket, so
//! the payload is cut into records, which are encrypted and authenticated with the key.
//!
//! A record has the length of its payload (4 bytes, little-endian), a [`Seal`] and the ciphertext.

use super::{CallError, Exchange};
use crate::cipher::{Opener, Purpose, Sealer, fingerprint};
use crate::world::World;
use bytes::{BufMut, BytesMut};
use dfs_core::model::encryption::{EncryptionKey, Seal};
use dfs_core::model::refusal::Refusal;
use nix::sys::socket::{setsockopt, sockopt};
use std::io;
use std::sync::atomic::Ordering;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

const LENGTH_BYTES: usize = 4;
const HEADER_BYTES: usize = LENGTH_BYTES + Seal::BYTES;
/// A record is this small so that it stays in the processor's cache while it is sealed and sent.
const RECORD_BYTES_MAX: usize = 128 * 1024;
/// The requested size of a socket's buffer in the kernel. Linux grants twice as much.
const SEND_BUFFER_BYTES: usize = 2 * RECORD_BYTES_MAX;

/// Returns the name of the socket for `key`. The leading zero means that it has no file.
fn socket_name(key: &EncryptionKey) -> String {
    format!("\0dfs-{:032x}", u128::from_le_bytes(fingerprint(key, b"short circuit")))
}

/// The sending end of a short circuit.
pub struct LocalSender {
    stream: UnixStream,
    sealer: Sealer,
    record: Vec<u8>,
}

impl LocalSender {
    /// Connects to the [`LocalReceiver`] with this key. Never waits for it.
    ///
    /// # Errors
    /// [`Refusal::UnknownMethod`] if there is no such receiver in this network namespace.
    pub async fn connect(world: &World, key: &EncryptionKey) -> Result<LocalSender, Refusal> {
        if !world.network.has_unix_sockets() || *key == EncryptionKey::HIDDEN {
            return Err(Refusal::UnknownMethod);
        }

        let stream = UnixStream::connect(socket_name(key)).await.map_err(|error| {
            tracing::debug!(%error, "cannot connect a short circuit");
            Refusal::UnknownMethod
        })?;
        // The socket also works with a smaller buffer.
        let _ = setsockopt(&stream, sockopt::SndBuf, &SEND_BUFFER_BYTES);

        let sealer = Sealer::new(key, Purpose::ShortCircuit, &world.entropy);
        Ok(LocalSender { stream, sealer, record: Vec::new() })
    }

    /// Sends a part of the payload of `exchange`, within its timeouts.
    ///
    /// # Errors
    /// The receiver has gone or takes no more. The sender is useless then.
    pub async fn send(&mut self, exchange: &mut Exchange, payload: &[u8]) -> Result<(), CallError> {
        let half = &mut exchange.send;

        for part in payload.chunks(RECORD_BYTES_MAX) {
            self.record.resize(HEADER_BYTES, 0);
            self.record.extend_from_slice(part);
            let seal = self.sealer.seal(&[], &mut self.record[HEADER_BYTES..]);
            self.record[..LENGTH_BYTES].copy_from_slice(&(part.len() as u32).to_le_bytes());
            self.record[LENGTH_BYTES..HEADER_BYTES].copy_from_slice(&seal.to_bytes());

            let outcome = half.timer.bound(self.stream.write_all(&self.record)).await;
            outcome.map_err(|_| CallError::TimedOut)?.map_err(|_| CallError::Broken)?;

            half.traffic.sent.fetch_add(part.len() as u64, Ordering::Relaxed);
            if half.timer.has_waited {
                half.timer.connection.record_progress();
            }
        }
        Ok(())
    }
}

/// The receiving end of a short circuit. It serves one exchange.
pub struct LocalReceiver {
    key: EncryptionKey,
    listener: UnixListener,
    stream: Option<UnixStream>,
    /// Derived from the salt of the first record.
    opener: Option<Opener>,
    next_number: u32,
}

impl LocalReceiver {
    /// Draws a key, and listens for its sender. Returns `None` if this process cannot do that.
    #[must_use]
    pub fn listen(world: &World) -> Option<LocalReceiver> {
        if !world.network.has_unix_sockets() {
            return None;
        }

        let key = EncryptionKey(world.entropy.bytes());
        let listener = UnixListener::bind(socket_name(&key)).ok()?;
        Some(LocalReceiver { key, listener, stream: None, opener: None, next_number: 0 })
    }

    /// Returns the key for the request.
    #[must_use]
    pub fn key(&self) -> EncryptionKey {
        self.key
    }

    /// Appends the next 1 to `max` bytes of the payload of `exchange`, within its timeouts.
    ///
    /// # Errors
    /// [`CallError::Rerouted`] after any failure. The receiver and `bytes` are useless then.
    pub async fn receive(
        &mut self,
        exchange: &mut Exchange,
        bytes: &mut BytesMut,
        max: usize,
    ) -> Result<(), CallError> {
        let timer = &mut exchange.receive.timer;
        let outcome = timer.bound(self.receive_record(bytes, max)).await;
        if let Err(error) = outcome.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            tracing::debug!(%error, "a short circuit has failed");
            return Err(CallError::Rerouted);
        }

        timer.connection.record_progress();
        Ok(())
    }

    async fn receive_record(&mut self, bytes: &mut BytesMut, max: usize) -> io::Result<()> {
        if self.stream.is_none() {
            self.stream = Some(self.listener.accept().await?.0);
        }
        let stream = self.stream.as_mut().expect("the sender was accepted");

        let mut header = [0; HEADER_BYTES];
        stream.read_exact(&mut header).await?;
        let (length, seal) = header.split_first_chunk().expect("a header has a length");
        let length = u32::from_le_bytes(*length) as usize;
        let (seal, _) = Seal::split(seal).expect("a header has a seal");
        if !(1..=max).contains(&length) {
            return Err(io::ErrorKind::InvalidData.into());
        }

        // Receive and decrypt the record where it will stay.
        let start = bytes.len();
        let mut rest = (&mut *bytes).limit(length);
        while rest.has_remaining_mut() {
            if stream.read_buf(&mut rest).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }

        let derive_opener = || Opener::new(&self.key, Purpose::ShortCircuit, seal.salt);
        let opener = self.opener.get_or_insert_with(derive_opener);
        if !opener.open(self.next_number, seal.tag, &[], &mut bytes[start..]) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.next_number += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Echo, Fixture, storage, within};
    use crate::peers::ConnectionClass;
    use dfs_core::types::id::Role;

    /// More than the socket's buffer holds, and no whole number of records.
    const PAYLOAD_BYTES: usize = 10 * RECORD_BYTES_MAX + 5;

    fn payload() -> Vec<u8> {
        b"plain".iter().copied().cycle().take(PAYLOAD_BYTES).collect()
    }

    /// Makes a server send the payload with `key`, and runs `receive` with the client's exchange.
    async fn request<T>(key: EncryptionKey, receive: impl AsyncFnOnce(&mut Exchange) -> T) -> T {
        let fixture = Fixture::new();
        let world = fixture.world.clone();
        let server = fixture.server(1, move |_, mut exchange| {
            let world = world.clone();
            async move {
                let mut sender = LocalSender::connect(&world, &key).await.unwrap();
                let _ = sender.send(&mut exchange, &payload()).await;
            }
        });

        let client = fixture.endpoint(Role::Client, "alice");
        let peers = client.peers();
        let to = storage(1, &server);
        let opening = peers.open(&to, ConnectionClass::Bulk, &Echo(Vec::new()), within(10)).await;
        receive(&mut opening.unwrap()).await
    }

    fn listen() -> LocalReceiver {
        LocalReceiver::listen(&World::production("test")).unwrap()
    }

    /// Receives `length` bytes from a server that sends the payload with `key`.
    async fn receive(
        mut receiver: LocalReceiver,
        key: EncryptionKey,
        length: usize,
    ) -> Result<BytesMut, CallError> {
        request(key, async |exchange| {
            let mut bytes = BytesMut::new();
            while bytes.len() < length {
                let missing_bytes = length - bytes.len();
                receiver.receive(exchange, &mut bytes, missing_bytes).await?;
            }
            Ok(bytes)
        })
        .await
    }

    #[tokio::test]
    async fn a_payload_arrives_only_with_the_expected_length() {
        let receive_bytes = async |length| {
            let receiver = listen();
            let key = receiver.key();
            receive(receiver, key, length).await.map(|bytes| bytes == payload())
        };

        assert_eq!(receive_bytes(PAYLOAD_BYTES).await, Ok(true));
        assert_eq!(receive_bytes(PAYLOAD_BYTES - 1).await, Err(CallError::Rerouted));
        assert_eq!(receive_bytes(PAYLOAD_BYTES + 1).await, Err(CallError::Rerouted));
    }

    #[tokio::test]
    async fn the_socket_carries_only_ciphertext() {
        let receiver = listen();
        let mut bytes = Vec::new();
        request(receiver.key(), async |_| {
            let (mut stream, _) = receiver.listener.accept().await.unwrap();
            stream.read_to_end(&mut bytes).await.unwrap();
        })
        .await;

        assert_eq!(bytes.len(), PAYLOAD_BYTES + 11 * HEADER_BYTES);
        assert!(!bytes.windows(10).any(|window| window == b"plainplain"));
    }

    #[tokio::test]
    async fn records_under_another_key_are_rejected() {
        let receiver = listen();
        let key = receiver.key();
        let receiver = LocalReceiver { key: EncryptionKey([1; 32]), ..receiver };

        let outcome = receive(receiver, key, PAYLOAD_BYTES).await;
        assert_eq!(outcome.err(), Some(CallError::Rerouted));
    }

    #[tokio::test]
    async fn a_sender_without_a_receiver_refuses() {
        let key = listen().key();
        let outcome = LocalSender::connect(&World::production("test"), &key).await;
        assert_eq!(outcome.err(), Some(Refusal::UnknownMethod));
    }
}
