//! Sends every type of request as a gateway: on its own behalf, and for each kind of S3 user.

use super::*;
use dfs_core::types::position::LeaderTime;
use dfs_core::wire;
use serde_json::Value;
use std::fs;

/// Returns true if `answer` is correct for a request that the gateway sent for `sender`.
///
/// The sender `none` is the gateway itself, and `outdated` is an access key with the wrong salt.
fn is_expected(sender: &str, row: &RequestRow, by: By, answer: &Answer) -> bool {
    let refusal = if let Err(CallError::Refused(refusal)) = answer { Some(refusal) } else { None };
    let is_denied = matches!(refusal, Some(Refusal::AccessDenied { .. })) || is_one_denied(answer);
    let is_hidden = matches!(
        refusal,
        Some(
            Refusal::NotFound
                | Refusal::DirectoryGone
                | Refusal::UploadGone
                | Refusal::Bucket(BucketRefusal::NoSuchBucket)
        )
    );

    match (sender, row.name, row.requirement) {
        // The first matching rule applies. `is_hidden` means that the target appears not to exist.
        _ if !row.roles.contains(&Role::Gateway) => refusal == Some(&Refusal::NotPermitted),
        // The tokens belong to the admin. They are invalid for the gateway, although it has the
        // same name.
        (_, _, Requirement::Token) => refusal == Some(&Refusal::TokenInvalid),
        // A gateway needs the settings to choose the size of chunks.
        (_, "who_leads" | "show_settings", _) => answer.is_ok(),
        ("revoked" | "outdated", ..) => refusal == Some(&BucketRefusal::NoSuchAccessKey.into()),
        (_, "show_time" | "show_service" | "who_am_i", _) => answer.is_ok(),
        ("none" | "anonymous", "create_bucket", _) => refusal.is_some(),
        // One of the writer's limited keys, whose scope lacks the new bucket.
        ("stranger" | "reader", "create_bucket", _) if matches!(refusal, Some(Refusal::AccessDenied { user, .. }) if &**user == "writer") => {
            true
        }
        ("none" | "anonymous", "list_buckets", _) => is_denied || answer.as_deref() == Ok("[]"),
        ("none", ..) => is_denied || is_hidden,
        (_, "find_bucket", _) => answer.is_ok(),
        ("reader" | "writer", "list_buckets", _) => {
            answer.as_ref().is_ok_and(|reply| reply.contains(SECRET))
        }
        (_, _, Requirement::User) => answer.as_ref().is_ok_and(|reply| !reply.contains(SECRET)),
        ("anonymous" | "stranger" | "root", ..) | ("reader", _, Requirement::Write) => {
            is_denied || is_hidden
        }
        // A signed upload must start its path at a bucket, and not at the root.
        (_, "create_blob" | "prepare_blob" | "check_upload", _) if by == By::Name => {
            refusal == Some(&BucketRefusal::NoSuchBucket.into())
        }
        (_, _, Requirement::Manage) => is_denied,
        _ => answer.is_ok(),
    }
}

/// The gateway and one key's user are both called `root`, but must not get that admin's rights.
#[tokio::test]
async fn a_gateway_has_only_the_rights_of_the_key_that_it_names() {
    let cluster = Cluster::start(1, 2);
    let settings = cluster.settings_file("metadata-1");
    let audit = cluster.path().join("audit.jsonl");
    fs::write(
        &settings,
        format!("audit_log = {audit:?}\n{}", fs::read_to_string(&settings).unwrap()),
    )
    .unwrap();
    cluster.launcher(&["restart", "metadata-1"]).succeeds();

    let admin = TestPeer::new(&cluster, Role::Admin, "root");
    let metadata = destination(&cluster, "metadata-1");
    let fixture =
        Fixture::new(&cluster, &admin, &TestPeer::new(&cluster, Role::Client, "writer")).await;
    let gateway = TestPeer::new(&cluster, Role::Gateway, "root");
    let storage = destination(&cluster, "storage-1");

    let limited_key = async |user: &str, scope| {
        let id = AccessKeyId::from_random(fixture.number());
        let limits = KeyLimits { lifetime: None, scope };
        let create = CreateAccessKey { id, user: Some(user.to_owned()), imported: None, limits };
        admin.call(&metadata, &fixture.once(create)).await.unwrap().info
    };
    let new_key = async |user: &str| limited_key(user, None).await;
    let writer_within = async |path: &str, rights: &str| {
        let scope = KeyScope(vec![ScopeEntry::new(path, rights.parse().unwrap())]);
        Some(limited_key("writer", Some(scope)).await.signer())
    };
    let writer_key = new_key("writer").await;
    let revoked_key = new_key("writer").await;
    admin
        .call(&metadata, &fixture.once(RevokeAccessKey { id: revoked_key.id.clone() }))
        .await
        .unwrap();
    let senders = [
        ("none", None),
        ("anonymous", Some(Signer::Anonymous)),
        ("revoked", Some(revoked_key.signer())),
        ("outdated", Some(Signer::Key(writer_key.id.clone(), writer_key.salt ^ 1))),
        ("stranger", Some(new_key("stranger").await.signer())),
        ("root", Some(new_key("root").await.signer())),
        ("reader", Some(new_key("reader").await.signer())),
        // A scope makes the writer a stranger or a reader.
        ("stranger", writer_within("elsewhere/", "all").await),
        ("reader", writer_within("secret/", "list,read").await),
        ("writer", Some(writer_key.signer())),
    ];

    let mut wrong_answers = Vec::new();
    for (sender, signer) in senders {
        for Case { service, method, by, send } in
            cases(&fixture, sender, SessionId(1), fixture.file.revision())
        {
            let table = [NAMESPACE, CHUNKS, NODE]
                .into_iter()
                .find(|table| table.service == service)
                .unwrap();
            let row = table.rows.iter().find(|row| row.method == method).unwrap();
            let node = if service == Service::Chunks { &storage } else { &metadata };
            let signer = if service == Service::Namespace { signer.clone() } else { None };

            let answer = send(&gateway, node, signer).await;
            if !is_expected(sender, row, by, &answer) {
                wrong_answers.push(format!("{sender}, {} by {by:?}: {answer:?}", row.name));
            }
        }
    }
    assert!(wrong_answers.is_empty(), "{}", wrong_answers.join("\n"));

    // A signed request cannot wrap a request that is reserved for other roles, or for the gateway
    // itself.
    let fetch = FetchAccessKey::Stored(writer_key.id.clone());
    let signed = |request| ServeSigned { signer: writer_key.signer(), seen: None, request };
    for row in NAMESPACE.rows.iter().filter(|row| !row.roles.contains(&Role::Gateway)) {
        let request =
            signed(ForwardRequest { method: row.method, version: 1, message: wire::encode(&()) });
        assert_eq!(
            gateway.call(&metadata, &request).await,
            Err(Refusal::NotPermitted.into()),
            "{}",
            row.name
        );
    }
    let time = ForwardRequest::new(&ShowTime {});
    for inner in [
        ForwardRequest::new(&fetch),
        ForwardRequest::new(&time),
        ForwardRequest::new(&signed(time.clone())),
    ] {
        assert_eq!(gateway.call(&metadata, &signed(inner)).await, Err(Refusal::Malformed.into()));
    }

    // The leader runs a change only if it carries a recent reading of the leader's clock. Retry
    // with the reading from the refusal.
    let awaited = |seen, inner| ServeSigned { seen: Some(seen), ..signed(inner) };
    let remove = ForwardRequest::new(
        &fixture
            .once(RemoveBucket { bucket: dfs_core::types::id::InodeId::ROOT, keeps_files: false }),
    );
    let mut answers =
        vec![gateway.call(&metadata, &awaited(LeaderTime::default(), remove.clone())).await];
    while answers.len() < 10
        && let Some(&Err(CallError::Refused(Refusal::Late { now }))) = answers.last()
    {
        answers.push(gateway.call(&metadata, &awaited(now, remove.clone())).await);
    }
    assert!(answers.len() > 1, "{answers:?}");
    assert_eq!(answers.pop(), Some(Err(Refusal::from(BucketRefusal::NoSuchBucket).into())));

    // The gateway can fetch the secret of a valid key, but not of a revoked one.
    let AccessKey { info, secret, .. } = gateway.call(&metadata, &fetch).await.unwrap();
    assert_eq!(info, writer_key);
    let answer = gateway.call(&metadata, &FetchAccessKey::Stored(revoked_key.id)).await;
    assert_eq!(answer, Err(Refusal::from(BucketRefusal::NoSuchAccessKey).into()));

    // The audit log names the user of a key.
    let has_line = |outcome: &str| {
        let log = fs::read_to_string(&audit).unwrap();
        log.lines().filter_map(|line| line.parse::<Value>().ok()).any(|line| {
            line["user"] == "writer"
                && line["access_key"] == writer_key.id.as_str()
                && line["outcome"] == outcome
                && (outcome == "done" || line["gateway"] == "gateway/root")
        })
    };
    dfs_tests::cluster::wait_until("the audit log names the key's user", || {
        has_line("done") && has_line("refused")
    });
    assert!(!fs::read_to_string(&audit).unwrap().contains(secret.reveal()));
}
