//! The order, the timing and the failures of subqueues.

use super::*;
use crate::wire::metadata::CachedItem;
use DelegationMode::{NewFiles, WriteBack};
use proptest::prelude::*;

const START: Duration = Duration::ZERO;
const LATER: Duration = Duration::from_secs(1);
const SUBQUEUE: SubqueueId = SubqueueId(1);
const OTHER_SUBQUEUE: SubqueueId = SubqueueId(2);
const DELEGATION: DelegationId = DelegationId(1);
const DIRECTORY: InodeId = InodeId(1000);

fn scope_in(parent: InodeId, subject: InodeId) -> ChangeScope {
    let subjects = [CachedItem::Inode(subject)].into();
    ChangeScope { subjects, parents: [parent].into(), is_unbounded: false }
}

fn change(subqueue: SubqueueId, file: u64) -> QueuedChange<()> {
    let scope = scope_in(DIRECTORY, InodeId(file));
    QueuedChange { subqueue, scope, delegation: DELEGATION, bytes: 600, payload: () }
}

fn push_uploading(subqueues: &mut Subqueues<()>, file: u64) -> UploadTicket {
    let number = subqueues.push(change(SUBQUEUE, file), START);
    subqueues.reset_upload(number, true);
    subqueues.next_upload(START).unwrap()
}

/// Sends and confirms a batch if one is due, and returns its length.
fn store(subqueues: &mut Subqueues<()>, now: Duration) -> usize {
    let Some(batch) = subqueues.next_batch(now) else { return 0 };
    batch.changes.iter().for_each(|number| subqueues.remove(*number));
    subqueues.end_batch(batch.subqueue, now);
    batch.changes.len()
}

#[test]
fn no_change_passes_an_earlier_upload() {
    let mut subqueues = Subqueues::new(WriteBack);
    let upload = push_uploading(&mut subqueues, 1);
    subqueues.push(change(SUBQUEUE, 2), START);
    let barrier = subqueues.barrier(|_| true);

    assert_eq!(store(&mut subqueues, LATER), 0);
    assert_eq!(subqueues.batch_before_direct(&barrier, 0, LATER), None);

    subqueues.end_upload(upload, true);
    assert_eq!(subqueues.batch_before_direct(&barrier, BATCH_BYTES_MAX, START), None);
    assert_eq!(subqueues.batch_before_direct(&barrier, 0, START).unwrap().changes.len(), 2);
}

#[test]
fn slow_uploads_share_one_batch_per_delay() {
    let mut subqueues = Subqueues::new(WriteBack);
    let uploads = [1, 2, 3].map(|file| push_uploading(&mut subqueues, file));
    subqueues.end_upload(uploads[0], true);
    assert_eq!(store(&mut subqueues, START), 0);
    assert_eq!(store(&mut subqueues, LATER), 1);

    subqueues.end_upload(uploads[1], true);
    assert_eq!(store(&mut subqueues, LATER), 0);
    assert_eq!(subqueues.wake_at(LATER), Some(LATER + WRITE_BACK_DELAY));

    // A waiter ends the delay, but only once all its changes are ready.
    subqueues.hurry(&subqueues.barrier(|_| true));
    assert_eq!(store(&mut subqueues, LATER), 0);
    subqueues.end_upload(uploads[2], true);
    assert_eq!(store(&mut subqueues, LATER), 2);
}

#[test]
fn a_batch_that_is_full_by_count_or_size_leaves_at_once() {
    for (bytes, count) in [(1, BATCH_CHANGES_MAX), (BATCH_BYTES_MAX / 3, 3)] {
        let mut subqueues = Subqueues::new(WriteBack);
        for file in 0..=count as u64 {
            subqueues.push(QueuedChange { bytes, ..change(SUBQUEUE, file) }, START);
        }

        assert_eq!(store(&mut subqueues, START), count);
        assert_eq!(store(&mut subqueues, START), 0);
    }
}

#[test]
fn nothing_is_folded_into_a_change_that_was_sent() {
    let mut subqueues = Subqueues::new(WriteBack);
    let number = subqueues.push(change(SUBQUEUE, 1), START);
    assert_eq!(subqueues.foldable(SUBQUEUE), Some(number));

    subqueues.next_batch(LATER).unwrap();
    subqueues.end_batch(SUBQUEUE, LATER);
    assert_eq!(subqueues.foldable(SUBQUEUE), None);
}

#[test]
fn an_upload_of_replaced_content_is_ignored() {
    let mut subqueues = Subqueues::new(WriteBack);
    let old_upload = push_uploading(&mut subqueues, 1);
    subqueues.reset_upload(old_upload.change, true);
    let new_upload = subqueues.next_upload(START).unwrap();

    assert!(subqueues.end_upload(old_upload, true).is_none());
    assert!(subqueues.end_upload(new_upload, true).is_some());
}

#[test]
fn a_failed_upload_is_repeated_after_the_earlier_changes() {
    let mut subqueues = Subqueues::new(WriteBack);
    subqueues.push(change(SUBQUEUE, 1), START);
    let upload = push_uploading(&mut subqueues, 2);
    subqueues.end_upload(upload, false);
    assert_eq!(subqueues.next_upload(LATER), None);

    store(&mut subqueues, LATER);
    assert!(subqueues.next_upload(LATER).unwrap().is_first);
}

#[test]
fn subqueues_share_a_directory_but_no_inode() {
    let mut subqueues = Subqueues::new(WriteBack);
    subqueues.push(change(SUBQUEUE, 1), START);
    let admits =
        |subqueue, parent, subject| subqueues.admits(subqueue, &scope_in(parent, subject), START);

    assert!(admits(SUBQUEUE, DIRECTORY, InodeId(1)));
    assert!(admits(OTHER_SUBQUEUE, DIRECTORY, InodeId(2)));
    assert!(!admits(OTHER_SUBQUEUE, DIRECTORY, InodeId(1)));
    assert!(!admits(OTHER_SUBQUEUE, InodeId(1), InodeId(2)));
    assert!(!admits(OTHER_SUBQUEUE, InodeId(999), DIRECTORY));
}

#[test]
fn nothing_is_deferred_where_a_direct_change_may_still_apply() {
    for is_undecided in [false, true] {
        let mut subqueues = Subqueues::<()>::new(WriteBack);
        let neighbour = scope_in(DIRECTORY, InodeId(2));
        let direct = subqueues.begin_direct(scope_in(DIRECTORY, InodeId(1)));
        assert!(!subqueues.admits(SUBQUEUE, &neighbour, START));
        assert!(subqueues.admits(SUBQUEUE, &scope_in(InodeId(999), InodeId(2)), START));

        subqueues.end_direct(direct, is_undecided, START);
        assert_eq!(subqueues.admits(SUBQUEUE, &neighbour, LATER), !is_undecided);
        assert!(subqueues.admits(SUBQUEUE, &neighbour, UNDECIDED_TIME));
    }
}

#[test]
fn a_loss_takes_its_file_or_with_write_back_its_subqueue() {
    let losses = |mode| {
        let mut subqueues = Subqueues::new(mode);
        for (subqueue, file) in [(SUBQUEUE, 1), (SUBQUEUE, 2), (OTHER_SUBQUEUE, 3), (SUBQUEUE, 1)] {
            subqueues.push(change(subqueue, file), START);
        }
        subqueues.lose(ChangeNumber(1))
    };

    assert_eq!(losses(NewFiles), [1, 4].map(ChangeNumber));
    assert_eq!(losses(WriteBack), [1, 2, 4].map(ChangeNumber));
}

/// Subqueues whose uploads and batches end in any order, and in any way.
struct RandomRun {
    subqueues: Subqueues<()>,
    now: Duration,
    /// The changes that the cluster lacks, oldest first.
    unstored: Vec<(ChangeNumber, QueuedChange<()>)>,
    uploads: Vec<UploadTicket>,
    batches: Vec<SubqueueBatch>,
}

impl RandomRun {
    fn defer(&mut self, subqueue: SubqueueId, file: u64) {
        if self.subqueues.admits(subqueue, &change(subqueue, file).scope, self.now) {
            let number = self.subqueues.push(change(subqueue, file), self.now);
            self.subqueues.reset_upload(number, file.is_multiple_of(2));
            self.unstored.push((number, change(subqueue, file)));
        }
    }

    fn start_due_work(&mut self) {
        self.uploads.extend(std::iter::from_fn(|| self.subqueues.next_upload(self.now)));

        while let Some(batch) = self.subqueues.next_batch(self.now) {
            assert!(self.batches.iter().all(|other| other.subqueue != batch.subqueue));
            assert!(self.uploads.iter().all(|upload| !batch.changes.contains(&upload.change)));
            self.batches.push(batch);
        }
    }

    fn end_upload(&mut self, choice: usize, has_succeeded: bool) {
        let Some(index) = choice.checked_rem(self.uploads.len()) else { return };
        self.subqueues.end_upload(self.uploads.swap_remove(index), has_succeeded);
    }

    fn end_batch(&mut self, choice: usize, applied_count: usize) {
        let Some(index) = choice.checked_rem(self.batches.len()) else { return };
        let batch = self.batches.swap_remove(index);

        for number in batch.changes.into_iter().take(applied_count) {
            let position = self.unstored.iter().position(|(other, _)| *other == number).unwrap();
            let (_, change) = self.unstored.remove(position);
            for (_, overtaken) in &self.unstored[..position] {
                assert_ne!(overtaken.subqueue, change.subqueue);
                assert_ne!(overtaken.scope.subjects, change.scope.subjects);
            }
            self.subqueues.remove(number);
        }
        self.subqueues.end_batch(batch.subqueue, self.now);
    }
}

proptest! {
    #[test]
    fn each_subqueue_and_each_file_is_stored_in_order_and_in_the_end(
        steps in prop::collection::vec((0..9_u8, 0..3_u32, 0..8_usize), 0..100),
    ) {
        let mut run = RandomRun {
            subqueues: Subqueues::new(WriteBack),
            now: START,
            unstored: Vec::new(),
            uploads: Vec::new(),
            batches: Vec::new(),
        };

        for (action, small, choice) in steps {
            let subqueue = SubqueueId(small);
            match action {
                0..=2 => run.defer(subqueue, choice as u64),
                3 => run.end_upload(choice, small > 0),
                4 => run.end_batch(choice, small as usize),
                5 => run.subqueues.hurry(&run.subqueues.barrier(|change| change.subqueue == subqueue)),
                6 => run.subqueues.pause(subqueue, run.now + WRITE_BACK_DELAY),
                7 => run.now += WRITE_BACK_DELAY,
                _ => {
                    run.uploads.clear();
                    run.subqueues.restart();
                }
            }
            run.start_due_work();
        }

        // Without further failures, there is always running work or a timer.
        while !run.unstored.is_empty() {
            if run.uploads.is_empty() && run.batches.is_empty() {
                run.now = run.subqueues.wake_at(run.now).unwrap();
            }
            run.end_upload(0, true);
            run.end_batch(0, usize::MAX);
            run.start_due_work();
        }
        prop_assert!(run.subqueues.subqueues.is_empty());
    }
}
