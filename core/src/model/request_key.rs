//! The idempotency key of a change that must take effect exactly once.

use crate::format::FormatLevel;
use crate::types::id::{OperationId, RequestId, SessionId};
use crate::types::time::{ClusterTime, FileTime};
use serde::{Deserialize, Serialize};

/// Identifies a request and all its retries, and carries its time and context.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "EncodedKey", into = "EncodedKey")]
pub struct RequestKey {
    /// A random id.
    pub id: RequestId,
    /// The cluster time of the first attempt, as reported by the leader.
    ///
    /// It may be slightly too early. A request that is too old is refused, because the leader no
    /// longer knows whether an earlier attempt was executed.
    pub first_tried: ClusterTime,
    /// The client's wall-clock time.
    ///
    /// It becomes the ctime of changed inodes, and the mtime of changed directories.
    pub time: FileTime,
    /// The user operation that the request belongs to.
    ///
    /// The trash records it with each removal, so that one command can be undone as a whole.
    pub operation: OperationId,
    /// The session on whose locks the change depends, if any.
    ///
    /// The change is refused if that session has ended.
    pub session: Option<SessionId>,
    /// What a mount knows about the program that caused the change. Needs [`Program::LEVEL`].
    pub program: Option<Program>,
}

/// The program for which a mount sends a change. The cluster cannot check these facts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// The program's user id, if the mount is shared.
    pub uid: Option<u32>,
    /// For a commit, whether the file's writers are done.
    pub writer: WriterState,
}

/// The state of the programs that have changed a file through a mount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriterState {
    /// All have closed the file.
    #[default]
    Closed,
    /// One still has it open.
    Open,
    /// The last one was killed, or its write failed.
    Interrupted,
}

impl Program {
    /// The lowest format level whose builds can decode a request key with a program.
    pub const LEVEL: FormatLevel = FormatLevel::RELEASE_0_5;

    /// Returns the value of [`RequestKey::program`] for a cluster at `level`.
    #[must_use]
    pub fn for_level(self, level: FormatLevel) -> Option<Program> {
        (level >= Program::LEVEL && self != Program::default()).then_some(self)
    }
}

/// A released type cannot get another field, so the program is a further variant of the session.
#[derive(Serialize, Deserialize)]
#[serde(rename = "RequestKey")]
struct EncodedKey {
    id: RequestId,
    first_tried: ClusterTime,
    time: FileTime,
    operation: OperationId,
    session: EncodedSession,
}

/// The first two variants have the encoding of an `Option`.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Option")]
enum EncodedSession {
    None,
    Some(SessionId),
    WithProgram(Option<SessionId>, Program),
}

impl From<RequestKey> for EncodedKey {
    fn from(key: RequestKey) -> EncodedKey {
        let RequestKey { id, first_tried, time, operation, session, program } = key;
        let session = match program {
            Some(program) => EncodedSession::WithProgram(session, program),
            None => session.map_or(EncodedSession::None, EncodedSession::Some),
        };
        EncodedKey { id, first_tried, time, operation, session }
    }
}

impl From<EncodedKey> for RequestKey {
    fn from(EncodedKey { id, first_tried, time, operation, session }: EncodedKey) -> RequestKey {
        let (session, program) = match session {
            EncodedSession::None => (None, None),
            EncodedSession::Some(session) => (Some(session), None),
            EncodedSession::WithProgram(session, program) => (session, Some(program)),
        };
        RequestKey { id, first_tried, time, operation, session, program }
    }
}
