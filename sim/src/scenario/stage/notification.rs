//! Steps with a target of notifications and alerts.

use super::{Stage, eventually, require};
use crate::world::receiver;
use dfs_core::wire::metadata::{
    AddTarget, AlertFormat, ChangeNotifications, Notification, NotificationList, TargetAddress,
    TargetSettings,
};
use serde_json::Value;

/// Makes the simulated receiver a target of all events and of alerts.
pub async fn add_receiver(stage: &Stage<'_>) {
    let settings = TargetSettings {
        name: "hook".into(),
        users: Default::default(),
        authorities: Vec::new(),
        allows_http: false,
        batch: 1,
        alerts: Some(AlertFormat::Slack),
    };
    let address = TargetAddress { url: receiver::URL.into(), token: None };
    let added = vec![Notification {
        id: "all".into(),
        list: NotificationList::Queue,
        arn: Notification::arn_of("hook"),
        events: vec!["s3:ObjectCreated:*".into(), "s3:ObjectRemoved:*".into()],
        prefix: String::new(),
        suffix: String::new(),
    }];

    let add = async {
        let notifications = stage.observer().notifications();
        notifications.add_target(&AddTarget { settings, address, renews_secret: false }).await?;
        Ok(notifications
            .change(&ChangeNotifications { directory: None, removed: None, added })
            .await?)
    };
    stage.step("add a target", add).await;
}

/// Makes the receiver refuse all requests, or accept them again.
pub fn set_receiver_down(stage: &Stage<'_>, is_down: bool) {
    stage.cluster().network.with_receiver(|receiver| receiver.is_down = is_down);
}

fn messages(stage: &Stage<'_>) -> Vec<Value> {
    stage.cluster().network.with_receiver(|receiver| receiver.messages.clone())
}

/// Waits for the events of a file in the root, and requires that they first arrived in this order.
pub async fn expect_events(stage: &Stage<'_>, name: &str, expected: &[&str]) {
    let arrived = async || {
        let mut records = Vec::new();
        for message in messages(stage) {
            let record = &message["Records"][0];
            if record["s3"]["object"]["key"] == name && !records.contains(record) {
                records.push(record.clone());
            }
        }
        (records.len() >= expected.len()).then_some(records)
    };
    let check = async {
        let records = eventually(arrived).await?;
        let names =
            Vec::from_iter(records.iter().filter_map(|record| record["eventName"].as_str()));
        require(names == expected, || format!("{names:?}"))
    };
    stage.step(format_args!("the events of {name} arrive"), check).await;
}

/// Waits for a message that contains `text`, and requires that there is only one.
pub async fn expect_message(stage: &Stage<'_>, text: &str) {
    let count =
        || messages(stage).iter().filter(|message| message.to_string().contains(text)).count();
    let check = async {
        eventually(async || (count() > 0).then_some(())).await?;
        require(count() == 1, || format!("{:?}", messages(stage)))
    };
    stage.step(format_args!("the receiver hears {text:?} once"), check).await;
}
