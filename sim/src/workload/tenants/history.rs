//! Checks exactly how long a read outlasts the deletion of its file. The model only bounds that.

use super::file::Pick;
use super::model::{BEGUN_USE_LASTS, Directory};
use super::{BYTES_STAY_SECRET, GRANTS_WORK, GUEST, OWNER, Tenants};
use crate::check::verdict::Verdict;
use crate::world::random::Random;
use dfs_core::wire::metadata::{FileTarget, ListExtents, OpenEntry, Principal, Right, Rights};
use std::time::Duration;
use tokio::time::sleep;

/// How long before and after the limit the guest tries to read.
const MARGIN: Duration = Duration::from_secs(30);

impl Tenants<'_> {
    /// Deletes a file that the guest reads without rights on history. No fault may be active.
    pub async fn read_across_deletion(&self, random: &mut Random) -> Verdict {
        let guest = self.tenant(GUEST);
        let owner = self.tenant(OWNER);
        let (file, room) = owner.pick_located_file(random, Pick::Live).ok_or("there is no file")?;

        for (directory, principal) in self.policy().grants.into_keys() {
            if principal.name() != OWNER {
                self.set_grant(directory, principal, Rights::NONE).await?;
            }
        }
        let grant = async |right: Right| {
            let principal = Principal::User(GUEST.to_owned());
            self.set_grant(Directory::Room(room), principal, right.into()).await
        };

        let revision = file.info.revision();
        let expect = async |can_begin: bool, can_continue: bool| -> Verdict {
            let opened =
                guest.ask(&OpenEntry { target: FileTarget::Revision(revision) }, &[]).await?;
            let extents = ListExtents { revision, span: (0..file.info.size).into() };
            let outcomes = [
                ("begin", can_begin, opened.is_ok_and(|opened| opened.entry.is_some())),
                ("continue", can_continue, guest.ask(&extents, &[]).await?.is_ok()),
            ];

            for (verb, is_allowed, has_worked) in outcomes {
                let guarantee = if is_allowed { GRANTS_WORK } else { BYTES_STAY_SECRET };
                let violation = format!("can {verb} to read {file:?}: {has_worked}");
                guest.expect(guarantee, has_worked == is_allowed, violation)?;
            }
            Ok(())
        };

        grant(Right::Read).await?;
        expect(true, true).await?;

        owner.delete_file(&file, room).await?;
        sleep(BEGUN_USE_LASTS - MARGIN).await;
        expect(false, true).await?;

        sleep(2 * MARGIN).await;
        expect(false, false).await?;

        grant(Right::ReadHistory).await?;
        expect(true, true).await
    }
}
