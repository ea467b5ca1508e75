//! Checks that one user cannot exhaust or block shared resources.
//!
//! These are locks, stored request results, and the paths that lead to granted directories.

use super::*;
use crate::tests::quota::{assert_over_quota, bytes};
use LockMode::{Exclusive, Shared};
use dfs_core::limit::{
    CLAIMS_CHECKED_AT_ONCE, DEPTH_MAX, FILE_LOCKS_MAX, LARGE_RESULT_BYTES_ALLOWED, PURGE_DELAY_MS,
    REQUESTS_KEPT_BYTES_MAX, USER_LOCKS_MAX, WAY_READS_PER_AUTHOR_MAX, YOUNG_RESULT_MS,
};
use dfs_core::types::id::SessionId;
use inspect::Resource;

/// A session, and the user who opened it.
#[derive(Clone, Copy)]
struct UserSession {
    user: &'static str,
    id: SessionId,
}

impl Machine {
    /// Opens a new session as `user`.
    fn session_of(&mut self, user: &'static str) -> UserSession {
        let id = self
            .as_user(user, |machine| machine.once(OpenSession { label: String::new() }))
            .unwrap();
        UserSession { user, id }
    }

    /// Locks each of a file's first `count` bytes separately. Returns false on a conflict.
    fn lock(
        &mut self,
        session: UserSession,
        inode: InodeId,
        mode: LockMode,
        count: usize,
    ) -> Result<bool, Refusal> {
        let lock = |at| Lock { kind: LockKind::Record, mode, range: at..at + 1, process: 1 };
        let number = self.log.len() as u64;
        let locks = Some((0..count as u64).map(lock).collect());
        let claim = SetClaim { session: session.id, inode, number, locks };

        let outcome = self.as_user(session.user, |machine| machine.apply(claim))?;
        Ok(outcome != ClaimOutcome::Conflict)
    }

    /// Pretends that a user holds `amount` of a resource, and turns the consistency checks off.
    fn set_allotment(&mut self, user: &str, resource: Resource, amount: u64) {
        self.is_checked = false;
        self.tamper(|state| ALLOTMENTS.put(state, (user.to_owned(), resource), &amount));
    }

    /// Returns the command that releases the locks and open files of users who lost their rights.
    fn forbidden_claims(&self) -> TakeClaims {
        ClaimPass::default().advance(&self.state).unwrap()
    }
}

/// One user can take at most half of a file's lock limit, even with several sessions.
#[test]
fn a_reader_leaves_locks_of_a_file_to_others_however_many_sessions_it_has() {
    let (mut machine, file) = with_homes();
    machine.grant("home/alice", user("mallory"), "read").unwrap();
    let [first, second, alice] =
        ["mallory", "mallory", "alice"].map(|user| machine.session_of(user));

    assert_eq!(machine.lock(first, file.inode, Shared, FILE_LOCKS_MAX / 2), Ok(true));
    // Holding the file open with zero locks counts as one lock.
    assert_eq!(machine.lock(second, file.inode, Shared, 0), Err(Refusal::TooManyLocks));
    assert_eq!(machine.lock(alice, file.inode, Shared, FILE_LOCKS_MAX / 4), Ok(true));
    assert_eq!(
        machine.lock(first, file.inode, Shared, FILE_LOCKS_MAX / 2 - 1),
        Ok(true),
        "releasing always works"
    );
}

#[test]
fn a_user_without_a_grant_cannot_fill_the_metadata_with_locks() {
    let mut machine = Machine::checked();
    let session = machine.session_of("eve");
    let ids = machine.as_user("eve", |machine| machine.once(ReserveInodes)).unwrap();
    // Pretend that eve is five locks below her limit. She then locks inode ids that she reserved.
    machine.set_allotment("eve", Resource::Locks, USER_LOCKS_MAX - 5);

    assert_eq!(machine.lock(session, ids.start, Exclusive, 5), Ok(true));
    // Holding a file open with zero locks counts as one lock.
    assert_eq!(
        machine.lock(session, InodeId(ids.start.0 + 1), Exclusive, 0),
        Err(Refusal::TooManyLocks)
    );
}

/// Revoking the write right removes an exclusive lock, and the session then gets `LockLost`.
#[test]
fn a_lock_ends_with_its_right_and_its_session_cannot_go_on_as_if_it_had_it() {
    let (mut machine, file) = with_homes();
    let own = machine.upload("home/mallory/own", 0);
    machine.grant("home/alice", user("mallory"), "read,write").unwrap();
    let [mallory, alice] = ["mallory", "alice"].map(|user| machine.session_of(user));
    for inode in [file.inode, own.inode] {
        machine.lock(mallory, inode, Exclusive, 3).unwrap();
    }
    assert_eq!(machine.forbidden_claims().claims, []);

    let directory = directory("home/alice");
    let removed = Right::Write.into();
    machine
        .once(ChangeGrant { directory, principal: user("mallory"), added: Rights::NONE, removed })
        .unwrap();
    let forbidden = machine.forbidden_claims();
    assert_eq!(forbidden.claims, [(mallory.id, file.inode)]);

    // The lock survives if the right is granted again before the command is applied.
    let mut granted_again = machine.clone();
    granted_again.grant("home/alice", user("mallory"), "write").unwrap();
    granted_again.apply(forbidden.clone()).unwrap();
    assert_eq!(granted_again.lock(alice, file.inode, Exclusive, 1), Ok(false));

    // Otherwise the lock is lost, even if the right returns later.
    machine.apply(forbidden).unwrap();
    assert_eq!(machine.lock(alice, file.inode, Exclusive, 1), Ok(true));
    machine.grant("home/alice", user("mallory"), "write").unwrap();
    let truncate = |machine: &mut Machine, file| {
        let key =
            RequestKey { session: Some(mallory.id), ..machine.key(machine.log.len() as u128) };
        machine.as_user("mallory", |machine| machine.apply(key.of(rewrite(file, 0)))).map(drop)
    };
    assert_eq!(
        [truncate(&mut machine, &file), truncate(&mut machine, &own)],
        [Err(Refusal::LockLost), Ok(())]
    );
    assert_eq!(machine.lock(mallory, file.inode, Exclusive, 1), Err(Refusal::LockLost));
    machine.clone().apply(EndSession { session: mallory.id }).unwrap();

    // The session can ask for locks again after it has released the lost ones.
    machine.lock(mallory, file.inode, Exclusive, 0).unwrap();
    assert_eq!(machine.lock(mallory, file.inode, Exclusive, 1), Ok(false), "alice has it now");
}

/// A deleted file counts against the quota while a reader holds it open, until her grant is
/// revoked.
#[test]
fn a_former_reader_cannot_keep_a_quota_full() {
    let (mut machine, file) = with_homes();
    machine.set_quota("home/alice", bytes(file.size));
    machine.grant("home/alice", user("mallory"), "read").unwrap();
    let session = machine.session_of("mallory");
    // Taking zero locks just holds the file open.
    machine.lock(session, file.inode, Shared, 0).unwrap();

    machine.remove("home/alice/pay");
    machine.purge("home/alice/");
    machine.wait(PURGE_DELAY_MS);
    machine.reclaim_all();
    assert_over_quota(machine.store("home/alice/new", 1));

    // After the revocation, the cluster closes her open file, which frees the quota.
    machine.revoke("home/alice", user("mallory")).unwrap();
    machine.apply(machine.forbidden_claims()).unwrap();
    machine.store("home/alice/new", file.size).unwrap();
}

/// The search for a user's grants has a read budget per grantor, so mallory exhausts only her own.
#[test]
fn deep_grants_of_one_user_do_not_hide_those_of_others() {
    let mut machine = Machine::with_nodes(0);
    machine.share("mallory", "mallory", "all");
    machine.share("zoe", "zoe", "all");

    // Mallory puts many grants for alice deep in her tree, both directly and by moving directories.
    for number in 0..=WAY_READS_PER_AUTHOR_MAX / (DEPTH_MAX - 2) {
        let deep = format!("mallory/{number}{}", "/d".repeat(DEPTH_MAX - 2));
        machine.as_user("mallory", |machine| machine.share(&deep, "alice", "list"));
        machine.share(&format!("mallory/moved-{number}"), "alice", "list");
        let deep = format!("mallory/-{number}{}", "/d".repeat(DEPTH_MAX - 2));
        machine
            .as_user("mallory", |machine| {
                machine.once(move_of(&format!("mallory/moved-{number}"), &deep))
            })
            .unwrap();
    }

    machine.as_user("zoe", |machine| machine.share("zoe/shared", "alice", "list"));
    machine.make_directory(1, "public").unwrap();
    machine.grant("public", group("everyone"), "list").unwrap();

    let root = ListLevel { start: InodeId::ROOT, prefix: "".into(), after: None, limit: 10 };
    let entries =
        machine.query_as("alice", |access| crate::list_level(access, &root)).unwrap().entries;
    assert_eq!(
        Vec::from_iter(entries.iter().map(|entry| entry.text().to_string())),
        ["mallory/", "public/", "zoe/"]
    );
}

/// Results are stored for retries. A user with too many large ones is refused, rather than evicting
/// recent results.
#[test]
fn a_flood_of_large_results_does_not_push_out_young_ones() {
    let (mut machine, _) = with_homes();
    let create_long_name = |machine: &mut Machine, user| {
        let text =
            format!("home/{user}/{}{}", machine.log.len(), format!("/{:x<200}", "").repeat(4));
        machine.as_user(user, |machine| machine.once(new_file(&text, Expect::Any, 0))).map(drop)
    };
    create_long_name(&mut machine, "mallory").unwrap();

    // Pretend that the result table is full, and that mallory has exceeded her share of it.
    machine.set_allotment("mallory", Resource::LargeResultBytes, LARGE_RESULT_BYTES_ALLOWED + 1);
    let full_counters = inspect::Counters {
        request_bytes: REQUESTS_KEPT_BYTES_MAX,
        ..counters(&machine.state).unwrap()
    };
    machine.tamper(|state| COUNTERS.put(state, (), &full_counters));
    assert_eq!(create_long_name(&mut machine, "mallory"), Err(Refusal::Overloaded));
    assert_eq!(create_long_name(&mut machine.clone(), "alice"), Ok(()));

    // Once the stored results are old enough to evict, mallory's requests succeed again.
    machine.wait(YOUNG_RESULT_MS);
    assert_eq!(create_long_name(&mut machine, "mallory"), Ok(()));
}

/// The background check of claims (open files and locks) reaches an old claim, even if a full batch
/// of new ones arrives before each step.
#[test]
fn new_claims_do_not_keep_a_pass_from_reaching_an_old_one() {
    let (mut machine, file) = with_homes();
    machine.is_checked = false;
    machine.grant("home/alice", user("mallory"), "read").unwrap();
    let reader = machine.session_of("mallory");
    machine.lock(reader, file.inode, Shared, 1).unwrap();

    // Opens as many new files as one step of the check can examine.
    let flood = |machine: &mut Machine| {
        let session = machine.session_of("mallory");
        let ids = machine.as_user("mallory", |machine| machine.once(ReserveInodes)).unwrap();
        for id in (ids.start.0..ids.end.0).take(CLAIMS_CHECKED_AT_ONCE) {
            machine.lock(session, InodeId(id), Shared, 0).unwrap();
        }
    };

    // Each `advance` runs one step, and returns the claims whose users have lost their rights.
    let mut pass = ClaimPass::default();
    flood(&mut machine);
    assert_eq!(pass.advance(&machine.state).unwrap().claims, []);

    machine.revoke("home/alice", user("mallory")).unwrap();
    flood(&mut machine);
    assert_eq!(pass.advance(&machine.state).unwrap().claims, [(reader.id, file.inode)]);
}
