//! Sessions, their locks, and the files that they hold.

use super::edit::with_100_byte_file_a;
use super::recovery::recover;
use super::*;
use crate::session::cached;
use LockMode::{Exclusive, Shared};
use dfs_core::limit::{FILE_LOCKS_MAX, PURGE_DELAY_MS, SESSION_LABEL_BYTES_MAX, SESSION_SLOTS};
use dfs_core::types::id::{HolderId, SessionId};
use std::ops::Range;

fn open(machine: &mut Machine) -> SessionId {
    machine.once(OpenSession { label: "host".to_owned() }).unwrap()
}

fn lock(mode: LockMode, range: Range<u64>) -> Lock {
    Lock { kind: LockKind::Record, mode, range, process: 1 }
}

/// Builds a request that holds a file open with these `locks`, or releases it if `locks` is `None`.
fn request(
    machine: &Machine,
    session: SessionId,
    file: &FileInfo,
    locks: Option<&[Lock]>,
) -> SetClaim {
    SetClaim {
        session,
        inode: file.inode,
        number: machine.log.len() as u64,
        locks: locks.map(<[Lock]>::to_vec),
    }
}

/// Holds a file open with these `locks`, or releases it for `None`. Returns false on a lock
/// conflict.
fn claim(
    machine: &mut Machine,
    session: SessionId,
    file: &FileInfo,
    locks: Option<&[Lock]>,
) -> Result<bool, Refusal> {
    machine
        .apply(request(machine, session, file, locks))
        .map(|outcome| outcome != ClaimOutcome::Conflict)
}

#[test]
fn locks_of_one_kind_conflict_where_they_overlap_unless_both_are_shared() {
    let (mut machine, file) = with_100_byte_file_a();
    let first = open(&mut machine);
    let second = open(&mut machine);
    let outcome = machine.apply(request(
        &machine,
        first,
        &file,
        Some(&[lock(Shared, 0..10), lock(Exclusive, 20..30)]),
    ));
    assert_eq!(outcome, Ok(ClaimOutcome::Granted(Some(Box::new(file.clone())))));

    for (new_lock, is_granted) in [
        (lock(Shared, 0..20), true),
        (lock(Exclusive, 10..20), true),
        (lock(Exclusive, 9..10), false),
        (lock(Shared, 29..99), false),
        (Lock { kind: LockKind::Flock, ..lock(Exclusive, Lock::WHOLE_FILE) }, true),
    ] {
        let conflict_query = FindConflict {
            session: Some(second),
            inode: file.inode,
            lock: new_lock.clone(),
            waits: false,
        };
        assert_eq!(find_conflict(&machine.state, &conflict_query).unwrap().is_none(), is_granted);
        assert_eq!(claim(&mut machine, second, &file, Some(&[new_lock])), Ok(is_granted));
    }

    // Ending the first session releases its locks, so the second can lock the whole file.
    assert_eq!(machine.apply(EndSession { session: first }), Ok(Some("host".to_owned())));
    assert_eq!(
        claim(&mut machine, second, &file, Some(&[lock(Exclusive, Lock::WHOLE_FILE)])),
        Ok(true)
    );
    let claims = list_claims(&machine.state, &ListClaims { session: second, after: None }).unwrap();
    assert_eq!((claims.len(), &claims[0].name), (1, &file.name));
}

#[test]
fn a_late_or_repeated_request_changes_nothing() {
    let (mut machine, file) = with_100_byte_file_a();
    let first = open(&mut machine);
    let second = open(&mut machine);
    let locks = [lock(Exclusive, 0..1)];

    // A request arrives after a newer one of the same session.
    let late_request = request(&machine, first, &file, Some(&locks));
    machine.wait(1);
    claim(&mut machine, first, &file, None).unwrap();
    assert_eq!(machine.apply(late_request), Ok(ClaimOutcome::Conflict));

    // A granted request is granted again.
    let granted_request = request(&machine, second, &file, Some(&locks));
    assert!(
        (0..2).all(|_| matches!(
            machine.apply(granted_request.clone()),
            Ok(ClaimOutcome::Granted(_))
        ))
    );

    // A refused request stays refused, even after the conflicting lock is released.
    let refused_request = request(&machine, first, &file, Some(&locks));
    assert_eq!(machine.apply(refused_request.clone()), Ok(ClaimOutcome::Conflict));
    claim(&mut machine, second, &file, None).unwrap();
    assert_eq!(
        (machine.apply(refused_request), machine.row_count(CLAIMS.number())),
        (Ok(ClaimOutcome::Conflict), 0)
    );
}

/// After a session ends, its new requests are refused, but retries still get their stored results.
#[test]
fn a_change_that_depends_on_an_ended_session_is_refused_unless_it_was_executed() {
    let (mut machine, _) = with_100_byte_file_a();
    let session = open(&mut machine);
    let _ = machine.upload("b", 1);
    let delete = |machine: &Machine, id, text| {
        RequestKey { session: Some(session), ..machine.key(id) }
            .of(DeleteFile { path: path(text), expected: None })
    };
    let early_request = delete(&machine, 1, "a");
    let late_request = delete(&machine, 2, "b");

    let deleted_file = machine.apply(early_request.clone()).unwrap();
    assert_eq!(machine.apply(EndSession { session }), Ok(None));

    assert_eq!(
        (machine.apply(early_request), machine.apply(late_request)),
        (Ok(deleted_file), Err(Refusal::SessionEnded))
    );
    assert_eq!(machine.names(), ["b"]);
}

#[test]
fn only_its_user_uses_a_session_and_an_administrator_can_end_it() {
    let (mut machine, file) = with_100_byte_file_a();
    let session = open(&mut machine);

    machine.user = "other";
    assert_eq!(claim(&mut machine, session, &file, None), Err(Refusal::NotPermitted));
    assert_eq!(query(session_lease(&machine.state, session, "other")), Err(Refusal::NotPermitted));
    assert_eq!(machine.apply(EndSession { session }), Err(Refusal::NotPermitted));

    let entry = Entry {
        caller: Caller::Admin("other".to_owned()),
        ..machine.entry(EndSession { session })
    };
    machine.execute(entry).unwrap();
    assert_eq!(query(session_lease(&machine.state, session, "client")), Err(Refusal::SessionEnded));
}

/// A deleted file stays readable and writable for as long as a session holds it open.
#[test]
fn a_claimed_file_outlives_its_grace_period_a_purge_and_a_lack_of_space() {
    // The file leaves the trash through a purge, a shortage of space, or the end of its grace
    // period.
    for (purges, is_short) in [(true, false), (false, true), (false, false)] {
        let (mut machine, file) = with_100_byte_file_a();
        let session = open(&mut machine);
        machine.remove("a");
        let unlinked_query = FindUnlinked { inodes: vec![InodeId::ROOT, file.inode, InodeId(999)] };
        assert_eq!(query(find_unlinked(&machine.state, &unlinked_query)), Ok(vec![file.inode]));

        // Hold the file open, without any locks.
        claim(&mut machine, session, &file, Some(&[])).unwrap();
        if purges {
            machine.purge("a");
        }
        machine.wait(if purges || is_short {
            dfs_core::limit::DELETE_GRACE_MIN_MS
        } else {
            delete_grace_ms()
        });
        assert!(
            machine.byte_origins(&file).is_ok()
                && machine.locate_in(file.inode, file.blob.unwrap()).is_ok()
        );

        let command = if is_short { machine.freeing_early() } else { ReclaimSpace::default() };
        assert_eq!(machine.apply(command), Ok(true));
        let file = machine.send(write(&file, 0..10)).unwrap();
        assert!(machine.byte_origins(&file).is_ok() && machine.trash().is_empty());

        machine.apply(EndSession { session }).unwrap();
        machine.wait(PURGE_DELAY_MS);
        machine.reclaim_all();
        assert_eq!(
            (machine.by_id(file.inode), machine.row_count(BLOBS.number())),
            (Err(Refusal::NotFound), 0)
        );
    }
}

/// A deleted file that is still open can be linked again, even after it has left the trash.
#[test]
fn a_held_file_can_get_a_name_again() {
    let (mut machine, file) = with_100_byte_file_a();
    let session = open(&mut machine);
    claim(&mut machine, session, &file, Some(&[])).unwrap();
    machine.remove("a");
    machine.wait(delete_grace_ms());
    machine.reclaim_all();

    machine.link(file.inode, "b").unwrap();
    claim(&mut machine, session, &file, None).unwrap();

    machine.wait(delete_grace_ms());
    machine.reclaim_all();
    assert!(machine.byte_origins(&file).is_ok() && machine.names() == ["b"]);
}

#[test]
fn a_recovery_ends_all_sessions_and_never_reuses_their_ids() {
    let (mut machine, file) = with_100_byte_file_a();
    let session = open(&mut machine);
    claim(&mut machine, session, &file, Some(&[lock(Exclusive, 0..1)])).unwrap();
    // The clone opens a session that the recovered metadata does not know.
    let lost_session = open(&mut machine.clone());

    recover(&mut machine, 1_800_000_000);
    assert_eq!(claim(&mut machine, session, &file, None), Err(Refusal::SessionEnded));
    assert!(open(&mut machine) > lost_session && machine.row_count(CLAIMS.number()) == 0);
}

#[test]
fn bad_requests_are_refused() {
    let (mut machine, file) = with_100_byte_file_a();
    let session = open(&mut machine);

    let label = "a".repeat(SESSION_LABEL_BYTES_MAX + 1);
    assert_eq!(machine.once(OpenSession { label }), Err(Refusal::Malformed));

    assert_eq!(
        claim(&mut machine, session, &file, Some(&[lock(Shared, 5..5)])),
        Err(Refusal::Malformed)
    );
    let many = vec![lock(Shared, 0..1); FILE_LOCKS_MAX + 1];
    assert_eq!(claim(&mut machine, session, &file, Some(&many)), Err(Refusal::TooManyLocks));

    let root = FileInfo { inode: InodeId::ROOT, ..file };
    assert_eq!(claim(&mut machine, session, &root, Some(&[])), Err(Refusal::NotRegularFile));
}

/// Expires a session, as the leader does when its lease runs out.
fn expire(machine: &mut Machine, session: SessionId) -> Result<Option<String>, Refusal> {
    let entry = Entry { caller: Caller::Cluster, ..machine.entry(ExpireSession { session }) };
    machine.execute(entry).map(|outcome| ExpireSession::outcome(outcome).unwrap())
}

/// Returns a machine on which a session with a shared lock on the file `d/a` has expired.
fn with_expired_session() -> (Machine, FileInfo, SessionId) {
    let (mut machine, file) = with_100_byte_file_a();
    machine.link(file.inode, "d/a").unwrap();
    machine.remove("a");

    let session = open(&mut machine);
    claim(&mut machine, session, &file, Some(&[lock(Shared, 0..1)])).unwrap();
    assert_eq!(expire(&mut machine, session), Ok(Some("host".to_owned())));
    (machine, file, session)
}

#[test]
fn an_expired_session_needs_the_rights_for_its_open_files() {
    let (mut machine, _) = with_100_byte_file_a();
    let locked_file = machine.upload("own/a", 1);
    let open_file = machine.upload("team/b", 1);
    let principal = Principal::User("bob".into());
    for directory in ["own", "team"] {
        machine.grant(directory, principal.clone(), "read").unwrap();
    }

    let session = machine.as_user("bob", |machine| {
        let session = open(machine);
        claim(machine, session, &locked_file, Some(&[lock(Shared, 0..1)])).unwrap();
        claim(machine, session, &open_file, Some(&[])).unwrap();
        session
    });
    expire(&mut machine, session).unwrap();
    let resume = |machine: &mut Machine| machine.apply(ResumeSession { session });
    assert_eq!(machine.clone().as_user("bob", resume), Ok(()));

    let directory = by_name("team");
    machine
        .once(ChangeGrant { directory, principal, added: Rights::NONE, removed: Rights::ALL })
        .unwrap();
    assert_eq!(machine.as_user("bob", resume), Err(Refusal::NotFound));
}

#[test]
fn an_expired_session_returns_with_its_locks_if_nobody_has_used_its_files() {
    let (mut machine, file, session) = with_expired_session();
    let other = open(&mut machine);
    assert_eq!(claim(&mut machine, session, &file, None), Err(Refusal::SessionEnded));

    // Neither opening the file without locks nor adding a file beside it prevents the resumption.
    claim(&mut machine, other, &file, Some(&[])).unwrap();
    machine.upload("d/b", 1);

    machine.user = "other";
    assert_eq!(machine.apply(ResumeSession { session }), Err(Refusal::NotPermitted));
    assert_eq!(machine.apply(EndSession { session }), Err(Refusal::NotPermitted));

    // The owner resumes the session (a repeat is harmless), and its shared lock applies again.
    machine.user = "client";
    assert!((0..2).all(|_| machine.apply(ResumeSession { session }).is_ok()));
    assert_eq!(claim(&mut machine, other, &file, Some(&[lock(Exclusive, 0..1)])), Ok(false));
    assert_eq!(
        machine.row_count(EXPIRED_SESSIONS.number()) + machine.row_count(EXPIRED_LOCKS.number()),
        0
    );
}

/// Two expired sessions with shared locks on the same file can both be resumed.
#[test]
fn sessions_that_share_a_lock_all_return() {
    let (mut machine, file, first) = with_expired_session();
    machine.apply(ResumeSession { session: first }).unwrap();
    let second = open(&mut machine);
    let third = open(&mut machine);
    for session in [second, third] {
        claim(&mut machine, session, &file, Some(&[lock(Shared, 0..2)])).unwrap();
    }
    assert!([first, second].iter().all(|&session| expire(&mut machine, session).is_ok()));

    // Shrinking a lock does not count as taking a new one.
    claim(&mut machine, third, &file, Some(&[lock(Shared, 0..1)])).unwrap();
    assert!(
        [first, second].iter().all(|&session| machine.apply(ResumeSession { session }).is_ok())
    );
}

#[test]
fn an_expired_session_stays_ended_after_any_use_of_its_files() {
    // The session had a lock on `d/a`. The cases: another lock, a write, a deletion, a deletion and
    // restore, a move of the parent, an explicit end, and a recovery.
    let uses: [fn(&mut Machine, &FileInfo, SessionId); 7] = [
        |machine, file, _| {
            let other = open(machine);
            claim(machine, other, file, Some(&[lock(Shared, 5..6)])).unwrap();
            claim(machine, other, file, None).unwrap();
        },
        |machine, file, _| drop(machine.send(write(file, 0..10)).unwrap()),
        |machine, _, _| drop(machine.remove("d/a")),
        |machine, file, _| {
            machine.remove("d/a");
            machine.link(file.inode, "d/a").unwrap();
        },
        |machine, _, _| drop(machine.rename(77, "d", "e").unwrap()),
        |machine, _, session| drop(machine.apply(EndSession { session }).unwrap()),
        |machine, _, _| _ = recover(machine, 1_800_000_000),
    ];

    for (number, use_file) in uses.into_iter().enumerate() {
        let (mut machine, file, session) = with_expired_session();
        use_file(&mut machine, &file, session);
        assert_eq!(
            machine.apply(ResumeSession { session }),
            Err(Refusal::SessionEnded),
            "{number}"
        );
    }
}

#[test]
fn an_expired_session_is_kept_for_a_day() {
    let (mut machine, _, session) = with_expired_session();
    assert_eq!(abandoned_sessions(&machine.state).unwrap(), []);

    machine.wait(dfs_core::limit::EXPIRED_SESSION_KEPT_MS + 1);
    assert_eq!(abandoned_sessions(&machine.state).unwrap(), [session]);
}

/// An expired session cannot resume once a lock query has reported its locked range as free.
#[test]
fn an_expired_session_stays_ended_after_a_test_has_found_no_conflict() {
    let (mut machine, file, session) = with_expired_session();
    let test = FindConflict {
        session: None,
        inode: file.inode,
        lock: lock(Exclusive, 0..1),
        waits: false,
    };
    // The query also returns a command that drops the expired sessions whose locks it ignored.
    let (conflict, forget) = query(crate::test_lock(&machine.access(), &test)).unwrap();
    assert_eq!((conflict, &forget.sessions[..]), (None, &[session][..]));

    machine.execute(Entry { caller: Caller::Cluster, ..machine.entry(forget) }).unwrap();
    assert_eq!(machine.apply(ResumeSession { session }), Err(Refusal::SessionEnded));
}

#[test]
fn a_claim_is_cached_until_the_next_one_whatever_arrives_late() {
    let (mut machine, file) = with_100_byte_file_a();
    let session = open(&mut machine);
    let rival = open(&mut machine);
    let locks = [lock(Exclusive, 0..9)];
    let recalls = |machine: &Machine, session, range| {
        let locks = [lock(Shared, range)];
        cached::in_conflict(&machine.state, Some(session), file.inode, &locks).unwrap().len()
    };

    for next_claim in [Some(&locks[..]), None] {
        let caching = CacheClaim {
            claim: request(&machine, session, &file, Some(&locks)),
            holder: HolderId(1),
        };
        machine.apply(caching.clone()).unwrap();
        assert_eq!(claim(&mut machine, rival, &file, Some(&locks)), Ok(false));
        assert_eq!(recalls(&machine, rival, 8..10), 1);
        assert_eq!(recalls(&machine, rival, 9..10), 0);
        assert_eq!(recalls(&machine, session, 8..10), 0);

        claim(&mut machine, session, &file, next_claim).unwrap();
        machine.apply(caching).unwrap();
        assert_eq!(machine.row_count(CACHED_CLAIMS.number()), 0);
    }
}

#[test]
fn a_session_resumes_without_an_unused_claim_unless_it_was_set_again_since() {
    let (mut machine, file, session) = with_expired_session();
    let rival = open(&mut machine);
    claim(&mut machine, rival, &file, Some(&[lock(Exclusive, 0..1)])).unwrap();

    for (number, outcome) in [(0, Err(Refusal::SessionEnded)), (u64::MAX, Ok(()))] {
        let slots = Box::new([number; SESSION_SLOTS]);
        machine.apply(DropUnusedClaims { session, inodes: vec![file.inode], slots }).unwrap();
        assert_eq!(machine.apply(ResumeSession { session }), outcome);
    }
}

#[test]
fn an_expired_session_stays_ended_only_if_one_of_its_own_locks_is_forgotten() {
    for is_locked_file in [false, true] {
        let (mut machine, file, session) = with_expired_session();
        let inode = if is_locked_file { file.inode } else { InodeId::ROOT };
        machine.apply(ForgetLocks { inode, sessions: vec![session] }).unwrap();

        let refusal = machine.apply(ResumeSession { session }).err();
        assert_eq!(refusal, is_locked_file.then_some(Refusal::SessionEnded));
    }
}

#[test]
fn locks_on_a_wal_index_exclude_all_locks_of_other_sessions() {
    let (mut machine, _) = with_100_byte_file_a();
    machine.once(new_file("db-shm", Expect::Absent, 0)).unwrap();
    let file = machine.stat("db-shm").unwrap();
    let first = open(&mut machine);
    let second = open(&mut machine);
    let in_use = [lock(Shared, 128..129)];

    // A session that only holds the file open excludes nobody.
    assert_eq!(claim(&mut machine, second, &file, Some(&[])), Ok(true));
    let claim_request = request(&machine, first, &file, Some(&in_use));
    let outcome = machine.apply(CacheClaim { claim: claim_request, holder: HolderId(1) });
    assert!(matches!(outcome, Ok(ClaimOutcome::Granted(_))));

    let flock = Lock { kind: LockKind::Flock, ..lock(Shared, Lock::WHOLE_FILE) };
    for lock in [lock(Shared, 128..129), lock(Exclusive, 120..121), flock] {
        let locks = [lock.clone()];
        let test = FindConflict { session: Some(second), inode: file.inode, lock, waits: false };
        let conflict = find_conflict(&machine.state, &test).unwrap();
        let recalls = cached::in_conflict(&machine.state, Some(second), file.inode, &locks);

        assert_eq!(conflict.map(|lock| lock.mode), Some(Exclusive));
        assert_eq!(recalls.unwrap().len(), 1);
        assert_eq!(claim(&mut machine, second, &file, Some(&locks)), Ok(false));
    }

    let event =
        query(crate::explain_conflict(&machine.access(), Some(second), file.inode)).unwrap();
    assert!(matches!(event, Some(Decision::WalIndexRefused { session, .. }) if session == first));

    // The first session is not restricted, and cannot resume once the second has taken over.
    assert_eq!(claim(&mut machine, first, &file, Some(&[lock(Exclusive, 0..200)])), Ok(true));
    let expiry = machine.entry(ExpireSession { session: first });
    machine.execute(Entry { caller: Caller::Cluster, ..expiry }).unwrap();
    assert_eq!(claim(&mut machine, second, &file, Some(&in_use)), Ok(true));
    assert_eq!(machine.apply(ResumeSession { session: first }), Err(Refusal::SessionEnded));
}
