//! Random histories with changing quotas. The model has none, so it only supplies the requests.

use super::super::super::inode::usage::QuotaUsage;
use super::*;
use proptest::sample::Index;

/// Before the step with this position, a directory gets this quota.
type Change = (usize, Index, Quota);

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let limit = |most| prop::option::weighted(0.7, 0..most);
    let quota = (limit(400_u64), limit(12_u64)).prop_map(|(bytes, files)| Quota { bytes, files });
    vec((0_usize..50, any::<Index>(), quota), 1..10)
}

/// Returns true for commands that may raise a sum above its limit.
fn is_exempt(command: &Command) -> bool {
    match command {
        Command::CheckedCommit(commit) => commit.mode == CommitMode::Merge,
        command => matches!(command, Command::DeleteFile(_) | Command::DeleteFiles(_) | Command::ReclaimSpace(_)),
    }
}

fn live_with_quotas(steps: &[Step], changes: &[Change]) -> Result<(), TestCaseError> {
    let mut run = Run::new();
    let reserve = run.entry(&Step::Reserve);
    run.model.apply(&reserve).unwrap();
    run.machine.execute(reserve).unwrap();
    for (position, step) in steps.iter().enumerate() {
        for (_, index, quota) in changes.iter().filter(|change| change.0 == position) {
            let inodes = INODES.range(..).rows(&run.machine.state, 1000).unwrap();
            let directories = inodes.iter().filter(|(_, record)| record.directory().is_some()).map(|(id, _)| *id);
            let target = FileTarget::Inode(*index.get(&directories.chain([InodeId::ROOT]).collect::<Vec<_>>()));
            drop(run.machine.once(SetQuota { target, change: (*quota).into() }));
        }
        if let Step::Wait { seconds } = step {
            run.machine.now += seconds * 1000;
            run.model.now = run.machine.now;
        }
        let (entry, before) = (run.entry(step), run.machine.state.clone());
        match run.machine.execute(entry.clone()) {
            Ok(Outcome::SetQuota(_)) => {}
            Ok(_) => drop(run.model.apply(&entry)),
            Err(refusal) => prop_assert!(!matches!(refusal, Refusal::QuotaExceeded(_)) || !is_deletion(&entry.command)),
        }
        consistency::check(&run.machine.state);
        for (directory, quota) in QUOTAS.range(..).rows(&run.machine.state, 1000).unwrap() {
            let [old, new] =
                [&before, &run.machine.state].map(|state| QuotaUsage::read(state, directory).unwrap().used);
            let fits = |kind| quota.limit(kind).is_none_or(|limit| new.of(kind) <= old.of(kind).max(limit.into()));
            prop_assert!(is_exempt(&entry.command) || QuotaKind::ALL.into_iter().all(fits), "{}", entry);
        }
    }
    Ok(())
}

fn is_deletion(command: &Command) -> bool {
    matches!(
        command,
        Command::DeleteFile(_) | Command::DeleteFiles(_) | Command::RemoveDirectory(_) | Command::Purge(_)
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn no_sum_drifts_and_none_rises_above_its_quota(steps in histories(20..70), changes in changes()) {
        live_with_quotas(&steps, &changes)?;
    }
}
