//! A simulated receiver of webhooks, which every connected machine can reach.

use bytes::Bytes;
use dfs_transport::world::HttpsRequest;
use http::{Response, StatusCode};
use serde_json::Value;

/// The receiver's address.
pub const URL: &str = "https://hooks.example.com/";

/// What the receiver has accepted, and whether it accepts more.
#[derive(Debug, Default)]
pub struct Receiver {
    /// True while it refuses all requests.
    pub is_down: bool,
    /// The accepted messages, in the order of their arrival.
    pub messages: Vec<Value>,
}

impl Receiver {
    /// Accepts a message, unless the receiver is down.
    pub fn respond(&mut self, request: &HttpsRequest) -> Response<Bytes> {
        let mut response = Response::default();
        if self.is_down {
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        } else {
            self.messages.push(serde_json::from_slice(request.body()).expect("a message is JSON"));
        }
        response
    }
}
