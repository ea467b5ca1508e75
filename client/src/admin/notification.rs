//! The operations on targets and notifications.

use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, Subject};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    AddTarget, AddedTarget, ChangeNotifications, DeliveryFault, ListTargets, NotifyingDirectory,
    RemoveTarget, ShowNotifications, TargetInfo, TestTarget,
};

/// The operations on notifications. See [`Client::notifications`](crate::Client::notifications).
///
/// Only administrators add, remove and test targets. A directory's notifications need `manage`.
#[derive(Clone, Copy, Debug)]
pub struct Notifications<'c>(pub(crate) &'c ClientContext);

impl Notifications<'_> {
    /// Adds a target, or replaces the settings of the one with this name.
    ///
    /// # Errors
    /// The settings or the address are invalid.
    pub async fn add_target(self, request: &AddTarget) -> Result<AddedTarget, ClientError> {
        self.0.ask_cluster_once(request).await
    }

    /// Removes a target and its notifications. Returns their number, or `None` without a target.
    pub async fn remove_target(self, name: &str) -> Result<Option<u64>, ClientError> {
        self.0.ask_cluster_once(&RemoveTarget { name: name.to_owned() }).await
    }

    /// Makes the leader send a test message. Returns why that failed, if it did.
    ///
    /// # Errors
    /// No target has this name.
    pub async fn test_target(self, name: &str) -> Result<Option<DeliveryFault>, ClientError> {
        self.0.ask_cluster(&TestTarget { name: name.to_owned() }).await
    }

    /// Returns the targets that this client may use, sorted by name.
    pub async fn targets(self) -> Result<Vec<TargetInfo>, ClientError> {
        self.0.ask_cluster(&ListTargets {}).await
    }

    /// Changes the notifications of a directory.
    ///
    /// # Errors
    /// A notification is invalid, or names a target that this client may not use.
    pub async fn change(self, request: &ChangeNotifications) -> Result<(), ClientError> {
        let directory = request.directory.clone().map(Into::into);
        self.0.ask_once(request, directory.as_ref().map_or(Subject::Cluster, Subject::File)).await
    }

    /// Returns the notifications of a directory, or `None` if it has none.
    pub async fn of(
        self,
        directory: Option<FileName>,
    ) -> Result<Option<NotifyingDirectory>, ClientError> {
        self.0.ask_cluster(&ShowNotifications::Of(directory)).await
    }

    /// Returns all directories with notifications that this client may manage.
    pub async fn all(self) -> Result<Vec<NotifyingDirectory>, ClientError> {
        let mut directories = Vec::new();
        let mut after = None;
        while let Some(found) = self.0.ask_cluster(&ShowNotifications::After(after)).await? {
            after = Some(found.name.clone());
            directories.push(found);
        }
        Ok(directories)
    }
}
