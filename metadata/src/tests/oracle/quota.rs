//! Random histories with changing quotas. The model knows no quotas, and only serves to build the
//! requests.

use super::super::super::inode::usage::QuotaUsage;
use super::*;
use proptest::sample::Index;

/// A quota that is set during a history.
#[derive(Clone, Debug)]
struct ScheduledQuota {
    /// The position of the step before which the quota is set.
    position: usize,
    /// Selects one of the directories that exist at that time.
    directory: Index,
    quota: Quota,
}

fn changes() -> impl Strategy<Value = Vec<ScheduledQuota>> {
    let limit = |end| prop::option::weighted(0.7, 0..end);
    let quota = (limit(400_u64), limit(12_u64)).prop_map(|(bytes, files)| Quota { bytes, files });
    let change = (0_usize..50, any::<Index>(), quota)
        .prop_map(|(position, directory, quota)| ScheduledQuota { position, directory, quota });
    vec(change, 1..10)
}

/// Returns true for commands that may raise a directory's usage above its quota.
fn is_exempt(command: &Command) -> bool {
    match command {
        Command::CheckedCommit(commit) => commit.mode == CommitMode::Merge,
        command => matches!(
            command,
            Command::DeleteFile(_) | Command::DeleteFiles(_) | Command::ReclaimSpace(_)
        ),
    }
}

/// Tries to set a quota on the selected directory, and ignores a refusal.
fn try_set_quota(machine: &mut Machine, change: &ScheduledQuota) {
    let inodes = INODES.range(..).rows(&machine.state, 1000).unwrap();
    let mut directories: Vec<_> = inodes
        .iter()
        .filter(|(_, record)| record.directory().is_some())
        .map(|(id, _)| *id)
        .collect();
    directories.push(InodeId::ROOT);

    let target = FileTarget::Inode(*change.directory.get(&directories));
    drop(machine.once(SetQuota { target, change: change.quota.into() }));
}

/// Plays a history, and checks the usage of every quota after each step.
fn check_history_with_quotas(
    steps: &[Step],
    changes: &[ScheduledQuota],
) -> Result<(), TestCaseError> {
    let mut run = Run::new();
    let reserve = run.entry(&Step::Reserve);
    run.model.apply(&reserve).unwrap();
    run.machine.execute(reserve).unwrap();

    for (position, step) in steps.iter().enumerate() {
        for change in changes.iter().filter(|change| change.position == position) {
            try_set_quota(&mut run.machine, change);
        }
        if let Step::Wait { seconds } = step {
            run.machine.now += seconds * 1000;
            run.model.now = run.machine.now;
        }

        // The model follows only the accepted entries. A quota must never refuse a deletion.
        let entry = run.entry(step);
        let before = run.machine.state.clone();
        match run.machine.execute(entry.clone()) {
            Ok(Outcome::SetQuota(_)) => {}
            Ok(_) => drop(run.model.apply(&entry)),
            Err(refusal) => prop_assert!(
                !matches!(refusal, Refusal::QuotaExceeded(_)) || !is_deletion(&entry.command)
            ),
        }
        consistency::check(&run.machine.state);

        // Usage may stay above a limit, but it must not grow there.
        for (directory, quota) in QUOTAS.range(..).rows(&run.machine.state, 1000).unwrap() {
            let old = QuotaUsage::read(&before, directory).unwrap().used;
            let new = QuotaUsage::read(&run.machine.state, directory).unwrap().used;
            let fits = |kind| {
                quota.limit(kind).is_none_or(|limit| new.of(kind) <= old.of(kind).max(limit.into()))
            };
            prop_assert!(
                is_exempt(&entry.command) || QuotaKind::ALL.into_iter().all(fits),
                "{}",
                entry
            );
        }
    }
    Ok(())
}

fn is_deletion(command: &Command) -> bool {
    matches!(
        command,
        Command::DeleteFile(_)
            | Command::DeleteFiles(_)
            | Command::RemoveDirectory(_)
            | Command::Purge(_)
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 20, max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn no_sum_drifts_and_none_rises_above_its_quota(steps in histories(20..70), changes in changes()) {
        check_history_with_quotas(&steps, &changes)?;
    }
}
