//! Lists and revokes the descendants of a key, user or host that is being removed.
//!
//! A descendant is a credential that was created with the removed one, directly or indirectly.

use super::ChangeResult;
use crate::admin::cluster::PreparedDescent;
use crate::files::client::Client;
use crate::operator::failure::Failure;
use crate::operator::report::moment::utc;
use dfs_core::advice;
use dfs_core::operator::descent::{Descendant, Fate};
use dfs_core::types::unit::count;
use dfs_core::wire::metadata::{Credential, CredentialInfo, Maker};

/// Revokes the descendants in `prepared`: credentials that a removed key, user or host created.
///
/// Reports the outcome for each. Also warns about valid keys that have no creation record (`made`),
/// because they could be descendants too.
pub async fn finish(client: &Client, prepared: PreparedDescent) -> ChangeResult {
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
    let mut lines = report(&descendants.map_err(add_hint)?, "revoked");

    if !untraced.is_empty() {
        lines.push(
            "others who are entitled to do so have given these rights since then; check them:"
                .to_owned(),
        );
        for info in &untraced {
            lines.push(format!("  kept: {}", describe(info)));
        }
    }
    if unknown_count > 0 {
        let keys = count(unknown_count, "user key has", "user keys have");
        lines.push(advice!("{keys} no known creator: check {}", "certs list").to_string());
    }

    Ok(lines)
}

/// Returns a line for each credential that a removed key, user or host created.
///
/// The line says who made it and whether it stays valid. `revoked_label` is the text for a revoked
/// credential, such as `revoked` or `would be revoked`.
pub fn report(descendants: &[Descendant], revoked_label: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for Descendant { info, fate } in descendants {
        let outcome = match fate {
            Fate::EndsWithAncestor | Fate::EndsByTime => revoked_label,
            Fate::Stays => "kept",
            Fate::OwnKey => "kept, because it is your own",
            Fate::RunningNode => "kept, because its node may be running",
            Fate::PresentIssuer => &advice!("kept until {}", "certs rotate").to_string(),
        };
        lines.push(format!("  {outcome}: {}", describe(info)));
    }

    if descendants.iter().any(|descendant| descendant.fate == Fate::Stays) {
        lines.push(
            "remove anything you do not trust with `certs revoke`, `s3 key revoke` and `revoke`, \
             or everything created since a theft with --made-since TIME"
                .to_owned(),
        );
    }
    lines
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
