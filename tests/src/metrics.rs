//! Reads a node's metrics.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Sends an HTTP request to `address` and returns the whole response.
pub fn http_request(address: &str, request: &str) -> String {
    let mut connection =
        TcpStream::connect(address).unwrap_or_else(|error| panic!("{address}: {error}"));
    connection.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
    connection.write_all(request.as_bytes()).expect("a request");

    let mut response = String::new();
    connection.read_to_string(&mut response).expect("an answer");
    response
}

/// Returns the metrics page of the node whose metrics address is `address`.
pub fn metrics(address: &str) -> String {
    http_request(address, "GET /metrics HTTP/1.1\r\nHost: node\r\n\r\n")
}

/// Returns how many requests the node at `address` has served whose labels contain `label`.
pub fn requests(address: &str, label: &str) -> u64 {
    let page = metrics(address);
    let lines =
        page.lines().filter(|line| line.starts_with("dfs_requests_total") && line.contains(label));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

/// Returns the value of a metric, or `None` if the page does not contain the metric.
pub fn sample(page: &str, name: &str) -> Option<f64> {
    let line = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.map(|line| line.parse().expect("a number"))
}

/// Returns the value of a metric. Panics if the page does not contain the metric.
#[track_caller]
pub fn value(page: &str, name: &str) -> f64 {
    sample(page, name).unwrap_or_else(|| panic!("no {name} in:\n{page}"))
}
