//! Runs random histories, and checks that the state machine and a simple model agree, however entries are batched.

use super::group_index::scan;
use super::model::{Model, State};
use super::*;
use crate::id::ChunkId;
use crate::limit::SMALL_FILE_MS;
use crate::repair::{RecordedNeed, ScanRange};
use crate::wire::membership::{CopyOrder, CopyReason, LateReport, OrderMark, OrderOutcome, Receipt};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeSet;

const NODES: u64 = 4;
/// The size of source files in bytes, in uploads that state a size.
const SIZE: u64 = 300_000;
const NAMES: [&str; 8] = ["a", "b", "a/b", "a/b/c", "a!", "a/d", "a0", "e/f/g"];

/// Sources and targets of moves: files and directories.
const PLACES: [&str; 12] = ["a", "b", "a/b", "a/b/c", "a!", "a/d", "a0", "e/f/g", "e", "e/f", "h", "h/i/j"];

/// One step of a random history. Numbers are mapped to files and chunks that exist.
#[derive(Clone, Debug)]
enum Step {
    Create { nonce: u8, name: usize, empty: bool, sized: bool, replace: Replace, nodes: Vec<NodeId> },
    Allocate { nonce: u8, group: u32, raise: u32, nodes: Vec<NodeId>, reports: Vec<Reports> },
    Commit { nonce: u8, complete: bool, size: u64, reports: Vec<Reports> },
    Reserve,
    Store { nonce: u8, name: usize, any: bool, nodes: Vec<NodeId>, chunk: Option<Reports> },
    Delete { request: u8, name: usize, by_id: bool },
    DeleteMany { request: u8, prefix: usize, names: Vec<usize> },
    Move { request: u8, from: usize, to: usize },
    MakeDirectory { request: u8, place: usize },
    RemoveDirectory { request: u8, place: usize, when_empty: bool },
    Resume { nonce: u8, name: usize, sized: bool, replace: Replace },
    Late { nonce: u8, reports: Vec<Reports> },
    Receipts { reporter: u64, told: Vec<ReportedChunk> },
    Reclaim,
    Again { step: prop::sample::Index },
    Wait { minutes: u64 },
}

/// Reports of one group, optionally changed to match its current placement.
#[derive(Clone, Debug)]
struct Reports {
    fitted: bool,
    report: GroupReport,
}

/// A receipt for some reported chunk.
#[derive(Clone, Debug)]
struct ReportedChunk {
    chunk: prop::sample::Index,
    epoch: Option<u32>,
    copy: Option<(u64, Option<u64>)>,
    outcome: u8,
}

fn receipts() -> impl Strategy<Value = Vec<ReportedChunk>> {
    let epoch = prop_oneof![9 => Just(None), 1 => (1_u32..4).prop_map(Some)];
    let copy = prop::option::weighted(0.8, (1..=NODES + 1, prop::option::of(1..=NODES)));
    let one = (any::<prop::sample::Index>(), epoch, copy, 0_u8..10);
    vec(one.prop_map(|(chunk, epoch, copy, outcome)| ReportedChunk { chunk, epoch, copy, outcome }), 0..4)
}

fn placement() -> impl Strategy<Value = Vec<NodeId>> {
    let sound = prop::sample::subsequence((1..=NODES).collect::<Vec<_>>(), 2..=3).prop_shuffle();
    prop_oneof![9 => sound, 1 => vec(1..=NODES + 1, 0..4)].prop_map(|nodes| ids(&nodes))
}

/// Random reports of one group. They have few distinct epochs and checksums, so that chunks are reported repeatedly,
/// and often whole runs, so that files become complete.
fn reports() -> impl Strategy<Value = Vec<Reports>> {
    let holders = prop::sample::subsequence((1..=NODES).collect::<Vec<_>>(), 1..=3);
    let length = prop_oneof![8 => Just(CHUNK), 1 => Just(9_u32), 1 => Just(8), 1 => Just(0)];
    let other = prop::bool::weighted(0.1);
    let parts = (0_u32..3, 1_u32..3, 0_u32..4, 1_u32..4, length, other, holders, prop::bool::weighted(0.8));
    let one = parts.prop_map(|(group, epoch, first, count, last, other, holders, fitted)| {
        let slots = first..first + count;
        let length = |slot| if slot + 1 == first + count { last } else { CHUNK };
        let told = |slot| chunk(group * 16 + slot, length(slot), u8::from(other), &holders);
        Reports { fitted, report: report(group, epoch, slots.map(told).collect()) }
    });
    vec(one, 0..3)
}

fn step() -> impl Strategy<Value = Step> {
    let name = 0..NAMES.len();
    let replace = prop_oneof![3 => Just(Replace::Never), 3 => Just(Replace::Seen), 1 => Just(Replace::Any)];
    prop_oneof![
        4 => (0_u8..4, name.clone(), (any::<bool>(), any::<bool>()), replace.clone(), placement())
            .prop_map(|(nonce, name, (empty, sized), replace, nodes)| {
                Step::Create { nonce, name, empty, sized, replace, nodes }
            }),
        2 => (0_u8..4, name.clone(), prop::bool::weighted(0.8), replace)
            .prop_map(|(nonce, name, sized, replace)| Step::Resume { nonce, name, sized, replace }),
        6 => (0_u8..4, 0_u32..3, 0_u32..3, placement(), reports()).prop_map(|(nonce, group, raise, nodes, reports)| {
            Step::Allocate { nonce, group, raise, nodes, reports }
        }),
        6 => (0_u8..4, prop::bool::weighted(0.9), 0_u64..400_000, reports())
            .prop_map(|(nonce, complete, size, reports)| Step::Commit { nonce, complete, size, reports }),
        1 => Just(Step::Reserve),
        4 => (0_u8..4, name.clone(), any::<bool>(), placement(), reports()).prop_map(|(nonce, name, any, nodes, reports)| {
            Step::Store { nonce, name, any, nodes, chunk: reports.into_iter().next() }
        }),
        3 => (0_u8..6, name.clone(), any::<bool>())
            .prop_map(|(request, name, by_id)| Step::Delete { request, name, by_id }),
        1 => (0_u8..6, 0..PLACES.len(), vec(name, 0..6))
            .prop_map(|(request, prefix, names)| Step::DeleteMany { request, prefix, names }),
        2 => (0_u8..6, 0..PLACES.len(), 0..PLACES.len())
            .prop_map(|(request, from, to)| Step::Move { request, from, to }),
        2 => (0_u8..6, 0..PLACES.len()).prop_map(|(request, place)| Step::MakeDirectory { request, place }),
        2 => (0_u8..6, 0..PLACES.len(), any::<bool>())
            .prop_map(|(request, place, when_empty)| Step::RemoveDirectory { request, place, when_empty }),
        3 => (0_u8..4, reports()).prop_map(|(nonce, reports)| Step::Late { nonce, reports }),
        4 => (1..=NODES, receipts()).prop_map(|(reporter, told)| Step::Receipts { reporter, told }),
        1 => Just(Step::Reclaim),
        4 => any::<prop::sample::Index>().prop_map(|step| Step::Again { step }),
        1 => prop_oneof![4 => 1_u64..10, 1 => Just(24 * 60)].prop_map(|minutes| Step::Wait { minutes }),
    ]
}

/// Returns the command of a step, as a client that knows the model would send it.
fn command(step: &Step, model: &Model, log: &[Entry]) -> Proposal {
    let file = |nonce: u8| model.latest(UploadNonce(nonce.into())).unwrap_or(FileId(77));
    let told = |nonce: u8, reports: &[Reports]| -> Vec<GroupReport> {
        let upload = model.uploads.get(&file(nonce));
        let told = |reports: &Reports| match upload.filter(|_| reports.fitted) {
            Some(upload) => upload.fit(reports.report.clone()),
            None => reports.report.clone(),
        };
        reports.iter().map(told).collect()
    };
    match step {
        Step::Create { nonce, name, empty, sized, replace, nodes } => {
            let request = CreateFile { replace: *replace, ..create_request((*nonce).into(), NAMES[*name]) };
            let nodes = if *empty { vec![] } else { nodes.clone() };
            let size_hint = if *empty { Some(0) } else { sized.then_some(SIZE) };
            CreateUpload { request: CreateFile { size_hint, ..request }, nodes, random: RANDOM }.into()
        }
        Step::Resume { nonce, name, sized, replace } => {
            let size = if *sized { SIZE } else { 0 };
            let request = resume_request((*nonce).into(), NAMES[*name], size);
            ResumeUpload { replace: *replace, ..request }.into()
        }
        Step::Allocate { nonce, group, raise, nodes, reports } => {
            let request = allocate_request(file(*nonce), (*nonce).into(), *group, 1 + raise);
            let request = AllocateGroup { reports: told(*nonce, reports), ..request };
            PlaceGroup { request, nodes: nodes.clone() }.into()
        }
        Step::Commit { nonce, complete, size, reports } => {
            let known = model.uploads.get(&file(*nonce)).map_or(0, |upload| upload.size());
            let size = if *complete { known } else { *size };
            commit_request(file(*nonce), (*nonce).into(), size, told(*nonce, reports)).into()
        }
        Step::Reserve => ReserveIds { random: 0 }.into(),
        Step::Store { nonce, name, any, nodes, chunk } => {
            let replace = if *any { Replace::Any } else { Replace::Never };
            let create = CreateFile { replace, ..create_request((*nonce).into(), NAMES[*name]) };
            let first = model.reserved.last().map_or(77, |reserved| reserved.ids.start.0);
            let blob = BlobId { file: FileId(first + u64::from(*nonce)), random: RANDOM };
            let chunk = chunk.as_ref().map(|Reports { fitted, report }| {
                let told = &report.chunks[0];
                let holders = if *fitted { nodes.iter().copied().take(2).collect() } else { told.holders.clone() };
                ChunkReport { index: ChunkIndex(0), holders, ..told.clone() }
            });
            let nodes = nodes.iter().map(|node| group::PlacedNode { node: *node, generation: 0 });
            let nodes = if chunk.is_some() { nodes.collect() } else { vec![] };
            StoreSmallFile { edit: None, create, blob, until: ClusterTime(model.now + SMALL_FILE_MS), nodes, chunk }
                .into()
        }
        Step::Delete { request, name, by_id } => {
            let id = model.visible.get(NAMES[*name]).map_or(FileId(77), |(file, _)| *file);
            let target = if *by_id { FileTarget::Id(id) } else { by_name(NAMES[*name]) };
            let (request, first_tried) = (RequestId((*request).into()), ClusterTime(model.now));
            RequestKey { id: request, first_tried }.of(DeleteFile { target }).into()
        }
        Step::DeleteMany { request, prefix, names } => {
            let id = |name: &usize| model.visible.get(NAMES[*name]).map_or(FileId(77), |(file, _)| *file);
            let (request, first_tried) = (RequestId((*request).into()), ClusterTime(model.now));
            let (prefix, files) = (PLACES[*prefix].to_owned(), names.iter().map(id).collect());
            RequestKey { id: request, first_tried }.of(DeleteFiles { prefix, files }).into()
        }
        Step::Move { request, from, to } => {
            let (request, first_tried) = (RequestId((*request).into()), ClusterTime(model.now));
            let (from, to) = (name(PLACES[*from]), name(PLACES[*to]));
            RequestKey { id: request, first_tried }.of(MoveName { replaces: false, from, to }).into()
        }
        Step::MakeDirectory { request, place } => {
            let (request, first_tried) = (RequestId((*request).into()), ClusterTime(model.now));
            RequestKey { id: request, first_tried }
                .of(MakeDirectory { is_exclusive: false, name: name(PLACES[*place]), attributes: WallTime(7).into() })
                .into()
        }
        Step::RemoveDirectory { request, place, when_empty } => {
            let (request, first_tried) = (RequestId((*request).into()), ClusterTime(model.now));
            RequestKey { id: request, first_tried }
                .of(RemoveDirectory { name: name(PLACES[*place]), when_empty: *when_empty })
                .into()
        }
        Step::Late { nonce, reports } => {
            let file = file(*nonce);
            let late = |report: &GroupReport| {
                let epoch = report.epoch;
                let late = move |chunk: ChunkReport| {
                    let ChunkReport { index, length, checksum, holders, .. } = chunk;
                    LateReport { chunk: chunk_id(file, index), epoch, length, checksum, holders }
                };
                report.chunks.clone().into_iter().map(late)
            };
            let reports = told(*nonce, reports).iter().flat_map(late).collect();
            RecordCopies { reporter: NodeId(1), incarnation: Incarnation(1), reports }.into()
        }
        Step::Receipts { reporter, told } => {
            let receipts = told.iter().filter_map(|told| receipt(told, model)).collect();
            RecordReceipts { reporter: NodeId(*reporter), incarnation: Incarnation(1), receipts }.into()
        }
        Step::Again { step } => {
            let Entry { request, command, .. } = log[step.index(log.len())].clone();
            Proposal { request, command }
        }
        Step::Reclaim => ReclaimSpace::default().into(),
        Step::Wait { .. } => Tick.into(),
    }
}

/// Returns the receipt of a reported chunk.
fn receipt(told: &ReportedChunk, model: &Model) -> Option<Receipt> {
    let known: Vec<(ChunkId, u32, Digest)> = model.known().collect();
    let (chunk, epoch, checksum) = *known.get(told.chunk.index(known.len().max(1)))?;
    let copy = told.copy.map(|(target, replaces)| CopyOrder {
        target: NodeId(target),
        incarnation: Incarnation(1),
        drops: 0,
        replaces: replaces.map(NodeId),
        reason: CopyReason::NodeDead,
    });
    let outcome = match told.outcome {
        0..=5 => OrderOutcome::Done { read_back: checksum },
        6 => OrderOutcome::Done { read_back: Digest::of(b"other") },
        7 => OrderOutcome::SourceMissing,
        8 => OrderOutcome::SourceDamaged,
        _ => OrderOutcome::TargetFailed,
    };
    let mark = OrderMark { term: 1, index: 1 };
    Some(Receipt { mark, chunk, epoch: Epoch(told.epoch.unwrap_or(epoch)), copy, outcome })
}

fn expected(model: &mut Model, Proposal { request, command }: &Proposal) -> Result<Outcome, Refusal> {
    if let Some(kept) = request.map(|key| model.kept(key)).transpose()?.flatten() {
        return if kept.is_of(command) { Ok(kept) } else { Err(Refusal::Malformed) };
    }
    let outcome = execute(model, command)?;
    model.answers.extend(request.map(|key| (key.id, (model.now, outcome.clone()))));
    Ok(outcome)
}

fn execute(model: &mut Model, command: &Command) -> Result<Outcome, Refusal> {
    match command {
        Command::CreateUpload(CreateUpload { request, nodes, .. }) => {
            model.create(request, nodes).map(Outcome::CreateUpload)
        }
        Command::PlaceGroup(PlaceGroup { request, nodes }) => model.allocate(request, nodes).map(Outcome::PlaceGroup),
        Command::CommitFile(request) => model.commit(request).map(Outcome::CommitFile),
        Command::ReserveIds(_) => Ok(Outcome::ReserveIds(model.reserve())),
        Command::StoreSmallFile(command) => model.store(command).map(Outcome::StoreSmallFile),
        Command::DeleteFile(request) => model.delete(request).map(Outcome::DeleteFile),
        Command::DeleteFiles(request) => model.delete_files(request).map(Outcome::DeleteFiles),
        Command::MoveName(request) => model.rename(request).map(Outcome::MoveName),
        Command::MakeDirectory(request) => model.make_directory(request).map(Outcome::MakeDirectory),
        Command::RemoveDirectory(request) => model.remove_directory(request).map(Outcome::RemoveDirectory),
        Command::RecordCopies(RecordCopies { reporter, reports, .. }) => {
            model.record_copies(*reporter, reports);
            Ok(Outcome::RecordCopies(()))
        }
        Command::RecordReceipts(RecordReceipts { reporter, receipts, .. }) => {
            model.record_receipts(*reporter, receipts);
            Ok(Outcome::RecordReceipts(()))
        }
        Command::ResumeUpload(request) => model.resume(request).map(Outcome::ResumeUpload),
        Command::RegisterNode(_) => Ok(Outcome::RegisterNode(Incarnation(1))),
        Command::Initialise(_) => Ok(Outcome::Initialise(())),
        Command::Tick(_) => Ok(Outcome::Tick(())),
        Command::ReclaimSpace(_) => Ok(Outcome::ReclaimSpace(model.reclaim())),
        Command::ChangeSettings(_)
        | Command::CopyFile(_)
        | Command::UncountCopies(_)
        | Command::SetNodeMode(_)
        | Command::SetReplication(_)
        | Command::RecordEvents(_)
        | Command::ConfirmPosition(_)
        | Command::DiscardUnknown(_)
        | Command::RecordRequest(_)
        | Command::SetAttributes(_) => {
            unreachable!("the histories have no such command")
        }
    }
}

/// Compares the results of all queries.
fn check(machine: &Machine, model: &Model) -> Result<(), TestCaseError> {
    let visible: Vec<FileInfo> = model.visible.values().map(|(file, size)| model.info(*file, *size)).collect();
    prop_assert_eq!(machine.list("", None, 1000).entries, model.entries());
    for info in &visible {
        prop_assert_eq!(machine.stat(info.name.as_str()), Ok(info.clone()));
    }
    for file in model.uploads.keys() {
        let found = stat(&machine.state, &FileTarget::Id(*file));
        prop_assert_eq!(found.ok(), model.readable(*file).map(|size| model.info(*file, size)), "file {}", file);
        let located =
            locate(&machine.state, &LocateGroups { file: *file, content: *file, first: GroupIndex(0), limit: 64 });
        let located = located.ok().map(|mut groups| {
            groups.iter_mut().for_each(|group| group.holders.sort_by_key(|holder| holder.node));
            groups
        });
        prop_assert_eq!(located, model.locate(*file), "file {}", file);
    }
    let removed = |file: &&FileId| !matches!(model.uploads[*file].state, State::Committed(_));
    let removed = model.uploads.keys().filter(removed).filter(|file| model.readable(**file).is_some());
    let listed = {
        let request = ListDeleted { prefix: String::new(), whole_name: false, after: None, limit: 1000 };
        list_deleted(&machine.state, ClusterTime(machine.now), &request).unwrap()
    };
    let listed: BTreeSet<FileId> = listed.files.into_iter().map(|deleted| deleted.info.file).collect();
    prop_assert_eq!(listed, removed.copied().collect::<BTreeSet<_>>());
    check_group_index(machine, model)?;
    let totals = counters(&machine.state).unwrap();
    let open = model.uploads.values().filter(|upload| upload.state == State::Open).count();
    prop_assert_eq!(totals.files, visible.len() as u64);
    prop_assert_eq!(totals.file_bytes, visible.iter().map(|info| info.size).sum::<u64>());
    prop_assert_eq!(totals.open_uploads, open as u64);
    prop_assert_eq!(machine.state.pairs.keys().filter(|key| key[0] == NONCES.number()).count(), open);
    check_derived(machine, model)
}

/// Compares the indexes of groups with what a scan of all chunks gives.
fn check_group_index(machine: &Machine, model: &Model) -> Result<(), TestCaseError> {
    let listed = |range: ScanRange| scan(machine, range, 3).into_iter().map(|(file, group)| (file, group.0));
    for node in (0..NODES + 2).map(NodeId) {
        prop_assert_eq!(listed(ScanRange::OnNode(node)).collect::<BTreeSet<_>>(), model.placed_on(node));
    }
    let (few, unchecked) = model.needing_repair();
    prop_assert_eq!(listed(ScanRange::Needing(RecordedNeed::Copies)).collect::<BTreeSet<_>>(), few);
    prop_assert_eq!(listed(ScanRange::Needing(RecordedNeed::Checks)).collect::<BTreeSet<_>>(), unchecked);
    Ok(())
}

/// Compares the counts and lists that the state keeps with ones that are computed from scratch.
fn check_derived(machine: &Machine, model: &Model) -> Result<(), TestCaseError> {
    let mut entries = BTreeMap::<&str, BTreeSet<&str>>::new();
    for directory in &model.directories {
        entries.entry(directory.as_str()).or_default();
    }
    for name in model.visible.keys().chain(&model.directories) {
        for (at, _) in name.match_indices('/') {
            let below = &name[at + 1..];
            entries.entry(&name[..at]).or_default().insert(below.split_once('/').map_or(below, |(first, _)| first));
        }
    }
    let mut uploads = BTreeMap::<String, Vec<FileId>>::new();
    for (file, upload) in model.uploads.iter().rev().filter(|(_, upload)| upload.state == State::Open) {
        uploads.entry(upload.request.name.to_string()).or_default().push(*file);
    }
    let (mut counted, mut listed) = (BTreeMap::new(), BTreeMap::new());
    let (mut ages, mut order) = (BTreeMap::new(), Vec::new());
    for (key, value) in &machine.state.pairs {
        match inspect::record(key, value).unwrap() {
            Some(inspect::StateRecord::Directory(_, record)) => {
                let name = tree::name(&machine.state, record.parent, &record.component).unwrap();
                counted.insert(name.to_string(), record.entries);
            }
            Some(inspect::StateRecord::OpenUploads(name, files)) => drop(listed.insert(name, files)),
            Some(inspect::StateRecord::Request(request, record)) => drop(ages.insert(request, record.at)),
            Some(inspect::StateRecord::RequestOrder(number, request)) => order.push((number, request)),
            _ => {}
        }
    }
    let entries = entries.into_iter().map(|(name, entries)| (name.to_owned(), entries.len() as u64));
    prop_assert_eq!(counted, entries.collect::<BTreeMap<_, _>>());
    prop_assert_eq!(listed, uploads);
    let totals = counters(&machine.state).unwrap();
    let bounds = REQUEST_ORDER.bounds(&machine.state).unwrap();
    let numbers: Vec<u64> = order.iter().map(|(number, _)| *number).collect();
    prop_assert_eq!(numbers, (bounds.first..bounds.next).collect::<Vec<_>>());
    let ages: Option<Vec<ClusterTime>> = order.iter().map(|(_, request)| ages.remove(request)).collect();
    let ages = ages.expect("a result of each request");
    prop_assert!(ages.is_sorted());
    prop_assert_eq!(ages.first().copied(), totals.oldest_request);
    let stored = machine.bytes_of(&[REQUESTS.number(), REQUEST_ORDER.number()]) as u64;
    prop_assert!((stored..=stored + 32 * ages.len() as u64).contains(&totals.request_bytes));
    Ok(())
}

/// Plays a history. Failures are values, not panics, so that shrinking is fast and quiet.
fn live(steps: &[Step]) -> Result<Machine, TestCaseError> {
    let mut machine = Machine::with_nodes(NODES);
    let mut model = Model { nodes: NODES, ..Model::default() };
    for step in steps {
        if let Step::Wait { minutes } = step {
            machine.now += minutes * 60_000;
            model.now = machine.now;
        }
        let command = command(step, &model, &machine.log);
        let told = expected(&mut model, &command);
        prop_assert_eq!(machine.execute(command.clone()), told, "{:?}", command);
        check(&machine, &model)?;
    }
    Ok(machine)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn the_state_machine_behaves_like_a_simple_model(steps in vec(step(), 1..60)) {
        live(&steps)?;
    }

    #[test]
    fn the_same_log_in_any_batches_gives_the_same_state(
        steps in vec(step(), 1..40), sizes in vec(1_usize..9, 1..10),
    ) {
        let machine = live(&steps)?;
        let mut state = Memory::default();
        let mut log = &machine.log[..];
        for size in sizes.iter().cycle() {
            let (batch, rest) = log.split_at((*size).min(log.len()));
            let mut overlay = StateOverlay::new(&state);
            for entry in batch {
                let change = apply(&overlay, entry).unwrap();
                let _ = overlay.add(change);
            }
            let changes = overlay.into_changes();
            state.write(changes);
            log = rest;
            if log.is_empty() {
                break;
            }
        }
        prop_assert_eq!(state.pairs, machine.state.pairs);
    }
}

#[test]
fn the_random_histories_reach_every_outcome() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    let mut runner = TestRunner::deterministic();
    let mut reached = BTreeMap::<String, u32>::new();
    for _ in 0..400 {
        let steps = vec(step(), 60).new_tree(&mut runner).unwrap().current();
        let mut machine = Machine::with_nodes(NODES);
        let mut model = Model { nodes: NODES, ..Model::default() };
        for step in &steps {
            if let Step::Wait { minutes } = step {
                machine.now += minutes * 60_000;
                model.now = machine.now;
            }
            let command = command(step, &model, &machine.log);
            let _ = expected(&mut model, &command);
            let outcome = format!("{:?}", machine.execute(command));
            let word = outcome.split(|c: char| "{ ".contains(c) || c.is_ascii_digit()).next().unwrap_or_default();
            let word: String = word.split('(').take(3).collect::<Vec<_>>().join("(");
            *reached.entry(word).or_default() += 1;
        }
    }
    for word in [
        "Ok(CreateUpload",
        "Ok(PlaceGroup",
        "Ok(CommitFile",
        "Ok(StoreSmallFile",
        "Ok(DeleteFile",
        "Ok(DeleteFiles([FileId",
        "Ok(RecordCopies",
        "Ok(RecordReceipts",
        "Ok(ReclaimSpace(true",
        "Ok(MoveName(File",
        "Ok(MoveName(Directory",
        "Ok(ResumeUpload(Nothing",
        "Ok(ResumeUpload(Other",
        "Ok(ResumeUpload(Resumed",
        "Err(NameExists",
        "Err(NameConflict",
        "Err(Replaced",
        "Err(StaleEpoch",
        "Err(BadReport",
        "Err(Incomplete",
        "Err(UploadGone",
        "Err(TokenExpired",
        "Err(CopiesLost",
        "Err(OutcomeUnknown",
        "Err(NotFound",
        "Err(TooFewNodes",
        "Err(Malformed",
    ] {
        assert!(reached.keys().any(|reached| reached.starts_with(word)), "{word} is not in {reached:?}");
    }
}
