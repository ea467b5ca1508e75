//! Sends every type of request as a stranger, a reader, a writer and a removed user.
//!
//! The request tables state the right that each request requires, which determines the answer that
//! each user must get. Requests identify their files both by name and by id. A new request about
//! files fails the test until [`cases`] includes it.

mod gateway;

use crate::permissions::all_calls;
use dfs_core::limit::READ_TOKEN_MS;
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{EndJournal, JournalId, PublicKey};
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{
    ChunkId, ChunkIndex, ClusterId, Epoch, GroupIndex, HolderId, InodeId, MountId, OperationId,
    RequestId, Revision, Role, SessionId, SnapshotId, UploadNonce,
};
use dfs_core::types::name::FileName;
use dfs_core::types::time::{ClusterTime, FileTime};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::chunk::{
    CheckCopies, ChunkRead, HeldChunks, RangeSupply, ReadChunks, ReadLocal, ReadRanges, WriteChunk,
};
use dfs_core::wire::journal::{OpenJournal, WriteJournal};
use dfs_core::wire::metadata::*;
use dfs_core::wire::request::{BACKUPS, CHUNKS, MEMBERSHIP, NAMESPACE, NODE, REPLICAS};
use dfs_core::wire::{Request, RequestRow, Requirement, Service};
use dfs_tests::cluster::{Cluster, TIMEOUT};
use dfs_tests::peer::{TestPeer, deadline, destination};
use dfs_transport::exchange::CallError;
use dfs_transport::peers::{ConnectionClass, Destination};
use std::cell::Cell;
use std::fmt::Debug;
use std::pin::Pin;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A text that is part of every name that a stranger must not see.
const SECRET: &str = "secret";

/// How a request identifies its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum By {
    Name,
    Id,
    /// By the bucket's id and an object key.
    Bucket,
    /// By the nonce of the writer's upload.
    Upload,
    /// The request has no target, or concerns only the caller.
    Nothing,
}

/// The reply as text, or the error.
type Answer = Result<String, CallError>;
/// Sends a request. With a signer, it sends the request on the signer's behalf, as a gateway does.
type Send = Box<
    dyn for<'a> Fn(
        &'a TestPeer,
        &'a Destination,
        Option<Signer>,
    ) -> Pin<Box<dyn Future<Output = Answer> + 'a>>,
>;

/// One request, ready to be sent.
struct Case {
    service: Service,
    method: u8,
    by: By,
    send: Send,
}

/// Wraps a request as a test case, to be sent directly or on behalf of an S3 user (a signer).
fn case<R: Request<Reply: Debug> + Clone>(by: By, request: R) -> Case {
    let send: Send = Box::new(move |peer, node, signer| {
        let request = request.clone();
        Box::pin(async move {
            let reply: R::Reply = match signer {
                Some(signer) => {
                    let signed_request =
                        ServeSigned { signer, seen: None, request: ForwardRequest::new(&request) };
                    peer.peers
                        .open(node, ConnectionClass::Control, &signed_request, deadline())
                        .await?
                        .receive_message()
                        .await?
                }
                None => peer.call(node, &request).await?,
            };

            // Drop the field `secret` of an access key, which would look like a leak of `SECRET`.
            Ok(format!("{reply:?}").replace("secret: AccessSecret", ""))
        })
    });

    Case { service: R::SERVICE, method: R::METHOD, by, send }
}

/// The files and uploads that the requests refer to.
///
/// The reader has `list` and `read` on the bucket `secret`. The writer also has `write`.
struct Fixture {
    directory: InodeId,
    file: FileInfo,
    /// A file in the trash.
    deleted: InodeId,
    /// An open upload of the writer.
    upload: CreatedBlob,
    /// The placement of an upload that the admin has open.
    placement: GroupPlacement,
    /// The locations of the file's chunks, with the admin's tokens.
    locations: GroupPage,
    /// Two multipart uploads of the writer.
    multiparts: Vec<Multipart>,
    now: ClusterTime,
    /// The number of unique ids that [`Fixture::number`] has returned.
    requests: Cell<u128>,
}

/// The nonce of the writer's upload.
const NONCE: UploadNonce = UploadNonce(1);

fn name(text: &str) -> FileName {
    FileName::new(text).unwrap()
}

fn create_blob(nonce: UploadNonce, target: UploadTarget) -> CreateBlob {
    CreateBlob {
        nonce,
        target,
        chunk_size: ChunkSize::default(),
        replication: None,
        size_hint: Some(1),
        source_time: None,
    }
}

fn create_bucket(name: &str) -> CreateBucket {
    CreateBucket {
        name: name.parse().unwrap(),
        owner: None,
        adopts: false,
        has_locking: false,
        acl: BucketAcl::new(),
    }
}

impl Fixture {
    /// Creates the bucket `secret`, with its grants, a file, a deleted file and open uploads.
    async fn new(cluster: &Cluster, admin: &TestPeer, writer: &TestPeer) -> Fixture {
        let run = |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>()).succeeds();
        cluster.put_replicated("secret/secret-file", b"bytes");
        cluster.put("secret/secret-deleted", b"bytes");
        for (user, rights) in
            [("reader", "list,read"), ("writer", "list,read,write"), ("removed", "all")]
        {
            run(&format!("grant secret --user {user} --allow {rights}"));
        }
        run("quota secret --files 1000");

        let metadata = destination(cluster, "metadata-1");
        let find = async |text| {
            admin.call(&metadata, &OpenEntry { target: name(text).into() }).await.unwrap()
        };
        let OpenedEntry { entry: Some(ListEntry::File(file)), locations, .. } =
            find("secret/secret-file").await
        else {
            panic!("the file exists");
        };

        let now = admin.call(&metadata, &ShowTime {}).await.unwrap().time;
        let create_request =
            create_blob(NONCE, UploadTarget::Create(name("secret/secret-upload").into()));
        let admin_request =
            create_blob(UploadNonce(2), UploadTarget::Create(name("secret/secret-foreign").into()));
        let mut fixture = Fixture {
            directory: find(SECRET).await.entry.unwrap().inode(),
            file,
            deleted: find("secret/secret-deleted").await.entry.unwrap().inode(),
            upload: writer.call(&metadata, &create_request).await.unwrap(),
            placement: admin.call(&metadata, &admin_request).await.unwrap().first_group.unwrap(),
            locations,
            now,
            multiparts: Vec::new(),
            requests: Cell::new(0),
        };

        // A read token must expire soon, so that it does not outlive a revoked grant for long.
        // Allow a margin, because `now` can be up to five minutes behind.
        assert!(
            fixture.locations.tokens[0].expires
                <= now.plus(Duration::from_millis(READ_TOKEN_MS * 3 / 2))
        );

        let delete = DeleteFile { path: name("secret/secret-deleted").into(), expected: None };
        admin.call(&metadata, &fixture.once(delete)).await.unwrap();

        // Turn the directory into a bucket.
        for user in ["owner", "reader", "stranger", "writer", "root"] {
            admin
                .call(
                    &metadata,
                    &fixture.once(AddUser { name: user.to_owned(), ..AddUser::default() }),
                )
                .await
                .unwrap();
            admin
                .call(
                    &metadata,
                    &fixture.once(SetBucketLimit { user: user.to_owned(), buckets: 1 }),
                )
                .await
                .unwrap();
        }
        let adopt =
            CreateBucket { owner: Some("owner".to_owned()), adopts: true, ..create_bucket(SECRET) };
        admin.call(&metadata, &fixture.once(adopt)).await.unwrap();

        for _ in 0..2 {
            let create_request = fixture.create_multipart();
            let key = create_request.request.key.clone();
            let id = writer.call(&metadata, &create_request).await.unwrap();
            fixture.multiparts.push(Multipart { key, id });
        }

        fixture
    }

    fn key(&self, key: &str) -> ObjectKey {
        ObjectKey::new(self.directory, key).unwrap()
    }

    fn create_multipart(&self) -> Once<CreateMultipart> {
        self.once(CreateMultipart {
            key: self.key("joined"),
            properties: ObjectProperties::default(),
            checksum: None,
        })
    }

    /// Returns a number that no earlier request has used.
    fn number(&self) -> u128 {
        self.requests.set(self.requests.get() + 1);
        1000 + self.requests.get()
    }

    /// Wraps a request with a new idempotency key.
    fn once<R>(&self, request: R) -> Once<R> {
        let id = RequestId(self.number());
        let time = FileTime(1);
        let operation = OperationId(1);
        RequestKey { id, first_tried: self.now, time, operation, session: None, program: None }
            .of(request)
    }

    /// Returns a path in the directory, starting at the root or at the directory's id.
    ///
    /// The two forms use different names, so that their requests do not collide.
    fn path(&self, by: By, base: &str) -> FilePath {
        match by {
            By::Name => name(&format!("{SECRET}/{SECRET}-{base}-by-name")).into(),
            _ => FilePath::in_directory(self.directory, name(&format!("{SECRET}-{base}-by-id"))),
        }
    }
}

/// Returns one user's requests, in an order in which all succeed for the writer.
///
/// `snapshot_root` is the revision that the requests about snapshots refer to.
fn cases(fixture: &Fixture, user: &str, session: SessionId, snapshot_root: Revision) -> Vec<Case> {
    let file = &fixture.file;
    let blob = fixture.file.blob.unwrap();
    let attributes = FileAttributes::from(FileTime(1));
    let chunk_size = ChunkSize::default();
    let principal = Principal::User(user.to_owned());

    let mut cases = Vec::new();
    // These requests accept both a name and an id.
    for by in [By::Name, By::Id] {
        let path = |base| fixture.path(by, base);
        let is_by_name = by == By::Name;
        let target: FileTarget =
            if is_by_name { file.name.clone().into() } else { FileTarget::Inode(file.inode) };
        let directory: FileTarget =
            if is_by_name { name(SECRET).into() } else { FileTarget::Inode(fixture.directory) };
        let start = if is_by_name { InodeId::ROOT } else { fixture.directory };
        let prefix = if is_by_name { name(SECRET).prefix() } else { "".into() };
        let upload = if is_by_name {
            UploadTarget::Replace(path("new"))
        } else {
            UploadTarget::Inode(file.inode)
        };

        let create = |base| {
            fixture.once(Commit::whole(
                CommitTarget::Path(path(base), attributes.into()),
                Expect::Any,
                0,
            ))
        };
        let nonce = || UploadNonce(fixture.number());
        let source_time = FileTime(1);
        let rights = Right::Read.into();

        cases.extend([
            case(by, StatFile { target: target.clone() }),
            case(by, FindEntry { target: target.clone() }),
            case(by, OpenEntry { target: target.clone() }),
            case(by, ShowReplication { target: target.clone() }),
            case(by, ShowClass { target: directory.clone() }),
            case(by, fixture.once(SetClass { target: directory.clone(), class: None })),
            case(by, ApplyClass { files: vec![path("a")], ..ApplyClass::default() }),
            case(by, ShowGrants { target: target.clone(), skipped: 0 }),
            case(by, ShowAccess { target: target.clone(), from: AccessCursor::START }),
            case(by, ShowUsage { target: directory.clone() }),
            case(by, PrepareSnapshots { directory: directory.clone() }),
            case(
                by,
                fixture
                    .once(CreateSnapshot { directory: directory.clone(), name: "new".to_owned() }),
            ),
            case(
                by,
                fixture.once(ChangeSnapshot {
                    directory: directory.clone(),
                    name: "s".to_owned(),
                    action: SnapshotAction::Delete,
                }),
            ),
            case(by, ShowMirror { directory: directory.clone() }),
            case(by, ListWriters { directory: directory.clone() }),
            case(
                by,
                fixture.once(RecordMirrorCopy {
                    directory: directory.clone(),
                    checkpoint: None,
                    interval: MirrorPace::INTERVAL_MIN,
                }),
            ),
            case(by, fixture.once(TakeMirrorSnapshot { directory: directory.clone() })),
            case(
                by,
                fixture
                    .once(AdvanceMirror { directory: directory.clone(), step: RoundStep::Restore }),
            ),
            case(by, ListSnapshots { directory: directory.clone(), after: None }),
            case(
                by,
                DiffSnapshots {
                    directory: directory.clone(),
                    from: "s".to_owned(),
                    to: None,
                    after: None,
                },
            ),
            case(
                by,
                fixture.once(SetQuota {
                    target: FileTarget::Path(path("limited")),
                    change: Quota::default().into(),
                }),
            ),
            case(by, ListLevel { start, prefix, after: None, limit: 9 }),
            case(by, create_blob(nonce(), upload.clone())),
            case(by, CheckUpload { target: upload.clone(), size: 1 }),
            case(
                by,
                PrepareBlob {
                    target: upload.clone(),
                    chunk_size,
                    replication: None,
                    size: 1,
                    spares: 2,
                    slow_primaries: Vec::new(),
                },
            ),
            case(
                by,
                ResumeUpload {
                    nonce: nonce(),
                    target: upload,
                    size: 1,
                    source_time,
                    compared: false,
                    chunk_size,
                    replication: None,
                },
            ),
            case(by, create("a")),
            case(by, create("b")),
            case(by, fixture.once(ExchangeNames { paths: [path("a"), path("b")], expected: None })),
            case(
                by,
                fixture.once(MoveName {
                    from: path("a"),
                    to: path("c"),
                    replaces: false,
                    expected: None,
                }),
            ),
            case(by, fixture.once(DeleteFile { path: path("b"), expected: None })),
            case(
                by,
                fixture.once(DeleteFiles {
                    files: vec![DeleteFile { path: path("c"), expected: None }],
                }),
            ),
            case(
                by,
                fixture.once(MakeDirectory { path: path("d"), attributes, is_exclusive: true }),
            ),
            case(
                by,
                fixture.once(RemoveDirectory {
                    path: path("d"),
                    when_empty: false,
                    expected: None,
                }),
            ),
            case(
                by,
                fixture.once(MakeLink { inode: file.inode, path: path("link"), replaces: false }),
            ),
            case(
                by,
                fixture.once(SetAttributes {
                    target: target.clone(),
                    change: AttributeChange::default(),
                    owner: None,
                    extended: None,
                }),
            ),
            case(by, fixture.once(SetReplication { target, copies: Some(1) })),
            case(
                by,
                fixture.once(ChangeGrant {
                    directory,
                    principal: principal.clone(),
                    added: rights,
                    removed: Rights::NONE,
                }),
            ),
        ]);
    }

    // The remaining requests identify their target in only one way.
    let prefix = name(SECRET).prefix();
    let lock = Lock { kind: LockKind::Flock, mode: LockMode::Shared, range: 0..1, process: 1 };
    let placement = fixture.placement.clone();
    let token = fixture.locations.tokens[0];
    let chunk = ChunkId { blob: fixture.locations.groups[0].blob, index: ChunkIndex(0) };
    let upload = fixture.upload.blob;
    let group = GroupIndex(0);
    let epoch = Epoch::FIRST;
    let read = ChunkRead { chunk, epoch, offset: 0, length: 1, token, needs_digests: true };

    let path = name(SECRET).join(b"locked").unwrap();
    let name_lock =
        NameLock { path, token: 1, mode: LockMode::Shared, is_deep: false, owner: Vec::new() };
    cases.extend([
        case(By::Name, ListFiles { prefix: prefix.clone(), after: None, limit: 9 }),
        case(By::Name, ListUploads { prefix: prefix.clone(), after: None, limit: 9 }),
        case(
            By::Name,
            ListDeleted { prefix: prefix.clone(), whole_name: false, after: None, limit: 9 },
        ),
        case(
            By::Name,
            ListReferences {
                kind: ReferenceKind::Trash,
                names: ReferenceNames { prefix: prefix.clone(), is_whole: false },
                after: None,
            },
        ),
        case(
            By::Id,
            ListKeptBlobs { reference: ReferenceId::Version(file.inode, file.commit), after: None },
        ),
        case(
            By::Id,
            fixture.once(SetReferenceCopies {
                reference: ReferenceId::Version(file.inode, file.commit),
                copies: Some(1),
            }),
        ),
        case(By::Name, fixture.once(Purge { prefix, whole_name: false, after: None })),
        case(By::Id, StatFile { target: FileTarget::Revision(file.revision()) }),
        case(By::Id, StatFile { target: FileTarget::Inode(fixture.deleted) }),
        case(By::Id, ListExtents { revision: file.revision(), span: (0..9).into() }),
        case(By::Id, LocateGroups { inode: file.inode, blob, first: group, limit: 1 }),
        case(By::Id, LocateBlobs { blobs: vec![FileBlob { inode: file.inode, blob }] }),
        case(
            By::Id,
            PermitRead {
                revision: file.revision(),
                spans: vec![(0..9).into()],
                needs_rebuild: true,
            },
        ),
        case(
            By::Id,
            ListOuterLinks { directory: FileTarget::Inode(fixture.directory), after: None },
        ),
        case(By::Id, ListUsage { directory: fixture.directory, after: None }),
        case(By::Id, FindUnlinked { inodes: vec![fixture.deleted] }),
        case(By::Id, FindLostFiles { revisions: vec![file.revision()] }),
        case(By::Id, FindUnchanged { revisions: vec![file.revision()] }),
        case(
            By::Id,
            FindConflict { session: None, inode: file.inode, lock: lock.clone(), waits: false },
        ),
        case(
            By::Id,
            CacheClaim {
                claim: SetClaim { session, inode: file.inode, number: 0, locks: Some(Vec::new()) },
                holder: HolderId(1),
            },
        ),
        case(By::Id, SetClaim { session, inode: file.inode, number: 1, locks: Some(vec![lock]) }),
        case(
            By::Id,
            fixture.once(Commit::whole(
                CommitTarget::Nameless(fixture.directory, attributes.into()),
                Expect::Any,
                0,
            )),
        ),
        case(
            By::Id,
            fixture.once(Commit::whole(CommitTarget::Inode(fixture.deleted), Expect::Any, 0)),
        ),
        case(
            By::Upload,
            AllocateGroup {
                blob: upload,
                nonce: NONCE,
                group,
                epoch,
                excluded: vec![],
                reports: vec![],
            },
        ),
        case(By::Upload, LocateUpload { blob: upload, nonce: NONCE, first: group, limit: 1 }),
        case(
            By::Upload,
            fixture.once(MapUpload { nonce: NONCE, mapped_bytes: 0, spans: vec![(0..1).into()] }),
        ),
        case(By::Upload, LocateOpenBlob { blob: upload, first: group }),
        case(By::Upload, AbortUpload { blob: upload, nonce: None }),
        // These chunk requests carry the admin's tokens, which are invalid for any other user.
        case(By::Id, HeldChunks { placement: placement.clone() }),
        case(
            By::Id,
            WriteChunk { placement, index: ChunkIndex(0), length: 1 << 20, patience_ms: 1000 },
        ),
        case(By::Id, ReadChunks::from(read)),
        case(By::Id, ReadLocal { request: read.into(), key: EncryptionKey([1; 32]) }),
        case(
            By::Id,
            ReadRanges {
                chunk,
                ranges: Vec::new(),
                supply: RangeSupply { epoch, checksum: Digest::UNKNOWN, stripe: None },
                token,
            },
        ),
        case(By::Id, CheckCopies { blob: chunk.blob, copies: vec![], token }),
        case(By::Id, WriteJournal { journal: JournalId(chunk.blob), token }),
        case(By::Nothing, EndJournal { journal: chunk.blob.number, needs_replay: true }),
        case(
            By::Id,
            fixture.once(OpenJournal {
                file: fixture.file.inode,
                holder: HolderId(1),
                key: PublicKey([0; 32]),
                avoided: Vec::new(),
            }),
        ),
        case(By::Id, OpenInSnapshot { start: snapshot_root, name: Some(name("secret-file")) }),
        case(By::Id, ListInSnapshot { directory: snapshot_root, after: None, limit: 9 }),
        case(
            By::Id,
            DescribeSetup {
                root: fixture.directory,
                snapshot: None,
                known_stamp: None,
                cursor: SetupCursor::Start,
            },
        ),
        case(
            By::Id,
            ShowRecordedSetup { root: fixture.directory, part: RecordedPart::AsSent, after: None },
        ),
        case(
            By::Id,
            fixture.once(RecordSetup {
                root: fixture.directory,
                snapshot: SnapshotId(1),
                removed: vec![],
                entries: vec![],
                version: SetupVersion {
                    source: MirrorSource { cluster: ClusterId(1), root: InodeId::ROOT },
                    stamp: None,
                    is_complete: true,
                },
            }),
        ),
        case(By::Id, TraceInode { revision: snapshot_root }),
        case(By::Id, ListMarkedCopies { root: fixture.directory, after: None, limit: 9 }),
        case(
            By::Id,
            fixture.once(RecordOriginals {
                root: fixture.directory,
                pairs: vec![],
                reuses_buckets: false,
            }),
        ),
        case(
            By::Id,
            ReportMirror {
                root: fixture.directory,
                activity: Default::default(),
                claim: RunnerClaim::IfFree,
            },
        ),
        case(
            By::Id,
            fixture.once(SetMirroredFacts {
                inode: file.inode,
                attributes,
                extended: Default::default(),
                digests: None,
                is_kept: true,
            }),
        ),
        case(By::Nothing, WhoLeads {}),
        case(By::Nothing, DescribeNode {}),
        case(By::Nothing, ShowSettings {}),
        case(By::Nothing, ShowService {}),
        case(By::Nothing, ShowTime {}),
        case(By::Nothing, ListGateways {}),
        case(By::Nothing, SurveyCoding { after: None }),
        case(By::Nothing, WhoAmI {}),
        case(By::Nothing, ListRoots { after: None }),
        case(By::Nothing, ListQuotas { after: None }),
        case(By::Nothing, ShowSpace { inode: fixture.directory }),
        case(By::Nothing, ListAccess(ListGrants { principal: principal.clone(), after: None })),
        case(By::Nothing, ListGrants { principal, after: None }),
        case(By::Nothing, fixture.once(ReserveInodes)),
        case(By::Nothing, fixture.once(OpenSession { label: String::new() })),
        case(By::Nothing, RenewSession { session }),
        case(By::Nothing, DropUnusedClaims { session, inodes: Vec::new(), slots: Box::default() }),
        case(By::Nothing, ResumeSession { session }),
        case(By::Nothing, ListSessions { after: None }),
        case(By::Name, fixture.once(LockName::Take(name_lock, Duration::ZERO))),
        case(By::Name, FindNameLocks { path: Some(name(SECRET)), is_for_change: true }),
        // Session 1 belongs to the reader, and holds a lock by now.
        case(By::Nothing, ListClaims { session: SessionId(session.0.min(1)), after: None }),
        case(By::Nothing, EndSession { session: SessionId(u64::MAX) }),
    ]);

    cases.extend(object_cases(fixture, user));
    cases.extend(lease_cases(fixture));
    cases.extend(feed_cases(fixture));
    cases.extend(sharing_cases(fixture));
    cases.extend(delegation_cases(fixture, user));
    cases
}

/// Returns the requests about the feed of changes. Following comes first, because it starts a watch.
fn feed_cases(fixture: &Fixture) -> Vec<Case> {
    let directory = name(SECRET).prefix();
    let read = ReadFeed { name: directory.clone(), start: FeedStart::Now, limit: 10 };
    let files = vec![(fixture.file.inode, Program::default())];

    vec![
        case(By::Name, FollowFeed(read.clone())),
        case(By::Name, read),
        case(By::Name, fixture.once(AddWatch { directory: directory.clone() })),
        case(By::Nothing, fixture.once(RemoveWatch { directory, user: None })),
        case(By::Nothing, ListWatches { after: None }),
        case(By::Nothing, ReportOpenFiles { files }),
    ]
}

/// Returns the requests about share links, and about those who are to get a grant.
fn sharing_cases(fixture: &Fixture) -> Vec<Case> {
    let (path, lifetime) = (name(SECRET).into(), Duration::from_secs(60));
    let create = CreateShareLink { path, kind: ShareKind::Read, lifetime, password: None };
    let principal = Principal::User("nobody".to_owned());

    vec![
        case(By::Name, fixture.once(create)),
        case(By::Name, FindPrincipal { directory: name(SECRET).into(), principal }),
        case(By::Nothing, fixture.once(RevokeShareLink { id: ShareId(1) })),
        case(By::Nothing, ListShareLinks { selection: ShareSelection::All, after: None }),
        case(By::Nothing, ShowShareLink {}),
        case(By::Nothing, ShowSharing { inodes: vec![fixture.file.inode] }),
    ]
}

/// Returns the requests about read leases. They name a holder that the leader does not know.
fn lease_cases(fixture: &Fixture) -> Vec<Case> {
    let holder = HolderHeader { id: HolderId(1), acknowledged: 0, expired: 0, abandoned: 0 };
    let query = LeaseQuery::Inode(fixture.file.inode);
    let request = ForwardRequest::new(&fixture.once(ReserveInodes));

    vec![
        case(By::Nothing, StartLeases { mount: MountId(1) }),
        case(By::Nothing, RenewLeases { holder }),
        case(By::Nothing, EndLeases { holder: holder.id }),
        case(
            By::Nothing,
            ServeHolder { mount: MountId(1), holder: Some(holder), intent: None, request },
        ),
        case(By::Id, ReadLeased { holder, query }),
    ]
}

/// Returns the requests of one user about delegations.
fn delegation_cases(fixture: &Fixture, user: &str) -> Vec<Case> {
    let path = name(&format!("{SECRET}/batch-of-{user}")).into();
    let attributes = FileTime(0).into();
    let Once { key, request } =
        fixture.once(MakeDirectory { path, attributes, is_exclusive: false });
    let change =
        BatchedChange { key, fence: None, change: Change::MakeDirectory { request, id: None } };
    let report =
        ReportStoppedQueue { local_user: 0, changes: 1, saved_files: 0, reason: "test".into() };

    vec![
        batch_case(ChangeBatch { changes: vec![change], delegation: DelegationStep::Keep }),
        case(By::Nothing, ListDelegations { after: None }),
        case(By::Nothing, fixture.once(TouchFiles { files: Vec::new() })),
        case(By::Nothing, ReportWrites { label: String::new(), inodes: Vec::new() }),
        case(By::Nothing, fixture.once(report)),
    ]
}

/// Wraps a batch as a mount sends it. The refusal of a change counts as that of the request.
fn batch_case(batch: ChangeBatch) -> Case {
    let request = ForwardRequest::new(&batch);
    let envelope = ServeHolder { mount: MountId(1), holder: None, intent: None, request };
    let Case { service, method, by, send: send_plain } = case(By::Name, batch);

    let send: Send = Box::new(move |peer, node, signer| {
        if signer.is_some() {
            return send_plain(peer, node, signer);
        }

        let envelope = envelope.clone();
        Box::pin(async move {
            let HolderReply { reply, level, .. } = peer.call(node, &envelope).await?;
            let result: BatchResult = dfs_core::format::encoding::decode_at(level, &reply).unwrap();
            result.refusal.map_or(Ok(String::new()), |refusal| Err(CallError::Refused(refusal)))
        })
    });
    Case { service, method, by, send }
}

/// Returns the requests of one user about access keys, buckets and objects.
fn object_cases(fixture: &Fixture, user: &str) -> Vec<Case> {
    let bucket = fixture.directory;
    let id = AccessKeyId::from_random(fixture.number());
    let key = fixture.key("object");
    let keys = KeySelection {
        bucket,
        prefix: Default::default(),
        delimiter: Default::default(),
        after: Default::default(),
        limit: 9,
    };
    let condition = ObjectCondition::default;
    let parts = PartRange { after: 0, limit: 9 };
    let digests = Digests { etag: Etag::EMPTY, checksum: None };
    let object = NewObject {
        key: key.clone(),
        condition: condition(),
        digests: None,
        properties: Default::default(),
    };
    let upload = || fixture.multiparts[0].clone();
    let part = NewPart { upload: upload(), number: 1, digests: Some(digests.clone()) };
    let part_list = vec![(1, Etag::EMPTY.digest)];
    let objects = vec![DeleteObject { key: key.clone(), version: None, condition: condition() }];
    let by = By::Bucket;

    vec![
        case(
            By::Nothing,
            fixture.once(CreateAccessKey {
                id: id.clone(),
                user: None,
                imported: None,
                limits: KeyLimits::default(),
            }),
        ),
        case(By::Nothing, ListAccessKeys { user: None, after: None }),
        case(By::Nothing, fixture.once(RevokeAccessKey { id })),
        case(By::Nothing, fixture.once(create_bucket(&format!("of-{user}")))),
        case(By::Nothing, ListBuckets { after: None }),
        case(By::Name, FindBucket { name: SECRET.parse().unwrap() }),
        case(by, ShowBucket { bucket }),
        case(By::Nothing, ListTargets {}),
        case(By::Name, ShowNotifications::Of(Some(name(SECRET)))),
        case(
            By::Name,
            fixture.once(ChangeNotifications {
                directory: Some(name(SECRET)),
                removed: None,
                added: Vec::new(),
            }),
        ),
        case(By::Name, AcceptBucket { name: name(SECRET), for_everyone: false }),
        case(by, fixture.once(SetBucketMode { bucket, mode: 0o755.into() })),
        case(by, fixture.once(SetBucketEcho { bucket, echo: BucketEcho::MinimumSize, text: None })),
        case(
            by,
            fixture.once(ChangeBucket { bucket, change: BucketChange::Acl(BucketAcl::new()) }),
        ),
        case(
            by,
            fixture.once(EditSetting {
                seen: SettingDigest::of(&()),
                change: NewSetting::Bucket(ChangeBucket {
                    bucket,
                    change: BucketChange::Policy(None),
                }),
            }),
        ),
        case(by, CheckUpload { target: UploadTarget::Replace(key.path()), size: 1 }),
        case(by, fixture.once(RemoveBucket { bucket, keeps_files: true })),
        case(
            by,
            OpenObject { key: fixture.key("secret-file"), version: None, parts, locates: true },
        ),
        case(by, create_blob(UploadNonce(fixture.number()), UploadTarget::Replace(key.path()))),
        case(by, ListObjects { keys: keys.clone() }),
        case(by, ListVersions { keys: keys.clone(), after: None }),
        case(by, ListMultiparts { keys, after: None }),
        case(
            by,
            fixture.once(PutDirectory {
                key: fixture.key("kept/"),
                condition: condition(),
                extended: Default::default(),
            }),
        ),
        case(
            by,
            fixture.once(Commit::whole(CommitTarget::Object(Box::new(object)), Expect::Any, 0)),
        ),
        case(
            by,
            fixture.once(ChangeObject {
                key,
                version: None,
                change: ObjectChange::Tags(Default::default()),
            }),
        ),
        case(by, fixture.once(DeleteObjects { objects, bypasses_governance: false })),
        case(by, fixture.create_multipart()),
        case(by, fixture.once(Commit::whole(CommitTarget::Part(Box::new(part)), Expect::Any, 0))),
        case(by, ListParts { upload: upload(), parts }),
        case(
            by,
            fixture.once(CompleteMultipart {
                upload: upload(),
                parts: part_list,
                condition: condition(),
                digests,
            }),
        ),
        case(by, fixture.once(AbortMultipart { upload: fixture.multiparts[1].clone() })),
    ]
}

/// Returns true if a `DeleteObjects` request for a single object was denied for that object.
fn is_one_denied(answer: &Answer) -> bool {
    answer.as_deref() == Ok("[Err(Denied)]")
}

/// Returns true if `answer` is correct for the user's rights.
fn is_expected(user: &str, row: &RequestRow, by: By, answer: &Answer) -> bool {
    let refusal = if let Err(CallError::Refused(refusal)) = answer { Some(refusal) } else { None };
    let is_denied = matches!(refusal, Some(Refusal::AccessDenied { .. })) || is_one_denied(answer);

    match (user, row.requirement, by) {
        // The first matching rule applies. The reader may list and read, the writer may also write,
        // and the stranger has no rights.
        ("removed", ..) => {
            answer.is_err() && refusal.is_none_or(|refusal| *refusal == Refusal::Revoked)
        }
        _ if !row.roles.contains(&Role::Client) => refusal == Some(&Refusal::NotPermitted),
        // A request for administrators must not be open to the client role at all.
        (_, Requirement::Admin, _) => false,
        (_, Requirement::Observer, _) => matches!(refusal, Some(Refusal::NotObserver { .. })),
        // A request without a case is sent as an empty message, so it may be refused as malformed.
        (_, Requirement::Role, _) => answer.is_ok() || refusal == Some(&Refusal::Malformed),
        (_, Requirement::Token, _) => refusal == Some(&Refusal::TokenInvalid),
        // Nobody here has a link, or is the session of one.
        _ if matches!(row.name, "revoke_share_link" | "show_share_link") => {
            refusal == Some(&Refusal::Share(ShareRefusal::Unknown))
        }
        ("stranger", Requirement::User, _) => {
            answer.as_ref().is_ok_and(|reply| !reply.contains(SECRET))
        }
        ("stranger" | "reader", _, By::Upload) => {
            refusal == Some(&Refusal::UploadGone) || user == "reader" && is_denied
        }
        ("stranger", _, By::Name) => is_denied,
        ("stranger", _, By::Bucket) => {
            is_denied
                || matches!(
                    refusal,
                    Some(Refusal::DirectoryGone | Refusal::Bucket(BucketRefusal::NoSuchBucket))
                )
        }
        // To a stranger, an id must look as if it did not exist.
        ("stranger", ..) => {
            matches!(refusal, Some(Refusal::NotFound | Refusal::DirectoryGone))
                || answer.as_ref().is_ok_and(|reply| {
                    reply == "[]"
                        || reply.contains("entry: None, rights: {}")
                        || reply.contains("lost: [], doubtful: []")
                })
        }
        ("reader", Requirement::Write, _) | (_, Requirement::Manage, _) => is_denied,
        // Mirror requests may be refused, because the directory is not part of a mirror.
        _ => answer.is_ok() || matches!(refusal, Some(Refusal::Mirror(_))),
    }
}

/// Tests guarantees 140 and 141.
#[tokio::test]
async fn every_request_is_judged_by_the_rights_of_its_sender() {
    let cluster = Cluster::start(1, 2);
    let users = ["reader", "stranger", "removed", "writer"]
        .map(|user| (user, TestPeer::new(&cluster, Role::Client, user)));
    let admin = TestPeer::new(&cluster, Role::Admin, "root");
    let metadata = destination(&cluster, "metadata-1");
    let storage_nodes = ["storage-1", "storage-2"].map(|node| destination(&cluster, node));
    let (_, writer) = &users[3];
    let fixture = Fixture::new(&cluster, &admin, writer).await;

    cluster.run(&["snapshot", "create", SECRET, "s"]).succeeds();
    let snapshot = admin
        .call(&metadata, &OpenEntry { target: name("secret/.snapshots/s").into() })
        .await
        .unwrap();
    let snapshot_root = snapshot.entry.unwrap().in_snapshot().unwrap();

    let mut wrong_answers = Vec::new();
    for (user, peer) in &users {
        let session = peer
            .call(&metadata, &fixture.once(OpenSession { label: String::new() }))
            .await
            .unwrap();
        if *user == "removed" {
            // Remove the user while its connections are open. The leader refuses it at once, and
            // each storage node after its next heartbeat.
            for node in &storage_nodes {
                peer.call(node, &DescribeNode {}).await.unwrap();
            }
            admin
                .call(&metadata, &fixture.once(RemoveUser { name: "removed".to_owned() }))
                .await
                .unwrap();
            assert!(peer.call(&metadata, &ShowTime {}).await.is_err());
            for node in &storage_nodes {
                let until_refused = async {
                    while peer.call(node, &DescribeNode {}).await.is_ok() {
                        sleep(Duration::from_millis(50)).await;
                    }
                };
                timeout(TIMEOUT, until_refused).await.expect("the storage node refuses the user");
            }
        }

        let cases = cases(&fixture, user, session, snapshot_root);
        let tables = [NAMESPACE, MEMBERSHIP, CHUNKS, REPLICAS, NODE, BACKUPS];
        let rows =
            || tables.iter().flat_map(|table| table.rows.iter().map(|row| (table.service, row)));
        let mut judge = |row: &RequestRow, by, answer: Answer| {
            if !is_expected(user, row, by, &answer) {
                wrong_answers.push(format!("{user}, {} by {by:?}: {answer:?}", row.name));
            }
        };

        for case in &cases {
            let (_, row) = rows()
                .find(|(service, row)| *service == case.service && row.method == case.method)
                .unwrap();
            let node = if case.service == Service::Chunks { &storage_nodes[0] } else { &metadata };
            let answer = (case.send)(peer, node, None).await;
            judge(row, case.by, answer);
        }

        // Send an empty message for each request that has no case.
        for (service, row) in rows() {
            if cases.iter().any(|case| case.service == service && case.method == row.method) {
                continue;
            }

            let needs_case = !matches!(
                row.requirement,
                Requirement::Role | Requirement::Observer | Requirement::Admin
            );
            assert!(
                !needs_case || !row.roles.contains(&Role::Client),
                "add a case for {}",
                row.name
            );
            let is_storage =
                matches!(service, Service::Replicas | Service::Backups | Service::Chunks);
            let node = if is_storage { &storage_nodes[1] } else { &metadata };
            let error = all_calls(service)[usize::from(row.method) - 1](peer, node).await;
            judge(row, By::Nothing, error.map_or(Ok(String::new()), Err));
        }
    }

    assert!(wrong_answers.is_empty(), "{}", wrong_answers.join("\n"));
}
