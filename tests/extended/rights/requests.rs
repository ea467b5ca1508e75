//! Sends every row of the table of requests as a stranger, a reader, a writer and a removed user, by name and by id.
//!
//! The table says what each row requires, and so what each user must get. A row that concerns files fails the test until
//! [`cases`] has a request for it.

mod gateway;

use crate::permissions::all_calls;
use dfs_core::id::Revision;
use dfs_core::id::{
    ChunkId, ChunkIndex, Epoch, GroupIndex, InodeId, OperationId, RequestId, Role, SessionId, UploadNonce,
};
use dfs_core::limit::READ_TOKEN_MS;
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::time::{ClusterTime, FileTime};
use dfs_core::unit::ChunkSize;
use dfs_core::wire::chunk::{CheckCopies, HeldChunks, ReadChunk, WriteChunk};
use dfs_core::wire::metadata::*;
use dfs_core::wire::request::{CHUNKS, MEMBERSHIP, NAMESPACE, NODE, REPLICAS};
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

/// Every name that a stranger must not see has this text.
const SECRET: &str = "secret";

/// How a request names what it is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum By {
    Name,
    Id,
    /// By the id of the bucket, and a key.
    Bucket,
    /// By the nonce of the writer's upload.
    Upload,
    /// It concerns only the caller.
    Nothing,
}

/// The reply as text, or the error.
type Answer = Result<String, CallError>;
/// Sends a request, for a signer if one is given.
type Send =
    Box<dyn for<'a> Fn(&'a TestPeer, &'a Destination, Option<Signer>) -> Pin<Box<dyn Future<Output = Answer> + 'a>>>;

struct Case {
    number: (Service, u8),
    by: By,
    send: Send,
}

fn case<R: Request<Reply: Debug> + Clone>(by: By, request: R) -> Case {
    let send: Send = Box::new(move |peer, to, signer| {
        let request = request.clone();
        Box::pin(async move {
            let reply: R::Reply = match signer {
                Some(signer) => {
                    let signed = ServeSigned { signer, request: ForwardRequest::new(&request) };
                    peer.peers.open(to, ConnectionClass::Control, &signed, deadline()).await?.receive_message().await?
                }
                None => peer.call(to, &request).await?,
            };
            Ok(format!("{reply:?}").replace("secret: AccessSecret", ""))
        })
    });
    Case { number: (R::SERVICE, R::METHOD), by, send }
}

/// What the requests refer to. The reader has `list` and `read` on the bucket `secret`, and the writer `write` too.
struct Fixture {
    directory: InodeId,
    file: FileInfo,
    deleted: InodeId,
    /// An open upload of the writer.
    upload: CreatedBlob,
    /// Where the admin may write the chunks of an upload.
    placement: GroupPlacement,
    /// Where the file is, with the admin's tokens.
    located: GroupPage,
    /// Two multipart uploads of the admin.
    multiparts: Vec<Multipart>,
    now: ClusterTime,
    requests: Cell<u128>,
}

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
        size_hint: None,
        source_time: None,
    }
}

fn create_bucket(name: &str) -> CreateBucket {
    CreateBucket { name: name.parse().unwrap(), owner: None, adopts: false, has_locking: false, acl: BucketAcl::new() }
}

impl Fixture {
    async fn new(cluster: &Cluster, admin: &TestPeer, writer: &TestPeer) -> Fixture {
        let run = |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>()).succeeds();
        cluster.put_replicated("secret/secret-file", b"bytes");
        cluster.put("secret/secret-deleted", b"bytes");
        for (user, rights) in [("reader", "list,read"), ("writer", "list,read,write"), ("removed", "all")] {
            run(&format!("grant secret --user {user} --allow {rights}"));
        }
        run("quota secret --files 1000");
        let metadata = destination(cluster, "metadata-1");
        let find = async |text| admin.call(&metadata, &OpenEntry { target: name(text).into() }).await.unwrap();
        let OpenedEntry { entry: Some(ListEntry::File(file)), locations: located, .. } =
            find("secret/secret-file").await
        else {
            panic!("the file exists");
        };
        let now = admin.call(&metadata, &ShowTime {}).await.unwrap();
        let create = create_blob(NONCE, UploadTarget::Create(name("secret/secret-upload").into()));
        let foreign = create_blob(UploadNonce(2), UploadTarget::Create(name("secret/secret-foreign").into()));
        let mut it = Fixture {
            directory: find(SECRET).await.entry.unwrap().inode(),
            file,
            deleted: find("secret/secret-deleted").await.entry.unwrap().inode(),
            upload: writer.call(&metadata, &create).await.unwrap(),
            placement: admin.call(&metadata, &foreign).await.unwrap().first_group.unwrap(),
            located,
            now,
            multiparts: Vec::new(),
            requests: Cell::new(0),
        };
        // Sequence 9: a token does not outlast a withdrawn grant for long. The time of the state is up to five minutes behind.
        assert!(it.located.tokens[0].expires <= now.plus(Duration::from_millis(READ_TOKEN_MS * 3 / 2)));
        let delete = DeleteFile { path: name("secret/secret-deleted").into(), expected: None };
        admin.call(&metadata, &it.once(delete)).await.unwrap();

        for user in ["owner", "reader", "stranger", "writer", "root"] {
            admin.call(&metadata, &it.once(AddUser { name: user.to_owned(), home: None })).await.unwrap();
            admin.call(&metadata, &it.once(SetBucketLimit { user: user.to_owned(), buckets: 1 })).await.unwrap();
        }
        let adopt = CreateBucket { owner: Some("owner".to_owned()), adopts: true, ..create_bucket(SECRET) };
        admin.call(&metadata, &it.once(adopt)).await.unwrap();
        for _ in 0..2 {
            let create = it.create_multipart();
            let (key, id) = (create.request.key.clone(), admin.call(&metadata, &create).await.unwrap());
            it.multiparts.push(Multipart { key, id });
        }
        it
    }

    fn key(&self, key: &str) -> ObjectKey {
        ObjectKey::new(self.directory, key).unwrap()
    }

    fn create_multipart(&self) -> Once<CreateMultipart> {
        self.once(CreateMultipart { key: self.key("joined"), properties: ObjectProperties::default(), checksum: None })
    }

    fn number(&self) -> u128 {
        self.requests.set(self.requests.get() + 1);
        1000 + self.requests.get()
    }

    fn once<R>(&self, request: R) -> Once<R> {
        let (id, time, operation) = (RequestId(self.number()), FileTime(1), OperationId(1));
        RequestKey { id, first_tried: self.now, time, operation, session: None }.of(request)
    }

    /// Returns a path in the directory: from the root, or from its id. Each way has entries of its own.
    fn path(&self, by: By, base: &str) -> FilePath {
        match by {
            By::Name => name(&format!("{SECRET}/{SECRET}-{base}-by-name")).into(),
            _ => FilePath::in_directory(self.directory, name(&format!("{SECRET}-{base}-by-id"))),
        }
    }
}

/// Returns the requests of one user, in an order in which the writer can do them all.
fn cases(it: &Fixture, user: &str, session: SessionId, past: Revision) -> Vec<Case> {
    let (file, blob, attributes) = (&it.file, it.file.blob.unwrap(), FileAttributes::from(FileTime(1)));
    let (chunk_size, principal) = (ChunkSize::default(), Principal::User(user.to_owned()));
    let mut cases = Vec::new();
    for by in [By::Name, By::Id] {
        let path = |base| it.path(by, base);
        let [target, directory] = match by {
            By::Name => [file.name.clone().into(), name(SECRET).into()],
            _ => [FileTarget::Inode(file.inode), FileTarget::Inode(it.directory)],
        };
        let (start, prefix) =
            if by == By::Name { (InodeId::ROOT, name(SECRET).prefix()) } else { (it.directory, "".into()) };
        let upload = if by == By::Name { UploadTarget::Replace(path("new")) } else { UploadTarget::Inode(file.inode) };
        let create = |base| it.once(Commit::whole(CommitTarget::Path(path(base), attributes.into()), Expect::Any, 0));
        let nonce = || UploadNonce(it.number());
        let (source_time, rights) = (FileTime(1), Right::Read.into());
        cases.extend([
            case(by, StatFile { target: target.clone() }),
            case(by, FindEntry { target: target.clone() }),
            case(by, OpenEntry { target: target.clone() }),
            case(by, ShowReplication { target: target.clone() }),
            case(by, ShowGrants { target: target.clone(), skipped: 0 }),
            case(by, ShowUsage { target: directory.clone() }),
            case(by, PrepareSnapshots { directory: directory.clone() }),
            case(by, it.once(CreateSnapshot { directory: directory.clone(), name: "new".to_owned() })),
            case(
                by,
                it.once(ChangeSnapshot {
                    directory: directory.clone(),
                    name: "s".to_owned(),
                    action: SnapshotAction::Delete,
                }),
            ),
            case(by, ShowMirror { directory: directory.clone() }),
            case(by, it.once(TakeMirrorSnapshot { directory: directory.clone() })),
            case(by, it.once(AdvanceMirror { directory: directory.clone(), step: RoundStep::Restore })),
            case(by, ListSnapshots { directory: directory.clone(), after: None }),
            case(by, DiffSnapshots { directory: directory.clone(), from: "s".to_owned(), to: None, after: None }),
            case(by, it.once(SetQuota { target: FileTarget::Path(path("limited")), change: Quota::default().into() })),
            case(by, ListLevel { start, prefix, after: None, limit: 9 }),
            case(by, create_blob(nonce(), upload.clone())),
            case(by, PrepareBlob { target: upload.clone(), chunk_size, replication: None, size: 1 }),
            case(
                by,
                PrepareBlobs {
                    first: PrepareBlob { target: upload.clone(), chunk_size, replication: None, size: 1 },
                    more: 2,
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
            case(by, it.once(ExchangeNames { paths: [path("a"), path("b")], expected: None })),
            case(by, it.once(MoveName { from: path("a"), to: path("c"), replaces: false, expected: None })),
            case(by, it.once(DeleteFile { path: path("b"), expected: None })),
            case(by, it.once(DeleteFiles { files: vec![DeleteFile { path: path("c"), expected: None }] })),
            case(by, it.once(MakeDirectory { path: path("d"), attributes, is_exclusive: true })),
            case(by, it.once(RemoveDirectory { path: path("d"), when_empty: false, expected: None })),
            case(by, it.once(MakeLink { inode: file.inode, path: path("link"), replaces: false })),
            case(
                by,
                it.once(SetAttributes { target: target.clone(), change: AttributeChange::default(), extended: None }),
            ),
            case(
                by,
                it.once(ChangeOwner {
                    target: target.clone(),
                    user: Some(1),
                    group: None,
                    default: FileOwner { user: 0, group: 0 },
                    change: AttributeChange::default(),
                }),
            ),
            case(by, it.once(SetReplication { target, copies: Some(1) })),
            case(
                by,
                it.once(ChangeGrant { directory, principal: principal.clone(), added: rights, removed: Rights::NONE }),
            ),
        ]);
    }
    let (prefix, lock) =
        (name(SECRET).prefix(), Lock { kind: LockKind::Flock, mode: LockMode::Shared, range: 0..1, process: 1 });
    let (placement, token) = (it.placement.clone(), it.located.tokens[0]);
    let chunk = ChunkId { blob: it.located.groups[0].blob, index: ChunkIndex(0) };
    let (upload, group, epoch) = (it.upload.blob, GroupIndex(0), Epoch::FIRST);
    cases.extend([
        case(By::Name, ListFiles { prefix: prefix.clone(), after: None, limit: 9 }),
        case(By::Name, ListUploads { prefix: prefix.clone(), after: None, limit: 9 }),
        case(By::Name, ListDeleted { prefix: prefix.clone(), whole_name: false, after: None, limit: 9 }),
        case(
            By::Name,
            ListReferences {
                kind: ReferenceKind::Trash,
                names: ReferenceNames { prefix: prefix.clone(), is_whole: false },
                after: None,
            },
        ),
        case(By::Id, ListKeptBlobs { reference: ReferenceId::Version(file.inode, file.commit), after: None }),
        case(
            By::Id,
            it.once(SetReferenceCopies { reference: ReferenceId::Version(file.inode, file.commit), copies: Some(1) }),
        ),
        case(By::Name, it.once(Purge { prefix, whole_name: false })),
        case(By::Id, StatFile { target: FileTarget::Revision(file.revision()) }),
        case(By::Id, StatFile { target: FileTarget::Inode(it.deleted) }),
        case(By::Id, ListExtents { revision: file.revision(), span: (0..9).into() }),
        case(By::Id, LocateGroups { inode: file.inode, blob, first: group, limit: 1 }),
        case(By::Id, ListUsage { directory: it.directory, after: None }),
        case(By::Id, FindUnlinked { inodes: vec![it.deleted] }),
        case(By::Id, FindUnchanged { revisions: vec![file.revision()] }),
        case(By::Id, FindConflict { session: None, inode: file.inode, lock: lock.clone(), waits: false }),
        case(By::Id, SetClaim { session, inode: file.inode, number: 1, locks: Some(vec![lock]) }),
        case(By::Id, it.once(Commit::whole(CommitTarget::Nameless(it.directory, attributes.into()), Expect::Any, 0))),
        case(By::Id, it.once(Commit::whole(CommitTarget::Inode(it.deleted), Expect::Any, 0))),
        case(By::Upload, AllocateGroup { blob: upload, nonce: NONCE, group, epoch, excluded: vec![], reports: vec![] }),
        case(By::Upload, LocateUpload { blob: upload, nonce: NONCE, first: group, limit: 1 }),
        case(By::Upload, LocateOpenBlob { blob: upload, first: group }),
        case(By::Upload, AbortUpload { blob: upload, nonce: None }),
        // The tokens are those of other users.
        case(By::Id, HeldChunks { placement: placement.clone() }),
        case(By::Id, WriteChunk { placement, index: ChunkIndex(0), length: 1 << 20, patience_ms: 1000 }),
        case(By::Id, ReadChunk { chunk, epoch, offset: 0, length: 1, token }),
        case(By::Id, CheckCopies { blob: chunk.blob, copies: vec![], token }),
        case(By::Id, OpenInSnapshot { start: past, name: Some(name("secret-file")) }),
        case(By::Id, ListInSnapshot { directory: past, after: None, limit: 9 }),
        case(By::Id, TraceInode { revision: past }),
        case(By::Id, ReportMirror { root: it.directory, activity: Default::default(), claim: RunnerClaim::IfFree }),
        case(
            By::Id,
            it.once(SetMirroredFacts {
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
        case(By::Nothing, ShowTime {}),
        case(By::Nothing, SurveyCoding { after: None }),
        case(By::Nothing, WhoAmI {}),
        case(By::Nothing, ListRoots { after: None }),
        case(By::Nothing, ListQuotas { after: None }),
        case(By::Nothing, ShowSpace { inode: it.directory }),
        case(By::Nothing, ListGrants { principal, after: None }),
        case(By::Nothing, it.once(ReserveInodes)),
        case(By::Nothing, it.once(OpenSession { label: String::new() })),
        case(By::Nothing, RenewSession { session }),
        case(By::Nothing, ResumeSession { session }),
        case(By::Nothing, ListSessions { after: None }),
        // The first session is the reader's, and has a lock by now.
        case(By::Nothing, ListClaims { session: SessionId(session.0.min(1)), after: None }),
        case(By::Nothing, EndSession { session: SessionId(u64::MAX) }),
    ]);
    cases.extend(object_cases(it, user));
    cases
}

/// Returns the requests of one user about access keys, buckets and objects.
fn object_cases(it: &Fixture, user: &str) -> Vec<Case> {
    let (bucket, id, key) = (it.directory, AccessKeyId::from_random(it.number()), it.key("object"));
    let (prefix, delimiter, after) = Default::default();
    let keys = KeySelection { bucket, prefix, delimiter, after, limit: 9 };
    let (condition, parts) = (ObjectCondition::default, PartRange { after: 0, limit: 9 });
    let digests = Digests { etag: Etag::EMPTY, checksum: None };
    let object = NewObject { key: key.clone(), condition: condition(), digests: None, properties: Default::default() };
    let upload = || it.multiparts[0].clone();
    let part = NewPart { upload: upload(), number: 1, digests: Some(digests.clone()) };
    let joined = vec![(1, Etag::EMPTY.digest)];
    let objects = vec![DeleteObject { key: key.clone(), version: None, condition: condition() }];
    let by = By::Bucket;
    vec![
        case(By::Nothing, it.once(CreateAccessKey { id: id.clone(), user: None, imported: None })),
        case(By::Nothing, ListAccessKeys { user: None, after: None }),
        case(By::Nothing, it.once(RevokeAccessKey { id })),
        case(By::Nothing, it.once(create_bucket(&format!("of-{user}")))),
        case(By::Nothing, ListBuckets { after: None }),
        case(By::Name, FindBucket { name: SECRET.parse().unwrap() }),
        case(by, ShowBucket { bucket }),
        case(by, it.once(ChangeBucket { bucket, change: BucketChange::Acl(BucketAcl::new()) })),
        case(by, it.once(RemoveBucket { bucket, keeps_files: true })),
        case(by, OpenObject { key: it.key("secret-file"), version: None, parts, locates: true }),
        case(by, create_blob(UploadNonce(it.number()), UploadTarget::Replace(key.path()))),
        case(by, ListObjects { keys: keys.clone() }),
        case(by, ListVersions { keys: keys.clone(), after: None }),
        case(by, ListMultiparts { keys, after: None }),
        case(by, it.once(PutDirectory { key: it.key("kept/"), condition: condition(), extended: Default::default() })),
        case(by, it.once(Commit::whole(CommitTarget::Object(Box::new(object)), Expect::Any, 0))),
        case(by, it.once(ChangeObject { key, version: None, change: ObjectChange::Tags(Default::default()) })),
        case(by, it.once(DeleteObjects { objects, bypasses_governance: false })),
        case(by, it.create_multipart()),
        case(by, it.once(Commit::whole(CommitTarget::Part(Box::new(part)), Expect::Any, 0))),
        case(by, ListParts { upload: upload(), parts }),
        case(by, it.once(CompleteMultipart { upload: upload(), parts: joined, condition: condition(), digests })),
        case(by, it.once(AbortMultipart { upload: it.multiparts[1].clone() })),
    ]
}

/// Returns true if the only object of a deletion was denied.
fn is_one_denied(answer: &Answer) -> bool {
    answer.as_deref() == Ok("[Err(Denied)]")
}

/// Returns true if a user has got what it must.
fn is_right(user: &str, row: &RequestRow, by: By, answer: &Answer) -> bool {
    let refusal = if let Err(CallError::Refused(refusal)) = answer { Some(refusal) } else { None };
    let is_denied = matches!(refusal, Some(Refusal::AccessDenied { .. })) || is_one_denied(answer);
    match (user, row.requirement, by) {
        ("removed", ..) => answer.is_err() && refusal.is_none_or(|refusal| *refusal == Refusal::Revoked),
        _ if !row.roles.contains(&Role::Client) => refusal == Some(&Refusal::NotPermitted),
        (_, Requirement::Admin, _) => false,
        (_, Requirement::Observer, _) => matches!(refusal, Some(Refusal::NotObserver { .. })),
        // A request without a case is sent as an empty message.
        (_, Requirement::Role, _) => answer.is_ok() || refusal == Some(&Refusal::Malformed),
        (_, Requirement::Token, _) => refusal == Some(&Refusal::TokenInvalid),
        ("stranger", Requirement::User, _) => answer.as_ref().is_ok_and(|reply| !reply.contains(SECRET)),
        ("stranger" | "reader", _, By::Upload) => {
            refusal == Some(&Refusal::UploadGone) || user == "reader" && is_denied
        }
        ("stranger", _, By::Name) => is_denied,
        ("stranger", _, By::Bucket) => {
            is_denied || matches!(refusal, Some(Refusal::DirectoryGone | Refusal::Bucket(BucketRefusal::NoSuchBucket)))
        }
        ("stranger", ..) => {
            matches!(refusal, Some(Refusal::NotFound | Refusal::DirectoryGone))
                || answer.as_ref().is_ok_and(|reply| reply == "[]" || reply.contains("entry: None, rights: none"))
        }
        ("reader", Requirement::Write, _) | (_, Requirement::Manage, _) => is_denied,
        // Mirror requests may be refused, because the directory is not part of a mirror.
        _ => answer.is_ok() || matches!(refusal, Some(Refusal::Mirror(_))),
    }
}

/// Tests promises 140 and 141.
#[tokio::test]
async fn every_request_is_judged_by_the_rights_of_its_sender() {
    let cluster = Cluster::start(1, 2);
    let users =
        ["reader", "stranger", "removed", "writer"].map(|user| (user, TestPeer::new(&cluster, Role::Client, user)));
    let (admin, metadata) = (TestPeer::new(&cluster, Role::Admin, "root"), destination(&cluster, "metadata-1"));
    let storage_nodes = ["storage-1", "storage-2"].map(|node| destination(&cluster, node));
    let it = Fixture::new(&cluster, &admin, &users[3].1).await;
    cluster.run(&["snapshot", "create", SECRET, "s"]).succeeds();
    let found = admin.call(&metadata, &OpenEntry { target: name("secret/.snapshots/s").into() }).await.unwrap();
    let past = found.entry.unwrap().in_snapshot().unwrap();

    let mut wrong = Vec::new();
    for (user, peer) in &users {
        let session = peer.call(&metadata, &it.once(OpenSession { label: String::new() })).await.unwrap();
        if *user == "removed" {
            // Its connections are open. The leader refuses it at once, and a storage node after its next heartbeat.
            for node in &storage_nodes {
                peer.call(node, &DescribeNode {}).await.unwrap();
            }
            admin.call(&metadata, &it.once(RemoveUser { name: "removed".to_owned() })).await.unwrap();
            assert!(peer.call(&metadata, &ShowTime {}).await.is_err());
            for node in &storage_nodes {
                let refused = async {
                    while peer.call(node, &DescribeNode {}).await.is_ok() {
                        sleep(Duration::from_millis(50)).await;
                    }
                };
                timeout(TIMEOUT, refused).await.expect("the storage node refuses the user");
            }
        }
        let cases = cases(&it, user, session, past);
        let tables = [NAMESPACE, MEMBERSHIP, CHUNKS, REPLICAS, NODE];
        let rows = || tables.iter().flat_map(|table| table.rows.iter().map(|row| (table.service, row)));
        let mut judge = |row: &RequestRow, by, answer: Answer| {
            wrong.extend(
                (!is_right(user, row, by, &answer)).then(|| format!("{user}, {} by {by:?}: {answer:?}", row.name)),
            );
        };
        for Case { number, by, send } in &cases {
            let (_, row) = rows().find(|(service, row)| (*service, row.method) == *number).unwrap();
            judge(
                row,
                *by,
                send(peer, if number.0 == Service::Chunks { &storage_nodes[0] } else { &metadata }, None).await,
            );
        }
        for (service, row) in
            rows().filter(|(service, row)| cases.iter().all(|case| case.number != (*service, row.method)))
        {
            let needs_case = !matches!(row.requirement, Requirement::Role | Requirement::Observer | Requirement::Admin);
            assert!(!needs_case || !row.roles.contains(&Role::Client), "add a case for {}", row.name);
            let to = if service == Service::Replicas { &storage_nodes[1] } else { &metadata };
            let error = all_calls(service)[usize::from(row.method) - 1](peer, to).await;
            judge(row, By::Nothing, error.map_or(Ok(String::new()), Err));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
