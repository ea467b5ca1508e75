//! The asynchronous client library of a distributed file system.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use dfs_client::Client;
//!
//! let client = Client::connect("my-cluster").await?;
//! client.put_file("photos/cat.jpg", "cat.jpg").await?;
//! client.put("notes/today", &b"fed the cat"[..]).await?;
//!
//! let note = client.get("notes/today").await?;
//! println!("{} bytes", note.len());
//!
//! let mut reader = client.read("photos/cat.jpg", 0..4096).await?;
//! tokio::io::copy(&mut reader, &mut tokio::io::sink()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! Metadata nodes store the names of files and the locations of their chunks; storage nodes store the chunks. A
//! [`Client`] finds the leader of the metadata nodes, splits files into chunks, and streams the chunks to and from
//! storage nodes. If a storage node is down, slow or returns wrong bytes, the client switches to another one.
//!
//! A file is durable once its upload has returned. Every byte that a [`FileReader`] delivers has been checked. The
//! memory of a transfer is bounded, whatever the size of the file.
//!
//! [`Client::upload`] and [`Client::download`] take options, such as the number of copies or the range to read. An
//! upload reads its bytes from a [`Source`]: a file, a pipe, a reader, memory or a type of your own.
//!
//! The types in [`report`] describe files and the cluster for operators, and can be serialised as JSON. A
//! [`diagnosis`] says whether the cluster is healthy, and what to do if it is not.
//!
//! Deliberately absent: actors, databases, arguments and terminals.

mod access;
mod access_key;
mod admin;
mod bucket;
mod client;
pub mod cluster;
mod context;
mod copying;
pub mod diagnosis;
mod download;
mod error;
pub mod failure;
mod flow;
mod hedging;
mod invitation;
mod joining;
mod leader;
mod listing;
pub mod local_file;
mod memory;
mod mirror;
pub mod naming;
mod object;
mod peer_health;
mod prepared;
mod progress;
pub mod rate_limit;
mod references;
mod removal;
pub mod report;
mod restoring;
#[doc(hidden)]
pub mod sample;
pub mod secret_file;
mod session;
mod settings;
mod snapshot;
mod source;
mod sparse;
mod threads;
mod tree;
mod upkeep;
mod upload;
mod usage;
mod verification;
mod waiter;
pub mod why;
mod writer;

pub use access::{Grants, Users};
pub use access_key::AccessKeys;
pub use admin::{
    Admin, ClusterNodes, DrainProgress, InvalidNodeChoice, Leaderless, LostReference, MemberDescriptions,
    MetadataCheck, NodeChoice, NodeReport, PreparedDescent, UpgradeStatus,
};
pub use bucket::Buckets;
pub use client::Client;
pub use copying::CopiedFiles;
pub use download::{DownloadRequest, FileReader, FileRevision, SpanKind};
pub use error::{ClientError, ErrorKind, TransferFailure};
pub use invitation::{InvalidInvitation, Invitation};
pub use joining::Joining;
pub use listing::{ListedName, Listing};
pub use memory::TransferMemory;
pub use mirror::{
    ComparedBytes, MirrorDifference, MirrorError, MirrorRunner, MirrorVerification, Mirrors, RoundLimits,
    RoundProgress, TargetOptions,
};
pub use object::Objects;
pub use progress::{AlreadyStored, Progress};
pub use references::{AppliedReplication, KeptCopies, ReferenceListing};
pub use removal::Removal;
pub use restoring::{EarlierOperation, Restoration, RestoreScope};
pub use session::{Session, Sessions};
pub use settings::{ClientSettings, PARALLEL_DEFAULT, PARALLEL_MAX};
pub use snapshot::{Rollback, RollbackRequest, Snapshots};
pub use source::{FileSource, PipeSource, ReaderSource, Source, SourceChanged};
pub use sparse::{LocalCopy, SparseLayout};
pub use threads::ThreadTraffic;
pub use tree::Tree;
pub use upload::{Resume, StageRequest, StagedUpload, UploadRequest};
pub use verification::{AffectedFile, CopyCounts, CopyProblems, Verification, VerificationReport};
pub use waiter::Waiter;
pub use writer::{CommitTries, FileChange, FileMerge, FileWriter, Merging, Replace};

pub use dfs_core::id::{InodeId, OperationId, Revision, SessionId};
pub use dfs_core::name::{FileName, NameBytes};
pub use dfs_core::range::ByteRange;
pub use dfs_core::time::WallTime;
pub use dfs_core::unit::ChunkSize;
pub use dfs_core::wire::metadata::{FileInfo, FilePath, FileTarget, Principal, Right, Rights, Signer};
pub use dfs_transport::identity::Identity;
pub use dfs_transport::world::World;
