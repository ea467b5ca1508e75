//! Maps each request to its handler. A missing handler is a compile error.

use super::NamespaceServer;
use super::joining::Sender;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::time::Timestamp;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::*;
use dfs_core::wire::request::NAMESPACE;
use dfs_metadata::{self as meta, Caller};
use dfs_transport::encoded::EncodedMessage;
use dfs_transport::endpoint::InboundRequest;
use futures_util::future::{BoxFuture, FutureExt, TryFutureExt};
use std::future::ready;

/// A future that produces the encoded reply to one request.
pub(super) type PendingReply<'a> = BoxFuture<'a, Result<EncodedMessage, Refusal>>;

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

impl NamespaceServer {
    /// Decodes a request from `client`, and returns the future that serves it.
    pub(super) fn start_reply<'a>(
        &'a self,
        inbound: &mut InboundRequest,
        client: &'a Caller,
    ) -> Result<PendingReply<'a>, Refusal> {
        self.repair.count_client_request();
        let reply = self.start_handler(inbound, client)?;
        let Some(envelope) = inbound.envelope.take() else { return Ok(reply) };

        let encoder = inbound.exchange.encoder();
        let holder_reply = self.serve_holder(*envelope, reply, client);
        Ok(Box::pin(holder_reply.map(move |reply| encoder.encode(&reply?))))
    }

    /// Returns the future of an unwrapped request's handler.
    fn start_handler<'a>(
        &'a self,
        inbound: &InboundRequest,
        client: &'a Caller,
    ) -> Result<PendingReply<'a>, Refusal> {
        let raft = &self.raft;
        let deadline = inbound.deadline;
        let level = inbound.build.levels.newest;
        let sender = Sender { role: inbound.peer.role, key: inbound.key };

        dispatch! { inbound as request:
            // Files and directories.
            CreateBlob => self.create(request, client, deadline),
            CheckUpload => {
                let caller = client.clone();
                self.read_on_leader(move |view| meta::Access::of(view, &caller)?.check_upload(&request))
            },
            AllocateGroup => self.allocate(request, client, deadline),
            Once<Commit> => self.commit(request, client, deadline),
            PrepareBlob => self.prepare(request, client, deadline),
            ResumeUpload => self.resume(request, client),
            LocateUpload => self.locate_upload(request, client),
            Once<MapUpload> => async move {
                self.check_space_for(request.key).await?;
                raft.write_for(client, request).await
            },
            AbortUpload => raft.write_for(client, request),
            LocateBlobs => self.locate_blobs(request, client),
            LocateGroups => self.locate(request, client),
            PermitRead => self.permit_read(request, client),
            OpenEntry => self.open(client, move |access| access.open_entry(&request.target)),
            StatFile => self.look_up(client, move |access| access.stat(&request.target)),
            FindEntry => self.look_up(client, move |access| access.find_entry(&request.target)),
            ListFiles => self.read(client, move |access| access.list(&request)),
            ListLevel => self.read(client, move |access| access.list_level(&request)),
            ListUploads => self.read(client, move |access| access.list_uploads(&request)),
            ListExtents => self.list_extents(request, client),
            ListDeleted => self.list_deleted(request, client),
            Once<DeleteFile> => raft.write_for(client, request),
            Once<DeleteFiles> => raft.write_for(client, request),
            Once<MoveName> => raft.write_for(client, request),
            Once<ExchangeNames> => raft.write_for(client, request),
            Once<MakeDirectory> => raft.write_for(client, request),
            Once<RemoveDirectory> => raft.write_for(client, request),
            Once<MakeLink> => raft.write_for(client, request),
            Once<ReserveInodes> => raft.write_for(client, request),
            Once<SetAttributes> => raft.write_for(client, request),
            Once<TouchFiles> => raft.write_for(client, request),
            Once<Purge> => raft.write_for(client, request),

            // Snapshots.
            PrepareSnapshots => raft.write_for(client, request),
            Once<CreateSnapshot> => async move {
                self.check_space_for(request.key).await?;
                raft.write_for(client, request).await
            },
            Once<ChangeSnapshot> => async move {
                // Start the cleanup now: snapshot comparisons wait until a deleted snapshot's rows
                // are gone.
                raft.write_for(client, request).await.inspect(|()| self.freed.wake())
            },
            Once<SetSnapshotSchedule> => raft.write_for(client, request),
            ListRoots => self.read(client, move |access| access.list_roots(&request)),
            ListSnapshots => self.read(client, move |access| access.list_snapshots(&request)),
            DiffSnapshots => self.read(client, move |access| access.diff_snapshots(&request)),
            OpenInSnapshot => self.open_in_snapshot(request, client),
            ListInSnapshot => self.list_in_snapshot(request, client),

            // Mirrors.
            ReportWrites => self.report_writes(request, client),
            ListWriters => self.list_writers(request, client),
            Once<ChangeMirror> => self.change_mirror(request, client),
            ShowMirror => self.show_mirror(request, client),
            ReportMirror => self.report_mirror(request, client),
            Once<RecordMirrorCopy> => raft.write_for(client, request),
            Once<TakeMirrorSnapshot> => async move {
                self.check_space_for(request.key).await?;
                raft.write_for(client, request).await
            },
            Once<AdvanceMirror> => async move { raft.write_for(client, request).await.inspect(|()| self.freed.wake()) },
            Once<SetMirroredFacts> => raft.write_for(client, request),
            DescribeSetup => self.read(client, move |access| access.describe_setup(&request)),
            ShowRecordedSetup => self.read(client, move |access| access.show_recorded_setup(request)),
            Once<RecordSetup> => raft.write_for(client, request),
            Once<RecordPrepared> => raft.write_for(client, request),
            TraceInode => self.read(client, move |access| access.trace_inode(request)),
            Once<RecordOriginals> => raft.write_for(client, request),
            ListMarkedCopies => self.read(client, move |access| access.list_marked_copies(request)),
            ListDeletedSettings => self.read(client, move |access| access.list_deleted_settings(&request)),

            // Sessions and locks.
            Once<OpenSession> => raft.write_for(client, request),
            RenewSession => self.renew(request, client),
            ResumeSession => self.resume_session(request, client),
            EndSession => self.end_session(request.session, client),
            CacheClaim => self.cache_claim(request, client),
            DropUnusedClaims => raft.write_for(client, request),
            SetClaim => self.set_claim(request, client),
            FindConflict => self.find_conflict(request, client),
            FindUnlinked => self.read(client, move |access| access.find_unlinked(&request)),
            FindUnchanged => self.read(client, move |access| access.find_unchanged(&request)),
            ListSessions => self.read(client, move |access| access.list_sessions(&request)),
            ListClaims => self.read(client, move |access| access.list_claims(&request)),

            // Read leases.
            StartLeases => self.start_leases(request, client),
            RenewLeases => self.renew_leases(request, client),
            EndLeases => self.end_leases(request, client),
            ReadLeased => self.read_leased(request, client),

            // Delegations.
            ChangeBatch => self.apply_batch(request, client, deadline).map_ok(move |result| result.for_level(level)),
            ListDelegations => self.read(client, move |access| access.list_delegations(&request)),
            Once<ReportStoppedQueue> => raft.write_for(client, request),

            // Redundancy, references and space.
            Once<SetReplication> => raft.write_for(client, request).map_ok(|changed| changed.after),
            Once<SetReferenceCopies> => raft.write_for(client, request).map_ok(|changed| changed.after),
            ShowReplication => self.read(client, move |access| access.show_replication(&request.target)),
            Once<SetClass> => raft.write_for(client, request),
            ApplyClass => raft.write_for(client, request).inspect_ok(|_| self.repair.classes_changed()),
            ShowClass => self.read(client, move |access| access.show_class(&request.target)),
            ListReferences => self.read(client, move |access| access.list_references(&request)),
            ListKeptBlobs => self.read(client, move |access| access.list_kept_blobs(&request)),
            FindReferences => self.read(client, move |access| access.find_references(&request)),
            LocateOpenBlob => self.locate_open(request, client),
            Once<Abandon> => self.abandon(request, client, deadline),
            Once<SetQuota> => raft.write_for(client, request).map_ok(|changed| {
                // The cluster's first quota needs a limit for overdrafts.
                self.freed.wake();
                changed.after
            }),
            ShowUsage => self.read(client, move |access| access.show_usage(&request)),
            ListUsage => self.read(client, move |access| access.list_usage(&request)),
            ListQuotas => self.read(client, move |access| access.list_quotas(&request)),
            CheckUsage => self.read(client, move |access| access.check_usage(&request)),
            ShowSpace => self.space(request, client, deadline),

            // The cluster.
            WhoLeads => ready(Ok(raft.leadership())),
            ListNodes => self.nodes(request, deadline),
            ClusterStatus => self.overview(deadline).map_ok(move |summary| summary.shown_to(client.is_privileged()).for_level(level)),
            ListGateways => self.gateway_addresses(),
            NodeHistory => self.history(request, deadline),
            ShowTime => raft.catch_up_time().and_then(|()| {
                raft.look_up(|view| Ok::<_, meta::StateError>(ShownTime { time: meta::time(view)?, level: meta::format_level(view)?.into() }))
            }),
            ShowService => self.service_level(deadline),
            ShowSettings => self.settings(),
            Once<EditSetting> => self.edit_setting(request, client),
            Once<ChangeSettings> => raft.write_for(client, request),
            ListEvents => self.read(client, move |access| access.events(request.first, level)),
            FindReceipts => raft.read(move |view| meta::find_receipts(view, &request)),
            ExplainChunks => self.explain(request, deadline),
            FindLostFiles => self.find_lost_files(request, client, deadline),
            ListDegradedFiles => self.degraded_files(client, deadline),
            CountCopies => self.count_copies(request, client, deadline),
            AssessCopies => self.assess_copies(request, client, deadline),
            SurveyCoding => self.survey_coding(request),
            DiscardUnknown => self.discard_unknown(request, client),
            ReadBackup => self.read_backup(request, inbound.peer.clone()),
            TakeSnapshot => self.take_snapshot(request),
            Once<RaiseLevel> => self.raise_level(request, client),
            ListNarrowings => self.raft.read(move |view| meta::level_4::list_narrowings(view, &request)),
            Once<SetNodeMode> => self.set_node_mode(request, sender, client),
            ExcuseMembers => raft.write_for(client, request),
            Once<AddMetadataNode> => self.add_metadata_node(request, sender, client),
            Once<RemoveMetadataNode> => self.remove_metadata_node(request, sender, client),

            // Users and grants.
            Once<AddUser> => raft.write_for(client, request).map_ok(drop),
            Once<ClearHome> => raft.write_for(client, request),
            Once<ChangeUser> => raft.write_for(client, request),
            Once<RemoveUser> => raft.write_for(client, request),
            Once<SetMembership> => raft.write_for(client, request),
            Once<SetBucketLimit> => raft.write_for(client, request),
            Once<SetNote> => raft.write_for(client, request),
            Once<ChangeGrant> => async move { raft.write_for(client, self.narrow(request, level).await?).await },
            WhoAmI => self.look_up(client, |access| access.who_am_i()),
            ShowUser => self.look_up(client, move |access| access.show_user(&request.name)),
            ListUsers => self.read(client, move |access| access.list_users(&request)),
            ListGrants => self.read(client, move |access| access.list_grants(&request)),
            ShowGrants => self.read(client, move |access| access.show_grants(&request)),
            ListAccess => self.read(client, move |access| access.list_access(&request)),
            ShowAccess => self.read(client, move |access| access.show_access(&request)),

            // Buckets and objects. The data of objects and parts arrives through an ordinary
            // `Commit`.
            Once<CreateBucket> => async move {
                self.create_bucket(self.narrow(request, level).await?, client).await
            },
            Once<RemoveBucket> => raft.write_for(client, request),
            Once<SetBucketOwner> => raft.write_for(client, request),
            Once<ChangeBucket> => async move { raft.write_for(client, self.narrow(request, level).await?).await },
            AcceptBucket => raft.write_for(client, request),
            Once<SetBucketMode> => raft.write_for(client, request),
            FindBucket => self.look_up(client, move |access| access.find_bucket(&request)),
            ShowBucket => self.read(client, move |access| access.show_bucket(&request)),
            ListBuckets => self.read(client, move |access| access.list_buckets(&request)),
            OpenObject => self.open_object(request, client),
            ShowPublicRights => self.look_up(client, move |access| access.show_public_rights(&request)),
            ListObjects => self.read(client, move |access| access.list_objects(&request)),
            ListVersions => self.read(client, move |access| access.list_versions(&request)),
            ListMultiparts => self.read(client, move |access| access.list_multiparts(&request)),
            ListParts => self.read(client, move |access| access.list_parts(&request)),
            SignMultipart => raft.look_up(move |view| meta::sign_multipart(view, request)),
            Once<PutDirectory> => self.write_if_space(request, client),
            Once<CreateMultipart> => self.write_if_space(request, client),
            Once<DeleteObjects> => raft.write_for(client, request),
            Once<ChangeObject> => raft.write_for(client, request),
            Once<CompleteMultipart> => raft.write_for(client, request),
            Once<AbortMultipart> => raft.write_for(client, request),

            // Access keys.
            Once<CreateAccessKey> => self.create_access_key(request, client),
            Once<RevokeAccessKey> => raft.write_for(client, request),
            ListAccessKeys => self.read(client, move |access| access.list_access_keys(&request)),
            ReportOverload => ready(self.report_overload(&request, &inbound.peer.name)),
            FetchAccessKey => {
                let now = self.now();
                raft.look_up(move |view| meta::fetch_key(view, &request, now))
            },
            ExportKeySecret => self.export_secret(client),
            Once<ImportKeySecret> => raft.write_for(client, request),

            // Temporary keys and sign-on.
            AssumeRole => self.assume_role(request, client),
            AssumeWebIdentity => self.assume_web_identity(request, client),
            Once<SetProvider> => self.set_provider(request, client),
            Once<RemoveProvider> => self.remove_provider(request, client),
            ListProviders => self.read(client, |access| access.list_providers()),
            Once<BindUser> => raft.write_for(client, request),

            // The console.
            Once<SetPassword> => raft.write_for(client, request),
            ListConsoleProviders => self.console_providers(),
            FindAuthorization => self.find_authorization(request),
            SignIn => self.open_console_session(request),
            SignOut => self.close_console_session(client),
            GatewayRequests => ready(self.report_requests(request, &inbound.peer.name)),
            ListGatewayRequests => ready(self.gateway_requests()),

            // Machines, certificates and revocations.
            Invite => self.invite(request, sender, client),
            ListInvitations => self.invitations(),
            RevokeInvitation => raft.write_for(client, request),
            Join => self.join(request, sender),
            ReportHost => self.report_host(request, sender, deadline),
            ProbePorts => self.probe(request, sender),
            RenewCertificate => self.renew_certificate(request, sender),
            Once<SetIssuer> => self.set_issuer(request, client),
            RevokeIssuers => self.revoke_issuers(request, client),
            ListIssuers => raft.read(|view| meta::issuers(view)),
            ListHolders => raft.read(move |view| meta::holders(view, request.after)),
            Once<RemoveHost> => self.remove_host(request, sender, client),
            Once<RevokeKey> => self.revoke_key(request, client, sender.key),
            ListRevocations => self.list_revocations(request, inbound.build.levels.newest),
            ListCredentials => self.list_credentials(request, client),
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

    /// Returns a page of the trash.
    async fn list_deleted(
        &self,
        request: ListDeleted,
        client: &Caller,
    ) -> Result<DeletedPage, Refusal> {
        let now = Timestamp { cluster: self.raft.cluster_time(), wall: self.now() };
        self.read(client, move |access| access.list_deleted(now, &request)).await
    }

    async fn list_credentials(
        &self,
        request: ListCredentials,
        client: &Caller,
    ) -> Result<Vec<CredentialInfo>, Refusal> {
        let now = self.now();
        self.read(client, move |access| access.list_credentials(&request, now)).await
    }
}
