//! Lists and revokes the descendants of a key, user or host that is being removed.
//!
//! A descendant is a credential that was created with the removed one, directly or indirectly.
//! `certs revoke`, `users remove` and `nodes remove --host` share this code.

use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::moment::utc;
use dfs_client::report::moment::{Moment, parse_moment};
use dfs_client::{Client, PreparedDescent};
use dfs_core::operator::descent::{Ancestor, Descendant, Fate};
use dfs_core::wire::metadata::{Credential, CredentialInfo, Maker};

#[derive(Args, Clone, Copy, Debug)]
pub struct DescentArgs {
    /// Also revoke all credentials derived from it since this time: a UTC time such as "2026-11-22
    /// 08:30", or an age such as 12h. For an administrator, that includes all credentials that
    /// anybody has created in the console since
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    made_since: Option<Moment>,
}

impl DescentArgs {
    /// Returns true if `--made-since` was given.
    pub fn is_given(self) -> bool {
        self.made_since.is_some()
    }

    /// Finds the credentials that `ancestor` created, directly or indirectly. Changes nothing.
    ///
    /// Those created after the time in `--made-since` are selected for revocation.
    pub async fn prepare(
        self,
        client: &Client,
        ancestor: Ancestor,
    ) -> Result<PreparedDescent, Failure> {
        let since = match self.made_since {
            None => None,
            Some(moment) => Some(moment.resolve(client, "--made-since").await?),
        };

        Ok(client.admin().prepare_descent(ancestor, since).await?)
    }
}

/// Revokes the descendants in `prepared`: credentials that a removed key, user or host created.
///
/// Prints the outcome for each. Also warns about valid keys that have no creation record (`made`),
/// because they could be descendants too.
pub async fn finish(client: &Client, prepared: PreparedDescent) -> Result<(), Failure> {
    let has_unknown_maker = |info: &&CredentialInfo| {
        let is_user_key =
            matches!(info.credential, Credential::UserKey(..) | Credential::AccessKey(_));
        is_user_key && info.made.is_none() && !info.state.has_ended()
    };
    let unknown_count = prepared.credentials().filter(has_unknown_maker).count() as u64;
    let untraced = prepared.untraced();

    let descendants = client.admin().end_descendants(prepared).await;
    let add_hint = |error| {
        Failure::from(error)
            .hint("some derived credentials were not revoked; run this command again")
    };
    report(&descendants.map_err(add_hint)?, "revoked");

    if !untraced.is_empty() {
        note("others who are entitled to do so have given these rights since then; check them:");
        for info in &untraced {
            note(format_args!("  kept: {}", describe(info)));
        }
    }
    if unknown_count > 0 {
        let keys = count(unknown_count, "user key has", "user keys have");
        note(format_args!("{keys} no known creator: check `dfs-cli certs list`"));
    }

    Ok(())
}

/// Prints a line for each credential that a removed key, user or host created.
///
/// The line says who made it and whether it stays valid. `revoked_label` is the text for a revoked
/// credential, such as `revoked` or `would be revoked`.
pub fn report(descendants: &[Descendant], revoked_label: &str) {
    for Descendant { info, fate } in descendants {
        let outcome = match fate {
            Fate::EndsWithAncestor | Fate::EndsByTime => revoked_label,
            Fate::Stays => "kept",
            Fate::OwnKey => "kept, because it is your own",
            Fate::RunningNode => "kept, because its node may be running",
            Fate::PresentIssuer => "kept until `dfs-cli certs rotate`",
        };
        note(format_args!("  {outcome}: {}", describe(info)));
    }

    if descendants.iter().any(|descendant| descendant.fate == Fate::Stays) {
        note(
            "remove anything you do not trust with `certs revoke`, `s3 key revoke` and `revoke`, \
             or everything created since a theft with --made-since TIME",
        );
    }
}

/// Names a credential, its creator and its creation time.
fn describe(info: &CredentialInfo) -> String {
    let maker = match &info.maker {
        Maker::Unknown => "creator unknown".to_owned(),
        Maker::RecoveryKey => "created with the recovery key".to_owned(),
        Maker::Issuer(_) => "created outside the cluster with its signing key".to_owned(),
        Maker::Key { name, .. } => format!("created by {name}"),
    };

    let creation_time =
        info.made.map_or_default(|creation_time| format!(", {} UTC", utc(creation_time)));
    format!("{} ({maker}{creation_time})", info.credential)
}
