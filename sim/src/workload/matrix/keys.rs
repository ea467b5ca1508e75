//! The kinds of keys with which the owner of a test directory uses S3.

use crate::check::verdict::AnyError;
use crate::cluster::Gateway;
use dfs_client::Client;
use dfs_core::wire::metadata::{AssumeRole, KeyLimits, KeyScope, ScopeEntry, Signer};
use std::cell::Cell;

/// A gateway's clients, whose requests count as signed with the owner's different keys.
pub struct OwnerAccessKeys {
    /// A full, a limited and a temporary key, which must all give the same results.
    permitted: [Client; 3],
    /// Keys that must change nothing, with their descriptions.
    pub read_only: [(&'static str, Client); 4],
    /// Keys that must read nothing in the directory.
    write_only: [Client; 4],
    /// Counts the uses, so that the keys take turns.
    turn: Cell<usize>,
}

impl OwnerAccessKeys {
    /// Creates the keys of `owner`, whose directory has the same name.
    pub async fn new(
        admin: &Client,
        gateway: &Gateway,
        owner: &str,
    ) -> Result<OwnerAccessKeys, AnyError> {
        // Each scope also has all rights in a directory whose name begins like the owner's.
        let scope = |rights: &str| {
            let here = ScopeEntry::new(format!("{owner}/"), rights.parse().expect("valid rights"));
            Some(KeyScope(vec![
                here,
                ScopeEntry::new(format!("{owner}2/"), dfs_client::Rights::ALL),
            ]))
        };
        let stored = async |scope| {
            let limits = KeyLimits { lifetime: None, scope };
            Ok::<_, AnyError>(
                admin.access_keys().create_limited(Some(owner), limits).await?.signer(),
            )
        };
        let derived = async |parent: &Signer, scope| {
            let limits = AssumeRole { seconds: 3600, scope };
            let key = gateway.signed_by(parent).access_keys().assume_role(&limits).await?;
            Ok::<_, AnyError>(gateway.signed_by(&key.signer()))
        };

        let full = stored(None).await?;
        let limited = stored(scope("list,read,write")).await?;
        let reader = stored(scope("list,read")).await?;
        let writer = stored(scope("write")).await?;
        Ok(OwnerAccessKeys {
            permitted: [
                gateway.signed_by(&full),
                gateway.signed_by(&limited),
                derived(&limited, scope("all")).await?,
            ],
            read_only: [
                ("a read-only key", gateway.signed_by(&reader)),
                ("the child of a read-only key", derived(&reader, scope("all")).await?),
                ("a read-only session", derived(&full, scope("list,read")).await?),
                ("a session for locks", derived(&full, scope("list,read,lock")).await?),
            ],
            write_only: [
                gateway.signed_by(&writer),
                derived(&writer, None).await?,
                derived(&full, scope("add")).await?,
                derived(&full, scope("read-history")).await?,
            ],
            turn: Cell::default(),
        })
    }

    /// Returns one of the keys that may do everything with the objects.
    pub fn next_permitted(&self) -> &Client {
        &self.permitted[self.turn.replace(self.turn.get() + 1) % self.permitted.len()]
    }

    /// Returns one of the keys that may read nothing.
    pub fn next_write_only(&self) -> &Client {
        &self.write_only[self.turn.get() % self.write_only.len()]
    }
}
