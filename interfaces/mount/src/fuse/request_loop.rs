//! Runs fuser's request loop, and keeps the directory mounted if that loop fails.
//!
//! fuser unmounts when `Session::run` returns, and when a `BackgroundSession` is joined or dropped.
//! After a failure, programs would then write to the local directory below the mount.

use fuser::{BackgroundSession, Filesystem, Session};
use nix::poll::{PollFd, PollFlags, poll};
use std::convert::Infallible;
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::mpsc::{Receiver, Sender};

/// How long an unmount may take to end the connection after its last request, in milliseconds.
const DISCONNECT_WAIT_MS: u16 = 1000;

/// Must be a field of the file system. fuser drops that when its loop exits, even by a panic.
pub type ExitSender = Sender<Infallible>;
/// Is disconnected once the request loop has exited.
pub type ExitReceiver = Receiver<Infallible>;

/// A request loop that has exited.
pub struct ExitedLoop {
    session: ManuallyDrop<BackgroundSession>,
    device: OwnedFd,
}

/// Serves the kernel's requests, and blocks until the loop exits.
pub fn run(session: Session<impl Filesystem>, exit: &ExitReceiver) -> io::Result<ExitedLoop> {
    let device = session.as_fd().try_clone_to_owned()?;
    let session = ManuallyDrop::new(session.spawn()?);

    let Err(_disconnected) = exit.recv();
    Ok(ExitedLoop { session, device })
}

impl ExitedLoop {
    /// Succeeds if the kernel has ended the connection. Otherwise the directory stays mounted.
    pub fn outcome(self) -> io::Result<()> {
        // Poll for no events. The device reports an error once its connection has ended.
        let mut descriptors = [PollFd::new(self.device.as_fd(), PollFlags::empty())];
        if poll(&mut descriptors, DISCONNECT_WAIT_MS) != Ok(1) {
            return Err(io::Error::other(
                "a read failed, a request was invalid, or a bug occurred",
            ));
        }

        // fuser unmounts nothing without a connection.
        ManuallyDrop::into_inner(self.session).join()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use fuser::{Config, INodeNo, ReplyEntry, Request};
    use std::ffi::OsStr;
    use std::{fs, thread};

    /// A file system whose first lookup ends the request loop.
    struct Faulty {
        _exit: ExitSender,
    }

    impl Filesystem for Faulty {
        fn lookup(&self, _: &Request, _: INodeNo, _: &OsStr, _: ReplyEntry) {
            panic!("injected");
        }
    }

    #[test]
    fn the_directory_stays_mounted_if_the_loop_fails() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap();
        let (sender, exit) = std::sync::mpsc::channel();
        let Ok(mut session) = Session::new(Faulty { _exit: sender }, &path, &Config::default())
        else {
            eprintln!("skipped: this machine cannot mount");
            return;
        };
        let mut unmounter = session.unmount_callable();

        let outcome = thread::scope(|threads| {
            threads.spawn(|| fs::metadata(path.join("name")).is_err());
            run(session, &exit).and_then(ExitedLoop::outcome)
        });
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        unmounter.unmount().unwrap();

        assert!(outcome.is_err());
        assert!(mounts.contains(&format!(" {} fuse", path.display())), "{mounts}");
    }
}
