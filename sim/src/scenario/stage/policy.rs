//! Steps that move the directories that a bucket policy names.

use super::references::add_bucket;
use super::{Stage, require};
use crate::scenario::stage::BucketKind;
use dfs_client::FileName;
use dfs_core::wire::metadata::{
    ANONYMOUS, BucketChange, BucketPolicy, PolicyGrant, Principal, Right,
};

/// Publishes `site/web`, and checks that the directory is public only while it has that path.
pub async fn move_published_directory(stage: &Stage<'_>) {
    let bucket = add_bucket(stage, "site", BucketKind::Plain, 3).await;

    let moves = async {
        let client = stage.observer();
        let anonymous = Principal::Group(ANONYMOUS.to_owned());
        let grant = PolicyGrant {
            below: Some(FileName::new("web")?),
            principal: anonymous.clone(),
            rights: Right::Read.into(),
        };
        let policy = BucketPolicy { text: "{}".to_owned(), grants: vec![grant] };
        client.buckets().change(bucket.directory, BucketChange::Policy(Some(policy))).await?;

        for (from, to) in [("site/web", "archive"), ("archive", "site/web")] {
            client.tree().move_name(FileName::new(from)?, FileName::new(to)?).await?;
            let grants = client.grants().of(&anonymous).await?;
            require(grants.len() == usize::from(to == "site/web"), || {
                format!("after the move to {to}, anybody has {grants:?}")
            })?;
        }
        Ok(())
    };
    stage.step("move a published directory away and back", moves).await;
}
