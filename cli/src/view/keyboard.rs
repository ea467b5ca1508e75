//! Reads single keys from the terminal, for commands with a live screen.

use dfs_transport::world::World;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};
use std::io::{self, Read};

/// A guard that turns off the terminal's line buffering and echo until it is dropped.
///
/// Ctrl-C still sends its signal.
#[derive(Debug)]
pub struct Keyboard {
    /// The terminal settings to restore on drop.
    previous: Termios,
}

impl Keyboard {
    /// Starts reading single keys. Returns `None` if standard input is not a terminal.
    pub fn open() -> Option<Keyboard> {
        let previous = tcgetattr(io::stdin()).ok()?;

        let mut modes = previous.clone();
        modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        // A read blocks until one byte arrives, without a timeout.
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        modes.special_codes[SpecialCodeIndex::VTIME] = 0;
        tcsetattr(io::stdin(), OptionalActions::Now, &modes).ok()?;

        Some(Keyboard { previous })
    }

    /// Waits for the next byte that is typed. Returns `None` if the terminal is gone.
    pub async fn key(&self, world: &World) -> Option<u8> {
        let read = || {
            let mut key = [0];
            io::stdin().read_exact(&mut key).ok().map(|()| key[0])
        };
        world.scope.blocking(read).await.ok()?
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.previous);
    }
}
