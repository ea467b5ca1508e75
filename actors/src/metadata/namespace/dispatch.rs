//! Maps each request to its handler. A missing handler is a compile error.

use super::files::{feed, journal};
use super::identity::Sender;
use super::notification::NotificationServer;
use super::{NamespaceServer, PendingReply};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{AbandonJournal, EndJournal};
use dfs_core::wire::Request;
use dfs_core::wire::journal::OpenJournal;
use dfs_core::wire::metadata::*;
use dfs_core::wire::request::NAMESPACE;
use dfs_metadata::{self as meta, Caller};
use dfs_transport::endpoint::InboundRequest;
use futures_util::future::{FutureExt, TryFutureExt};
use std::future::ready;

/// Chooses the arm for the type of `$inbound`. In each arm, `$request` is the decoded request.
macro_rules! dispatch {
    ($inbound:ident as $request:ident: $($type:ty => $reply:expr,)+) => {{
        const _: () = assert!([$(<$type>::METHOD),+].len() == NAMESPACE.rows.len(), "a request has no arm");
        #[deny(unreachable_patterns)]
        #[allow(unused_variables, reason = "some requests have no fields")]
        match $inbound.method {
            $(<$type>::METHOD => start($inbound, |$request: $type| $reply),)+
            _ => Err(Refusal::UnknownMethod),
        }
    }};
}

/// Decodes a request, passes it to `handler`, and returns a future for the encoded reply.
fn start<'a, R: Request, F>(
    inbound: &InboundRequest,
    handler: impl FnOnce(R) -> F,
) -> Result<PendingReply<'a>, Refusal>
where
    F: Future<Output = Result<R::Reply, Refusal>> + Send + 'a,
{
    let encoder = inbound.exchange.encoder();
    let level = inbound.build.levels.newest;
    let request = inbound.decode()?;

    Ok(Box::pin(handler(request).map(move |reply| {
        encoder.encode(&reply.map_err(|refusal| meta::level_4::refusal_for(level, refusal))?)
    })))
}

impl NamespaceServer<'_> {
    /// Decodes a request from `client`, and returns the future that serves it.
    pub(super) fn start_reply<'a>(
        &'a self,
        inbound: &mut InboundRequest,
        client: &'a Caller,
    ) -> Result<PendingReply<'a>, Refusal> {
        self.node.repair.count_client_request();
        let reply = self.start_handler(inbound, client)?;
        let Some(envelope) = inbound.envelope.take() else { return Ok(reply) };

        let encoder = inbound.exchange.encoder();
        let holder_reply = self.files.serve_holder(*envelope, reply, client);
        Ok(Box::pin(holder_reply.map(move |reply| encoder.encode(&reply?))))
    }

    /// Returns the future of an unwrapped request's handler.
    fn start_handler<'a>(
        &'a self,
        inbound: &InboundRequest,
        client: &'a Caller,
    ) -> Result<PendingReply<'a>, Refusal> {
        let NamespaceServer { node, leader, files, identity, cluster } = self;
        let raft = &leader.raft;
        let deadline = inbound.deadline;
        let level = inbound.build.levels.newest;
        let sender = Sender { role: inbound.peer.role, key: inbound.key };
        let notifications = NotificationServer { node, leader };

        // The task that reclaims space also moves the trash.
        let hurry_trash = move |refusal: &Refusal| {
            if *refusal == Refusal::TrashMoving {
                node.freed.wake();
            }
        };

        dispatch! { inbound as request:
            // Files and directories.
            CreateBlob => files.create(request, client, deadline),
            CheckUpload => {
                let caller = client.clone();
                leader.read_on_leader(move |view| meta::check_upload(&meta::Access::of(view, &caller)?, &request))
            },
            AllocateGroup => files.allocate(request, client, deadline),
            Once<Commit> => files.commit(request, client, deadline),
            PrepareBlob => files.prepare(request, client, deadline),
            ResumeUpload => files.resume(request, client),
            LocateUpload => files.locate_upload(request, client),
            Once<MapUpload> => leader.write_if_space(request, client),
            AbortUpload => raft.write_for(client, request),
            LocateBlobs => files.locate_blobs(request, client),
            LocateGroups => files.locate(request, client),
            PermitRead => files.permit_read(request, client),
            OpenEntry => files.open(client, move |access| meta::open_entry(access, &request.target)),
            StatFile => leader.look_up(client, move |access| meta::stat(access, &request.target)),
            FindEntry => leader.look_up(client, move |access| meta::find_entry(access, &request.target)),
            ListFiles => leader.read(client, move |access| meta::list(access, &request)),
            ListLevel => leader.read(client, move |access| meta::list_level(access, &request)),
            ListUploads => leader.read(client, move |access| meta::list_uploads(access, &request)),
            ListExtents => files.list_extents(request, client),
            ListDeleted => files.list_deleted(request, client).inspect_err(hurry_trash),
            Once<DeleteFile> => raft.write_for(client, request),
            Once<DeleteFiles> => raft.write_for(client, request),
            Once<MoveName> => raft.write_for(client, request).inspect_err(hurry_trash),
            Once<ExchangeNames> => raft.write_for(client, request).inspect_err(hurry_trash),
            Once<MakeDirectory> => raft.write_for(client, request),
            Once<RemoveDirectory> => raft.write_for(client, request),
            Once<MakeLink> => raft.write_for(client, request).inspect_err(hurry_trash),
            Once<ReserveInodes> => raft.write_for(client, request),
            Once<SetAttributes> => raft.write_for(client, request),
            Once<TouchFiles> => raft.write_for(client, request),
            Once<Purge> => raft.write_for(client, request),

            // Sharing.
            Once<CreateShareLink> => identity.create_share_link(request, client),
            Once<RevokeShareLink> => raft.write_for(client, request),
            ListShareLinks => {
                let now = leader.now();
                leader.read(client, move |access| meta::list_share_links(access, &request, now))
            },
            ShowShareLink => {
                let now = leader.now();
                leader.look_up(client, move |access| meta::show_share_link(access, None, now))
            },
            ShowSharing => {
                let now = leader.now();
                leader.read(client, move |access| meta::show_sharing(access, &request, now))
            },
            FindPrincipal => leader.read(client, move |access| meta::find_principal(access, &request)),

            // The feed of changes.
            ReadFeed => leader.read(client, move |access| meta::read_feed(access, &request)),
            FollowFeed => feed::follow(files, request.0, client),
            Once<AddWatch> => leader.write_if_space(request, client),
            Once<RemoveWatch> => raft.write_for(client, request),
            ListWatches => leader.read(client, move |access| meta::list_watches(access, &request)),
            ReportOpenFiles => feed::report_open_files(files, request, client),

            // Snapshots.
            PrepareSnapshots => raft.write_for(client, request),
            Once<CreateSnapshot> => leader.write_if_space(request, client),
            Once<ImportSnapshot> => leader.write_if_space(request, client),
            Once<ChangeSnapshot> => async move {
                // Start the cleanup now: snapshot comparisons wait until a deleted snapshot's rows
                // are gone.
                raft.write_for(client, request).await.inspect(|()| node.freed.wake())
            },
            Once<SetSnapshotSchedule> => raft.write_for(client, request),
            ListRoots => leader.read(client, move |access| meta::list_roots(access, &request)),
            ListSnapshots => leader.read(client, move |access| meta::list_snapshots(access, &request)),
            DiffSnapshots => leader.read(client, move |access| meta::diff_snapshots(access, &request)),
            OpenInSnapshot => files.open_in_snapshot(request, client),
            ListInSnapshot => files.list_in_snapshot(request, client),

            // Mirrors.
            ReportWrites => cluster.mirrors.report_writes(request, client),
            ListWriters => cluster.mirrors.list_writers(request, client),
            Once<ChangeMirror> => cluster.mirrors.change_mirror(request, client),
            ShowMirror => cluster.mirrors.show_mirror(request, client),
            ReportMirror => cluster.mirrors.report_mirror(request, client),
            Once<RecordMirrorCopy> => raft.write_for(client, request),
            Once<TakeMirrorSnapshot> => leader.write_if_space(request, client),
            Once<AdvanceMirror> => async move { raft.write_for(client, request).await.inspect(|()| node.freed.wake()) },
            Once<SetMirroredFacts> => raft.write_for(client, request),
            DescribeSetup => leader.read(client, move |access| meta::describe_setup(access, &request)),
            ShowRecordedSetup => leader.read(client, move |access| meta::show_recorded_setup(access, request)),
            Once<RecordSetup> => raft.write_for(client, request),
            Once<RecordPrepared> => raft.write_for(client, request),
            TraceInode => leader.read(client, move |access| meta::trace_inode(access, request)),
            Once<RecordOriginals> => raft.write_for(client, request),
            ListMarkedCopies => leader.read(client, move |access| meta::list_marked_copies(access, request)),
            ListDeletedSettings => leader.read(client, move |access| meta::list_deleted_settings(access, &request)),

            // Sessions and locks.
            Once<OpenSession> => raft.write_for(client, request),
            RenewSession => files.renew(request, client),
            ResumeSession => files.resume_session(request, client),
            EndSession => files.end_session(request.session, client),
            CacheClaim => files.cache_claim(request, client),
            DropUnusedClaims => raft.write_for(client, request),
            SetClaim => files.set_claim(request, client),
            Once<LockName> => files.lock_name(request, client),
            FindNameLocks => files.find_name_locks(request, client),
            FindConflict => files.find_conflict(request, client),
            FindUnlinked => leader.read(client, move |access| meta::find_unlinked(access, &request)),
            FindUnchanged => leader.read(client, move |access| meta::find_unchanged(access, &request)),
            ListSessions => leader.read(client, move |access| meta::list_sessions(access, &request)),
            ListClaims => leader.read(client, move |access| meta::list_claims(access, &request)),

            // Read leases.
            StartLeases => files.start_leases(request, client),
            RenewLeases => files.renew_leases(request, client),
            EndLeases => files.end_leases(request, client),
            ReadLeased => files.read_leased(request, client),

            // Delegations.
            ChangeBatch => files.apply_batch(request, client, deadline).map_ok(move |result| result.for_level(level)),
            ListDelegations => leader.read(client, move |access| meta::list_delegations(access, &request)),
            Once<ReportStoppedQueue> => raft.write_for(client, request),

            // Journals.
            Once<OpenJournal> => journal::open(files, request, client, deadline),
            EndJournal => journal::end(files, request, client),
            Once<AbandonJournal> => raft.write_for(client, request),

            // Redundancy, references and space.
            Once<SetReplication> => raft.write_for(client, request).map_ok(|changed| changed.after),
            Once<SetReferenceCopies> => raft.write_for(client, request).map_ok(|changed| changed.after),
            ShowReplication => leader.read(client, move |access| meta::show_replication(access, &request.target)),
            Once<SetClass> => raft.write_for(client, request),
            ApplyClass => raft.write_for(client, request).inspect_ok(|_| node.repair.classes_changed()),
            ShowClass => leader.read(client, move |access| meta::show_class(access, &request.target)),
            ListReferences => leader.read(client, move |access| meta::list_references(access, &request)),
            ListKeptBlobs => leader.read(client, move |access| meta::list_kept_blobs(access, &request)),
            FindReferences => leader.read(client, move |access| meta::find_references(access, &request)),
            LocateOpenBlob => files.locate_open(request, client),
            Once<Abandon> => files.abandon(request, client, deadline),
            Once<SetQuota> => raft.write_for(client, request).map_ok(|changed| {
                // The cluster's first quota needs a limit for overdrafts.
                node.freed.wake();
                changed.after
            }),
            ShowUsage => leader.read(client, move |access| meta::show_usage(access, &request)),
            ListUsage => leader.read(client, move |access| meta::list_usage(access, &request)),
            ListOuterLinks => leader.read(client, move |access| meta::list_outer_links(access, &request)),
            ListQuotas => leader.read(client, move |access| meta::list_quotas(access, &request)),
            CheckUsage => leader.read(client, move |access| meta::check_usage(access, &request)),
            ShowSpace => files.survey.space(request, client, deadline),

            // The cluster.
            WhoLeads => ready(Ok(raft.leadership())),
            ListNodes => cluster.nodes(request, deadline),
            ClusterStatus => cluster.overview(deadline).map_ok(move |summary| summary.shown_to(client.is_privileged()).for_level(level)),
            ListGateways => cluster.gateway_addresses(),
            NodeHistory => cluster.history(request, deadline),
            ShowTime => raft.catch_up_time().and_then(|()| {
                raft.look_up(|view| Ok::<_, meta::StateError>(ShownTime { time: meta::time(view)?, level: meta::format_level(view)?.into() }))
            }),
            ShowService => cluster.service_level(deadline),
            ShowSettings => cluster.settings(),
            Once<EditSetting> => cluster.edit_setting(request, client),
            Once<ChangeSettings> => raft.write_for(client, request),
            ListEvents => leader.read(client, move |access| meta::events(access, request.first, level)),
            FindReceipts => raft.read(move |view| meta::find_receipts(view, &request)),
            ExplainChunks => cluster.explain(request, deadline),
            FindLostFiles => files.find_lost_files(request, client, deadline),
            ListDegradedFiles => cluster.degraded_files(client, deadline),
            CountCopies => cluster.count_copies(request, client, deadline),
            AssessCopies => cluster.assess_copies(request, client, deadline),
            SurveyCoding => cluster.survey_coding(request),
            DiscardUnknown => cluster.discard_unknown(request, client),
            ReadBackup => cluster.read_backup(request, inbound.peer.clone()),
            TakeSnapshot => cluster.take_snapshot(request),
            Once<RaiseLevel> => cluster.raise_level(request, client),
            ListNarrowings => raft.read(move |view| meta::level_4::list_narrowings(view, &request)),
            Once<SetNodeMode> => cluster.set_node_mode(request, sender, client),
            ExcuseMembers => raft.write_for(client, request),
            Once<AddMetadataNode> => cluster.add_metadata_node(request, sender, client),
            Once<RemoveMetadataNode> => cluster.remove_metadata_node(request, sender, client),

            // Users and grants.
            Once<AddUser> => identity.add_user(request, client),
            Once<ClearHome> => raft.write_for(client, request),
            Once<ChangeUser> => raft.write_for(client, request),
            Once<RemoveUser> => raft.write_for(client, request),
            Once<SetMembership> => identity.set_membership(request, client),
            Once<SetBucketLimit> => raft.write_for(client, request),
            Once<SetNote> => raft.write_for(client, request),
            Once<ChangeGrant> => async move { raft.write_for(client, leader.narrow(request, level).await?).await },
            WhoAmI => leader.look_up(client, meta::who_am_i),
            ShowUser => leader.look_up(client, move |access| meta::show_user(access, &request.name)),
            ListUsers => leader.read(client, move |access| meta::list_users(access, &request)),
            ListGrants => leader.read(client, move |access| meta::list_grants(access, &request)),
            ShowGrants => leader.read(client, move |access| meta::show_grants(access, &request)),
            ListAccess => leader.read(client, move |access| meta::list_access(access, &request)),
            ShowAccess => leader.read(client, move |access| meta::show_access(access, &request)),

            // Buckets and objects. The data of objects and parts arrives through an ordinary
            // `Commit`.
            Once<CreateBucket> => async move {
                files.create_bucket(leader.narrow(request, level).await?, client).await
            },
            Once<RemoveBucket> => notifications.remove_bucket(request, client),
            Once<SetBucketOwner> => raft.write_for(client, request),
            Once<ChangeBucket> => async move { raft.write_for(client, leader.narrow(request, level).await?).await },
            AcceptBucket => raft.write_for(client, request),
            Once<SetBucketMode> => raft.write_for(client, request),
            Once<ImportChange> => raft.write_for(client, request),
            Once<SetBucketEcho> => raft.write_for(client, request),
            FindBucket => leader.look_up(client, move |access| meta::find_bucket(access, &request)),
            ShowBucket => leader.read(client, move |access| meta::show_bucket(access, &request)),
            ListBuckets => leader.read(client, move |access| meta::list_buckets(access, &request)),
            OpenObject => files.open_object(request, client),
            ShowPublicRights => leader.look_up(client, move |access| meta::show_public_rights(access, &request)),
            ListObjects => leader.read(client, move |access| meta::list_objects(access, &request)),
            ListVersions => leader.read(client, move |access| meta::list_versions(access, &request)),
            ListMultiparts => leader.read(client, move |access| meta::list_multiparts(access, &request)),
            ListParts => leader.read(client, move |access| meta::list_parts(access, &request)),
            SignMultipart => raft.look_up(move |view| meta::sign_multipart(view, request)),
            Once<PutDirectory> => leader.write_if_space(request, client),
            Once<CreateMultipart> => leader.write_if_space(request, client),
            Once<DeleteObjects> => raft.write_for(client, request),
            Once<ChangeObject> => raft.write_for(client, request),
            Once<CompleteMultipart> => raft.write_for(client, request),
            Once<AbortMultipart> => raft.write_for(client, request),

            // Access keys.
            Once<CreateAccessKey> => identity.create_access_key(request, client),
            Once<RevokeAccessKey> => raft.write_for(client, request),
            ListAccessKeys => leader.read(client, move |access| meta::list_access_keys(access, &request)),
            ReportOverload => ready(cluster.report_overload(&request, &inbound.peer.name)),
            FetchAccessKey => {
                let now = leader.now();
                raft.look_up(move |view| meta::fetch_access_key(view, &request, now))
            },
            ExportKeySecret => identity.export_secret(client),
            Once<ImportKeySecret> => raft.write_for(client, request),

            // Temporary keys and sign-on.
            AssumeRole => identity.assume_role(request, client),
            AssumeWebIdentity => identity.assume_web_identity(request, client),
            Once<SetProvider> => identity.set_provider(request, client),
            Once<ConfigureProvider> => identity.configure_provider(request, client),
            Once<RemoveProvider> => identity.remove_provider(request, client),
            ListProviders => leader.read(client, meta::list_providers),
            Once<BindUser> => raft.write_for(client, request),

            // Targets and notifications.
            Once<AddTarget> => notifications.add_target(request, client),
            Once<RemoveTarget> => raft.write_for(client, request).inspect_ok(|_| node.deliveries.edits.send_replace(())),
            TestTarget => notifications.test_target(request, client),
            ListTargets => notifications.list_targets(client),
            Once<ChangeNotifications> => notifications.change(request, client),
            ShowNotifications => leader.read(client, move |access| meta::show_notifications(access, &request)),

            // The console.
            Once<SetPassword> => raft.write_for(client, request),
            ListConsoleProviders => identity.console_providers(),
            FindAuthorization => identity.find_authorization(request),
            SignIn => identity.open_console_session(request),
            SignOut => identity.close_console_session(client),
            GatewayRequests => ready(cluster.report_requests(request, &inbound.peer.name)),
            ListGatewayRequests => ready(cluster.gateway_requests()),

            // Machines, certificates and revocations.
            Invite => identity.invite(request, sender, client),
            ListInvitations => identity.invitations(),
            RevokeInvitation => raft.write_for(client, request),
            Join => identity.join(request, sender),
            ReportHost => cluster.report_host(request, None, sender, deadline),
            ReportLocatedHost => cluster.report_host(request.report, Some([request.zone, request.rack]), sender, deadline),
            ProbePorts => identity.probe(request, sender),
            RenewCertificate => identity.renew_certificate(request, sender),
            Once<SetIssuer> => identity.set_issuer(request, client),
            RevokeIssuers => identity.revoke_issuers(request, client),
            ListIssuers => raft.read(|view| meta::issuers(view)),
            ListHolders => raft.read(move |view| meta::holders(view, request.after)),
            Once<RemoveHost> => identity.remove_host(request, sender, client),
            Once<RevokeKey> => identity.revoke_key(request, client, sender.key),
            ListRevocations => identity.list_revocations(request, inbound.build.levels.newest),
            ListCredentials => identity.list_credentials(request, client),
            ShowAdmission => raft.read(|view| meta::admission_waits(view)),
            Once<AdmitKey> => raft.write_for(client, request),
            SkipRevocationLists => raft.write_for(client, request),
            ConfirmRecovery => raft.write_for(client, request),
            SetKeyHost => raft.write_for(client, request),

            // These requests wrap another one, and are unwrapped or forwarded before they get here.
            ForwardRequest => ready(Err(Refusal::Malformed)),
            ServeForwarded => ready(Err(Refusal::Malformed)),
            ServeSigned => ready(Err(Refusal::Malformed)),
            ServeHolder => ready(Err(Refusal::Malformed)),
        }
    }
}
