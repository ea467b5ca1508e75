//! Objects that lifecycle rules delete only after the run, unless a wrong clock hurries them.

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::checked_user::CheckedUser;
use dfs_client::{ErrorKind, FileName, WallTime};
use dfs_core::limit::DAY_MS;
use dfs_core::wire::metadata::{
    BucketChange, CreateBucket, LifecycleRule, ObjectExpiry, ObjectFilter, Versioning,
};

pub const NOTHING_EXPIRES_EARLY: &str = "nothing-expires-early";

const BUCKET: &str = "expiring";
/// The object that expires at a date.
const DATED: &str = "dated";
/// The object that expires at an age.
const AGED: &str = "aged";
/// The time until both objects expire.
const LIFETIME_DAYS: u32 = 30;

/// A bucket with two empty objects: one expires at a date, and the other at an age.
pub struct ExpiringObjects<'w> {
    admin: CheckedUser<'w>,
    date: WallTime,
}

impl<'w> ExpiringObjects<'w> {
    /// Creates the bucket, its rules and its objects. No fault may be active.
    pub async fn start(admin: CheckedUser<'w>) -> Result<ExpiringObjects<'w>, AnyError> {
        let client = admin.user.client();
        let request = CreateBucket {
            name: BUCKET.parse()?,
            owner: None,
            adopts: false,
            has_locking: false,
            acl: Default::default(),
        };
        let bucket = client.buckets().create(&request).await?;
        let versioning = BucketChange::Versioning(Versioning::Enabled);
        client.buckets().change(bucket.directory, versioning).await?;

        let now = admin.user.world().wall_clock.now();
        let date = WallTime(now.0 + u64::from(LIFETIME_DAYS) * DAY_MS);
        let mut rules = Vec::new();
        for (key, expiry) in
            [(DATED, ObjectExpiry::Date(date)), (AGED, ObjectExpiry::Days(LIFETIME_DAYS))]
        {
            client.put(&format!("{BUCKET}/{key}"), &b""[..]).await?;
            rules.push(LifecycleRule {
                id: key.to_owned(),
                is_enabled: true,
                filter: ObjectFilter { prefix: key.to_owned(), ..ObjectFilter::default() },
                expiry: Some(expiry),
                ..LifecycleRule::default()
            });
        }

        client.buckets().change(bucket.directory, BucketChange::Lifecycle(rules)).await?;
        Ok(ExpiringObjects { admin, date })
    }

    /// Checks that the object that expires at an age still exists.
    pub async fn check_age(&self) -> Verdict {
        self.check(AGED).await
    }

    /// Checks that the object that expires at a date still exists, unless that date has come.
    ///
    /// This holds only if the clocks of most metadata nodes were always right.
    pub async fn check_date(&self) -> Verdict {
        if self.admin.user.world().wall_clock.now() >= self.date {
            return Ok(());
        }
        self.check(DATED).await
    }

    /// Returns true if the object that expires at a date is gone.
    pub async fn has_date_passed(&self) -> Result<bool, AnyError> {
        Ok(!self.exists(DATED).await?)
    }

    async fn check(&self, key: &str) -> Verdict {
        self.admin.shared.tally.checked(NOTHING_EXPIRES_EARLY, 1);
        if self.exists(key).await? {
            return Ok(());
        }
        Err(Failure::correctness(NOTHING_EXPIRES_EARLY, format!("{BUCKET}/{key} is gone")).into())
    }

    async fn exists(&self, key: &str) -> Result<bool, AnyError> {
        let name = FileName::new(format!("{BUCKET}/{key}"))?;
        match self.admin.user.client().tree().stat(name).await {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}
