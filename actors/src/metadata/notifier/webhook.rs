//! Posts signed messages to one target.
//!
//! The signature is that of Standard Webhooks 1.0.0 (standardwebhooks.com). Errors carry neither
//! the URL nor the response's text.

use super::{Deliveries, TargetState, Waiting};
use crate::metadata::namespace::MetadataParts;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dfs_core::model::{AlertFormat, NotificationRefusal, TargetAddress, TargetSettings};
use dfs_core::wire::metadata::DeliveryFault;
use dfs_metadata::OpenTarget;
use dfs_transport::world::{HttpsClient, World};
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::request::Builder;
use http::{Request, Uri};
use ring::hmac;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// A target must respond within this time.
const RESPONSE_WITHIN: Duration = Duration::from_secs(15);
const JSON: &str = "application/json";

/// What a [`Webhook`] carries. Each has its own connections, so that events never delay an alert.
#[derive(Clone, Copy, Debug)]
pub enum Channel {
    /// The events of notifications.
    Events,
    /// The changes of the cluster's health.
    Alerts,
}

/// The connections to a target.
pub struct Webhook {
    target: OpenTarget,
    channel: Channel,
    client: Arc<HttpsClient>,
    world: World,
    deliveries: Deliveries,
}

impl Webhook {
    pub(crate) fn new(node: &MetadataParts, target: OpenTarget, channel: Channel) -> Webhook {
        let mut client = HttpsClient::new(target.settings.authorities.clone());
        client.allows_http = target.settings.allows_http;
        client.needs_only_status = true;
        let world = node.endpoint.world().clone();
        Webhook {
            target,
            channel,
            client: client.into(),
            world,
            deliveries: node.deliveries.clone(),
        }
    }

    /// Checks that requests can be sent to an address, without contacting it.
    pub(crate) fn check(
        address: &TargetAddress,
        allows_http: bool,
    ) -> Result<(), NotificationRefusal> {
        let request = request_to(address).body(()).map_err(|_| NotificationRefusal::InvalidUrl)?;
        let uri: &Uri = request.uri();
        // The authority must consist of a host and, if there is a colon after it, a valid port.
        let host = uri.host().filter(|host| !host.is_empty());
        let port = uri.port_u16().map_or_default(|port| format!(":{port}"));
        let is_plain =
            host.zip(uri.authority()).is_some_and(|(host, all)| *all == format!("{host}{port}"));

        match uri.scheme_str().filter(|_| is_plain) {
            Some("http") if !allows_http => Err(NotificationRefusal::PlainHttp),
            Some("http" | "https") => Ok(()),
            _ => Err(NotificationRefusal::InvalidUrl),
        }
    }

    /// Returns the target's settings.
    #[must_use]
    pub fn settings(&self) -> &TargetSettings {
        &self.target.settings
    }

    /// Sets what `status` shows of this channel's oldest undelivered message.
    pub fn set_waiting(&self, waiting: Option<Waiting>) {
        self.update(|state| state.waiting[self.channel as usize] = waiting);
    }

    pub(super) fn count_delivered(&self, messages: usize) {
        self.update(|state| state.delivered += messages as u64);
    }

    fn update(&self, change: impl FnOnce(&mut TargetState)) {
        change(self.deliveries.targets.lock().entry(self.settings().name.clone()).or_default());
    }

    /// Sends text for people, in the target's format for alerts.
    ///
    /// # Errors
    /// The target has not accepted it.
    pub async fn post_text(&self, text: &str) -> Result<(), DeliveryFault> {
        let id = format!("{:032x}", self.world.entropy.wide_number());
        if self.settings().alerts == Some(AlertFormat::Text) {
            self.post(&id, "text/plain; charset=utf-8", text.to_owned()).await?;
        } else {
            // Slack reads these characters as markup, with which a name could mention everybody.
            let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            self.post(&id, JSON, serde_json::json!({ "text": text }).to_string()).await?;
        }
        self.count_delivered(1);
        Ok(())
    }

    /// Sends a test message in the format that the target expects.
    pub(crate) async fn post_test(&self) -> Result<(), DeliveryFault> {
        match self.settings().alerts {
            Some(_) => self.post_text("dfs: this is a test of the cluster's alerts").await,
            None => self.post_json(&super::body::test(self.world.wall_clock.now())).await,
        }
    }

    /// Sends JSON. The message's id is a hash of it, so that a repetition has the same one.
    pub(super) async fn post_json(&self, body: &serde_json::Value) -> Result<(), DeliveryFault> {
        let body = body.to_string();
        let id = dfs_core::types::checksum::Digest::of(body.as_bytes()).to_string();
        self.post(&id, JSON, body).await
    }

    async fn post(&self, id: &str, media_type: &str, body: String) -> Result<(), DeliveryFault> {
        let (address, secret) = self.target.secrets.as_ref().ok_or(DeliveryFault::AddressLost)?;
        let seconds = self.world.wall_clock.now().0 / 1000;
        let request = request_to(address)
            .header(CONTENT_TYPE, media_type)
            .header("webhook-id", id)
            .header("webhook-timestamp", seconds)
            .header("webhook-signature", signature(&secret.0, id, seconds, &body))
            .body(Bytes::from(body))
            .map_err(|_| DeliveryFault::Connection)?;

        let exchange =
            timeout(RESPONSE_WITHIN, self.world.network.https(request, self.client.clone()));
        match exchange.await.map_err(|_| DeliveryFault::Silent)? {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) => Err(DeliveryFault::Status(response.status().as_u16())),
            Err(error) => Err(match error.kind() {
                ErrorKind::NotFound => DeliveryFault::UnknownHost,
                ErrorKind::InvalidData => DeliveryFault::Tls,
                _ => DeliveryFault::Connection,
            }),
        }
    }
}

fn request_to(address: &TargetAddress) -> Builder {
    let request = Request::post(&address.url).header(USER_AGENT, "dfs");
    match &address.token {
        Some(token) => request.header(AUTHORIZATION, format!("Bearer {token}")),
        None => request,
    }
}

fn signature(secret: &[u8], id: &str, seconds: u64, body: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    format!("v1,{}", STANDARD.encode(hmac::sign(&key, format!("{id}.{seconds}.{body}").as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_url_with_an_allowed_scheme_is_accepted() {
        let check = |url: &str, token: Option<&str>| {
            Webhook::check(&TargetAddress { url: url.into(), token: token.map(Into::into) }, false)
        };

        for url in ["https://example.org", "https://example.org:8443/a?b=c", "https://[::1]:1/"] {
            assert_eq!(check(url, Some("token")), Ok(()), "{url}");
        }
        for url in [
            "",
            "example.org/hook",
            "ftp://example.org/",
            "https:///hook",
            "https://user:password@example.org/",
            "https://example.org:99999/",
            "https://example.org/a b",
        ] {
            assert_eq!(check(url, None), Err(NotificationRefusal::InvalidUrl), "{url}");
        }
        assert_eq!(
            check("https://example.org", Some("a\nb")),
            Err(NotificationRefusal::InvalidUrl)
        );
        assert_eq!(check("http://example.org", None), Err(NotificationRefusal::PlainHttp));
    }
}
