//! Cross-origin requests (Fetch Standard, section 3.2): the headers that let a web page use a bucket.
//!
//! The rules only tell a browser what its scripts may send and read. They give no right on the bucket.

use dfs_core::wire::metadata::CorsRule;
use http::header::{self, HeaderName};
use http::{HeaderMap, HeaderValue, Method};
use s3s::{S3Result, s3_error};

/// The request headers on which the response depends. Without them, a cache serves one origin the response for another.
const VARIES_BY: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";

/// Returns the headers of the response to an `OPTIONS` request, or an error if no rule allows the request that it announces.
pub(crate) fn preflight(rules: &[CorsRule], request: &HeaderMap) -> S3Result<HeaderMap> {
    let (Some(origin), Some(method)) =
        (text(request, header::ORIGIN), text(request, header::ACCESS_CONTROL_REQUEST_METHOD))
    else {
        return Err(s3_error!(InvalidRequest, "OPTIONS needs the headers Origin and Access-Control-Request-Method"));
    };
    let mut announced = Vec::new();
    for value in request.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        let names = value.to_str().map_err(|_| s3_error!(InvalidRequest, "the name of a header is not ASCII"))?;
        announced.extend(names.split(',').map(str::trim).filter(|name| !name.is_empty()));
    }
    let allows = |rule: &CorsRule, name: &str| rule.headers.iter().any(|pattern| matches(pattern, name));
    let rule = rules
        .iter()
        .find(|rule| applies(rule, origin, method) && announced.iter().all(|name| allows(rule, name)))
        .ok_or_else(|| s3_error!(AccessDenied, "no CORS rule of the bucket allows this request"))?;
    let mut response = granted(rule, origin);
    set(&mut response, header::ACCESS_CONTROL_ALLOW_HEADERS, &announced.join(", "));
    Ok(response)
}

/// Returns the headers to add to the response to any other request.
pub(crate) fn response_headers(rules: &[CorsRule], method: &Method, request: &HeaderMap) -> HeaderMap {
    // As in Amazon S3, an announced method counts here too. Scripts cannot send that header.
    let method = text(request, header::ACCESS_CONTROL_REQUEST_METHOD).unwrap_or(method.as_str());
    if let Some(origin) = text(request, header::ORIGIN)
        && let Some(rule) = rules.iter().find(|rule| applies(rule, origin, method))
    {
        return granted(rule, origin);
    }
    let mut response = HeaderMap::new();
    if !rules.is_empty() {
        set(&mut response, header::VARY, VARIES_BY);
    }
    response
}

fn applies(rule: &CorsRule, origin: &str, method: &str) -> bool {
    rule.methods.iter().any(|allowed| allowed == method) && rule.origins.iter().any(|pattern| matches(pattern, origin))
}

/// Compares a text with a pattern that has at most one `*`, without regard to case.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, end)) = pattern.split_once('*') else { return pattern.eq_ignore_ascii_case(text) };
    let is = |part: Option<&str>, expected: &str| part.is_some_and(|part| part.eq_ignore_ascii_case(expected));
    text.len() >= start.len() + end.len()
        && is(text.get(..start.len()), start)
        && is(text.get(text.len() - end.len()..), end)
}

fn granted(rule: &CorsRule, origin: &str) -> HeaderMap {
    let mut response = HeaderMap::new();
    if rule.origins.iter().any(|pattern| pattern == "*") {
        set(&mut response, header::ACCESS_CONTROL_ALLOW_ORIGIN, "*");
    } else {
        set(&mut response, header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        set(&mut response, header::ACCESS_CONTROL_ALLOW_CREDENTIALS, "true");
    }
    set(&mut response, header::ACCESS_CONTROL_ALLOW_METHODS, &rule.methods.join(", "));
    set(&mut response, header::ACCESS_CONTROL_EXPOSE_HEADERS, &rule.exposed_headers.join(", "));
    set(&mut response, header::VARY, VARIES_BY);
    if let Some(seconds) = rule.max_age_seconds {
        response.insert(header::ACCESS_CONTROL_MAX_AGE, seconds.into());
    }
    response
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok().filter(|text| !text.is_empty())
}

/// Sets a header, unless its value is empty or invalid. A client with a certificate can store any text in a rule.
fn set(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Some(value) = HeaderValue::from_str(value).ok().filter(|value| !value.is_empty()) {
        headers.insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text_between_a_start_and_an_end() {
        assert!(matches("https://*.example.com", "https://a.b.EXAMPLE.com") && matches("ab*ba", "abba"));
        assert!(!matches("https://*.example.com", "https://a.example.com.evil.org"));
        assert!(!matches("https://example.com", "https://example.com:81"));
        assert!(!matches("ab*ba", "aba") && !matches("a*", "ä"));
    }
}
