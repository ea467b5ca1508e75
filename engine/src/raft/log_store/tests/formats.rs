//! Checks that Raft's messages, log, snapshots and backups match the recorded ones.
//!
//! See `support/formats/README.md`.

use crate::chunk_store::tests::machine::Machine;
use crate::raft::backup;
use crate::raft::codec::{self, EntryForm, LogIdForm, Stored, StoredMembershipForm};
use crate::raft::log_store::group::{self, GroupHeader};
use crate::raft::log_store::record::{Record, records};
use crate::raft::snapshot::{SnapshotWriter, StatePosition};
use crate::raft::wire::*;
use dfs_core::format::FormatLevel;
use dfs_core::wire::Request;
use dfs_formats::Catalog;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// A placeholder for `dfs-core`'s entries, whose formats that crate tests.
#[derive(Serialize, Deserialize)]
struct CoreEntry;

/// Compares Raft's encodings with the recorded ones.
#[test]
fn encodings_are_as_recorded() {
    let mut catalog = Catalog::default();
    add_messages(&mut catalog);
    catalog.message::<KnownPage>("snapshot known page".to_owned());
    catalog.message::<SnapshotPart>("snapshot part".to_owned());
    add_log(&mut catalog);
    add_state(&mut catalog);
    catalog.message::<backup::StoreRecord>("backup state".to_owned());
    catalog.check("raft");

    // Exempt some types: the snapshot file already covers `SnapshotHeader`, and the chunk index
    // covers `StopRecord` and `Position`. The others implement serde only because openraft requires
    // it, or for a disposable scrub position.
    catalog.require_types(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        &[
            "SnapshotHeader",
            "Member",
            "Applied",
            "ScrubCursor",
            "PagePosition",
            "StopRecord",
            "Position",
        ],
    );
}

/// Adds every Raft request and reply to the format catalog, and checks that none is missing.
fn add_messages(catalog: &mut Catalog) {
    // Adds a request and its reply to the catalog, and returns the method number.
    macro_rules! call {
        ($request:ty) => {
            call!($request, $request)
        };
        ($request:ty, $sampled:ty) => {{
            let name =
                format!("call raft {:03} version {}", <$request>::METHOD, <$request>::VERSION);
            catalog.message::<$sampled>(format!("{name} request"));
            catalog.message::<<$request as Request>::Reply>(format!("{name} reply"));
            <$request>::METHOD
        }};
    }

    let methods = [
        call!(AskVote),
        call!(AskPreVote),
        call!(Append, Append<CoreEntry>),
        call!(StreamAppends),
        call!(InstallSnapshot),
        call!(TransferLeadership),
        call!(Introduce),
        call!(ShowTerm),
        call!(FetchSnapshot),
        call!(AskLowSpace),
    ];
    for row in RAFT.rows {
        assert!(methods.contains(&row.method), "add {} to `add_messages`", row.name);
    }
}

/// Adds the encodings of log entries, records and record groups to the format catalog.
fn add_log(catalog: &mut Catalog) {
    catalog
        .messages::<EntryForm<CoreEntry>>(&format!("log entry version {}", <EntryForm>::VERSION));

    let (head, id, vote) = catalog.sample().value;
    for record in [
        Record::Head(head),
        Record::Entry(id, b"entry"),
        Record::Vote(vote),
        Record::Truncate(Some(id)),
        Record::Purge(id),
        Record::Committed(id),
    ] {
        // A new variant also needs a value in the list above.
        let name = match record {
            Record::Head(_) => "head",
            Record::Entry(..) => "entry",
            Record::Vote(_) => "vote",
            Record::Truncate(_) => "truncate",
            Record::Purge(_) => "purge",
            Record::Committed(_) => "committed",
        };

        let mut bytes = Vec::new();
        record.write(&mut bytes);
        assert_eq!(records(&bytes).collect::<Vec<_>>(), [Ok(record)]);
        catalog.bytes(format!("log record {name}"), bytes);
    }

    let header = GroupHeader { log: 1, segment: 2, offset: 512, previous: 3 };
    catalog.bytes("log group", group::encode(&header, b"records").0);
    catalog
        .bytes("log group with a mask, first bytes", &group::encode(&header, &[0; 2048]).0[..64]);
}

/// Adds the encodings of the state machine, snapshots and backups to the format catalog.
///
/// All values are arbitrary samples.
fn add_state(catalog: &mut Catalog) {
    let (last, mut stored): (LogIdForm, StoredMembershipForm) = catalog.sample().value;
    stored.membership.voters = vec![stored.membership.members.keys().copied().collect()];
    catalog.constants("state", include_str!("../../state_machine.rs"), "_KEY: [u8");
    catalog.bytes("state applied", codec::encode(&last));
    catalog.bytes("state membership", codec::encode(&stored));
    catalog.bytes("state number", codec::encode(&300_u64));
    catalog.text(
        "state digest",
        dfs_metadata::extend_digest(1, 2, &vec![(vec![3], Some(vec![4])), (vec![5], None)]),
    );

    let machine = Machine::new();
    let membership = stored.try_into().unwrap();
    let last = Some(last.into());
    let position = StatePosition { last, membership, log_bytes: 1, digest: 2, raised_at: Some(3) };
    let mut writer =
        SnapshotWriter::create(&*machine.disk(), "snapshot", &position, Some(vec![3])).unwrap();
    writer.page(&vec![(vec![4], vec![5])]).unwrap();
    writer.finish().unwrap();
    machine.with_file("snapshot", |bytes| catalog.bytes("snapshot file", bytes));

    catalog.constants("backup frame", include_str!("../../backup.rs"), ": u8 =");
    catalog.bytes("backup entries", codec::encode(&vec![b"entry".to_vec()]));
    catalog.bytes("backup footer", backup::footer(FormatLevel(1), 2).unwrap());
}
