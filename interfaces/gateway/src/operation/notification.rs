//! Stores and shows the notifications of a bucket. The metadata leader sends their events.

use crate::context::Context;
use crate::error;
use dfs_core::format::encoding;
use dfs_core::types::checksum::Digest;
use dfs_core::wire::metadata::{ChangeNotifications, Notification, NotificationList};
use s3s::dto::{self, FilterRule, NotificationConfigurationFilter, S3KeyFilter};
use s3s::{S3Request, S3Response, S3Result, s3_error};

/// The length of the id that a configuration without one gets.
const GENERATED_ID_CHARS: usize = 16;

/// What the three types of configurations have in common.
struct Configuration {
    id: Option<String>,
    events: Vec<dto::Event>,
    filter: Option<NotificationConfigurationFilter>,
}

pub(super) async fn put_bucket_notification_configuration(
    request: S3Request<dto::PutBucketNotificationConfigurationInput>,
) -> S3Result<S3Response<dto::PutBucketNotificationConfigurationOutput>> {
    let context = Context::of(&request)?;
    let lists = request.input.notification_configuration;

    let mut added = Vec::new();
    for queue in lists.queue_configurations.into_iter().flatten() {
        let dto::QueueConfiguration { id, events, filter, queue_arn } = queue;
        added.push(Configuration { id, events, filter }.parse(NotificationList::Queue, queue_arn)?);
    }
    for topic in lists.topic_configurations.into_iter().flatten() {
        let dto::TopicConfiguration { id, events, filter, topic_arn } = topic;
        added.push(Configuration { id, events, filter }.parse(NotificationList::Topic, topic_arn)?);
    }
    for function in lists.lambda_function_configurations.into_iter().flatten() {
        let dto::LambdaFunctionConfiguration { id, events, filter, lambda_function_arn } = function;
        let configuration = Configuration { id, events, filter };
        added.push(configuration.parse(NotificationList::Function, lambda_function_arn)?);
    }

    let bucket = context.find_bucket(&request.input.bucket).await?.info.name.directory();
    let change = ChangeNotifications { directory: Some(bucket), removed: None, added };
    context.client().notifications().change(&change).await.map_err(error::of_client)?;
    Ok(S3Response::new(Default::default()))
}

pub(super) async fn get_bucket_notification_configuration(
    request: S3Request<dto::GetBucketNotificationConfigurationInput>,
) -> S3Result<S3Response<dto::GetBucketNotificationConfigurationOutput>> {
    let context = Context::of(&request)?;
    let bucket = context.find_bucket(&request.input.bucket).await?.info.name.directory();
    let found = context.client().notifications().of(Some(bucket)).await;
    let notifications =
        found.map_err(error::of_client)?.map_or_default(|found| found.notifications);

    let mut lists = dto::GetBucketNotificationConfigurationOutput::default();
    for (notification, _) in notifications {
        let Configuration { id, events, filter } = Configuration::of(&notification);
        let arn = notification.arn;
        match notification.list {
            NotificationList::Queue => lists
                .queue_configurations
                .get_or_insert_default()
                .push(dto::QueueConfiguration { id, events, filter, queue_arn: arn }),
            NotificationList::Topic => lists
                .topic_configurations
                .get_or_insert_default()
                .push(dto::TopicConfiguration { id, events, filter, topic_arn: arn }),
            NotificationList::Function => lists
                .lambda_function_configurations
                .get_or_insert_default()
                .push(dto::LambdaFunctionConfiguration {
                    id,
                    events,
                    filter,
                    lambda_function_arn: arn,
                }),
        }
    }
    Ok(S3Response::new(lists))
}

impl Configuration {
    /// Converts the configuration to its stored form, which the leader checks.
    fn parse(self, list: NotificationList, arn: String) -> S3Result<Notification> {
        let mut prefix = None;
        let mut suffix = None;
        let rules = self.filter.and_then(|filter| filter.key?.filter_rules);
        for FilterRule { name, value } in rules.into_iter().flatten() {
            match name.map(|name| name.as_str().to_ascii_lowercase()).as_deref() {
                Some("prefix") if prefix.is_none() => prefix = Some(value.unwrap_or_default()),
                Some("suffix") if suffix.is_none() => suffix = Some(value.unwrap_or_default()),
                _ => {
                    return Err(s3_error!(
                        InvalidArgument,
                        "a filter can have one rule named prefix, and one named suffix"
                    ));
                }
            }
        }

        let mut notification = Notification {
            id: self.id.unwrap_or_default(),
            list,
            arn,
            events: self.events.into_iter().map(Into::into).collect(),
            prefix: prefix.unwrap_or_default(),
            suffix: suffix.unwrap_or_default(),
        };
        // Derive a missing id from the contents, so that a repeated request changes nothing.
        if notification.id.is_empty() {
            notification.id = Digest::of(&encoding::encode(&notification)).to_string();
            notification.id.truncate(GENERATED_ID_CHARS);
        }
        Ok(notification)
    }

    fn of(notification: &Notification) -> Configuration {
        // Amazon S3 returns the names in capitals. MinIO's clients recognise only the lower case.
        let names =
            if notification.is_for_minio() { ["prefix", "suffix"] } else { ["Prefix", "Suffix"] };
        let rules = names.into_iter().zip([&notification.prefix, &notification.suffix]);
        let rules =
            Vec::from_iter(rules.filter(|(_, value)| !value.is_empty()).map(|(name, value)| {
                FilterRule {
                    name: Some(dto::FilterRuleName::from_static(name)),
                    value: Some(value.clone()),
                }
            }));

        Configuration {
            id: Some(notification.id.clone()),
            events: notification.events.iter().cloned().map(Into::into).collect(),
            filter: (!rules.is_empty()).then_some(NotificationConfigurationFilter {
                key: Some(S3KeyFilter { filter_rules: Some(rules) }),
            }),
        }
    }
}
