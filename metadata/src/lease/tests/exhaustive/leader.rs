//! A leader in the model: the real table, and the stages through which requests pass.

use super::*;

/// A request or its reply. Each variant is one stage, and other steps can come between any two.
#[derive(Clone, Debug, Hash)]
pub enum Message {
    Start { id: HolderId, sent_at: Duration },
    End(HolderId),
    Renewal { header: HolderHeader, sent_at: Duration },
    ConfirmedRenewal { id: HolderId, sent_at: Duration, term: Duration },
    WriteWithIntent(File, OwnChange),
    Proposal { file: File, scope: Scope, author: Option<HolderHeader> },
    RefusedProposal(File),
    Read(Reader),
    BegunRead(Reader, JournalMark),
    ViewedRead(Reader, JournalMark, Versions),
    FinishedRead(Reader, JournalMark, Versions),
    PlainRead,
    ViewedPlainRead(Versions),
    Reply(Reply),
}

#[derive(Clone, Debug, Hash)]
pub enum Reply {
    Started { id: HolderId, sent_at: Duration },
    Renewed { id: HolderId, sent_at: Duration, renewal: LeaseRenewal },
    Listed { ticket: ReadTicket, leased_versions: Option<Versions> },
    Written { leased_versions: Option<Versions>, recalls: Recalls },
}

/// Why a holder reads the directory.
#[derive(Clone, Copy, Debug, Hash)]
pub enum Reader {
    Listing(ReadTicket),
    /// The reply to its own change brings the new state.
    Author(HolderHeader),
}

impl Reader {
    fn header(self) -> HolderHeader {
        match self {
            Reader::Listing(ticket) => ticket.header,
            Reader::Author(header) => header,
        }
    }
}

/// A result that a client gets once its barrier is open.
#[derive(Clone, Debug, Hash)]
pub struct HeldResult {
    pub barrier: Barrier,
    pub since: Duration,
    pub versions: Versions,
}

/// What remains of a request. The next stage waits for the result.
#[derive(Clone, Debug, Default, Hash)]
pub struct Progress {
    pub result: Option<HeldResult>,
    pub next: Option<Message>,
}

impl From<Message> for Progress {
    fn from(message: Message) -> Progress {
        Progress { result: None, next: Some(message) }
    }
}

#[derive(Clone, Hash)]
pub struct Leader {
    pub table: ReadLeaseTable,
    is_deposed: bool,
    versions: Versions,
    /// The version that each applied request has written, for its retries.
    kept_results: BTreeMap<RequestId, u64>,
    /// All holders that were ever added to the replicated state.
    holders: BTreeSet<HolderId>,
}

impl Leader {
    pub fn new() -> Leader {
        Leader {
            table: ReadLeaseTable::new(BTreeMap::new(), START),
            is_deposed: false,
            versions: Versions::default(),
            kept_results: BTreeMap::new(),
            holders: BTreeSet::new(),
        }
    }

    /// Returns the successor. Holders leave the replicated state as early as the table allows.
    pub fn depose(&mut self, now: Duration) -> Leader {
        let rows =
            self.holders.iter().filter_map(|id| Some((*id, self.table.user_of(*id)?.into())));
        let successor = Leader { table: ReadLeaseTable::new(rows.collect(), now), ..self.clone() };
        self.is_deposed = true;
        successor
    }

    /// Takes a request through one stage.
    pub fn serve(&mut self, request: RequestId, message: Message, now: Duration) -> Progress {
        let hold = |barrier, versions, next| Progress {
            result: Some(HeldResult { barrier, since: now, versions }),
            next,
        };

        match message {
            Message::Start { id, sent_at } => {
                assert!(self.table.handle_start(id, USER, MountId(id.0), now));
                self.holders.insert(id);
                Message::Reply(Reply::Started { id, sent_at }).into()
            }
            Message::End(id) => {
                self.table.handle_end(id);
                Progress::default()
            }

            Message::Renewal { header, sent_at } => {
                let term = self.table.handle_renewal(header, now);
                let has_majority = !self.is_deposed;
                let renewal = Message::ConfirmedRenewal { id: header.id, sent_at, term };
                Progress { result: None, next: has_majority.then_some(renewal) }
            }
            Message::ConfirmedRenewal { id, sent_at, term } => {
                let renewal = LeaseRenewal { term, recalls: self.table.recalls(id) };
                Message::Reply(Reply::Renewed { id, sent_at, renewal }).into()
            }

            Message::WriteWithIntent(file, change) => {
                self.table.record_intent(change.header, change.intent);
                Message::Proposal { file, scope: Scope::Item, author: Some(change.header) }.into()
            }
            Message::Proposal { file, scope, author } => {
                let change = self.apply(request, file, scope);
                let barrier = self.table.handle_change(change, now);
                let next = author.map(|header| Message::Read(Reader::Author(header)));
                hold(barrier, file.only(self.kept_results[&request]), next)
            }
            Message::RefusedProposal(file) => {
                let change =
                    AppliedChange { read_set: read_set_of(file.row()), ..Default::default() };
                let barrier = self.table.handle_change(change, now);
                hold(barrier, file.only(self.versions[file as usize]), None)
            }

            Message::Read(reader) => {
                self.table.forget_intent(reader.header().id, request);
                Message::BegunRead(reader, self.table.begin_read(reader.header())).into()
            }
            Message::BegunRead(reader, mark) => {
                Message::ViewedRead(reader, mark, self.versions).into()
            }
            Message::ViewedRead(reader, mark, versions) => {
                let next = Message::FinishedRead(reader, mark, versions);
                hold(self.listing_barrier(), versions, Some(next))
            }
            Message::FinishedRead(reader, mark, versions) => {
                let id = reader.header().id;
                let leases =
                    self.table.grant(LeaseKind::Content, id, mark, [&below_root(DIRECTORY)], now);
                let leased_versions = leases.contains(&DIRECTORY).then_some(versions);
                let reply = match reader {
                    Reader::Listing(ticket) => Reply::Listed { ticket, leased_versions },
                    Reader::Author(_) => {
                        Reply::Written { leased_versions, recalls: self.table.recalls(id) }
                    }
                };
                Message::Reply(reply).into()
            }

            Message::PlainRead => Message::ViewedPlainRead(self.versions).into(),
            Message::ViewedPlainRead(versions) => hold(self.listing_barrier(), versions, None),
            Message::Reply(_) => unreachable!("replies go to mounts"),
        }
    }

    /// Writes a file without reading it. A retry only reads the kept result.
    fn apply(&mut self, request: RequestId, file: File, scope: Scope) -> AppliedChange {
        let result_row = vec![b'r', request.0 as u8];
        let read_set = read_set_of(result_row.clone());
        let mut change = AppliedChange { request: Some(request), read_set, ..Default::default() };

        self.kept_results.entry(request).or_insert_with(|| {
            change.rows = vec![file.row(), result_row];
            change.invalidations.insert(match scope {
                Scope::Item => {
                    Invalidation::Item { lease: DIRECTORY, item: CachedItem::Inode(file.inode()) }
                }
                Scope::Tree => Invalidation::Tree(InodeId::ROOT),
                Scope::User => Invalidation::User(USER.into()),
                Scope::All => Invalidation::All,
            });
            self.versions[file as usize] += 1;
            self.versions[file as usize]
        });
        change
    }

    fn listing_barrier(&self) -> Barrier {
        let range = (Bound::Included(X.row()), Bound::Included(Y.row()));
        self.table.barrier_for(&ReadSet { keys: BTreeSet::new(), ranges: vec![range] })
    }
}
