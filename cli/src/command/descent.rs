//! `--made-since`: selects the descendants to revoke with a key, user or host.

use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::moment::{Moment, parse_moment};
use dfs_client::{Client, PreparedDescent};
use dfs_core::operator::descent::Ancestor;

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
