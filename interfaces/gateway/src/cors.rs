//! CORS (Fetch Standard, section 3.2): the headers that let a web page use a bucket.
//!
//! The rules only tell a browser what its scripts may send and read. They give no right on the
//! bucket.

use dfs_core::wire::metadata::CorsRule;
use http::header::{self, HeaderName};
use http::{HeaderMap, HeaderValue, Method};
use s3s::{S3Result, s3_error};

/// The value of `Vary`, which stops a cache from serving one origin's response to another.
const VARIES_BY: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";

/// Returns the response headers for a preflight (`OPTIONS`) request.
///
/// Fails if no rule allows the origin, method and headers that the browser asks for.
pub(crate) fn preflight(rules: &[CorsRule], request: &HeaderMap) -> S3Result<HeaderMap> {
    let (Some(origin), Some(method)) =
        (text(request, header::ORIGIN), text(request, header::ACCESS_CONTROL_REQUEST_METHOD))
    else {
        return Err(s3_error!(
            InvalidRequest,
            "OPTIONS requires the Origin and Access-Control-Request-Method headers"
        ));
    };

    let mut header_names = Vec::new();
    for value in request.get_all(header::ACCESS_CONTROL_REQUEST_HEADERS) {
        let names =
            value.to_str().map_err(|_| s3_error!(InvalidRequest, "a header name is not ASCII"))?;
        header_names.extend(names.split(',').map(str::trim).filter(|name| !name.is_empty()));
    }

    let allows_header =
        |rule: &CorsRule, name: &str| rule.headers.iter().any(|pattern| matches(pattern, name));
    let rule = rules
        .iter()
        .find(|rule| {
            applies(rule, origin, method)
                && header_names.iter().all(|name| allows_header(rule, name))
        })
        .ok_or_else(|| {
            s3_error!(AccessDenied, "none of the bucket's CORS rules allows this request")
        })?;

    let mut response = allow_headers(rule, origin);
    set(&mut response, header::ACCESS_CONTROL_ALLOW_HEADERS, &header_names.join(", "));
    Ok(response)
}

/// Returns the CORS headers for the response to a request that is not a preflight.
pub(crate) fn response_headers(
    rules: &[CorsRule],
    method: &Method,
    request: &HeaderMap,
) -> HeaderMap {
    // If the request has an `Access-Control-Request-Method` header, match the rules against the
    // method that it names, as Amazon S3 does. Otherwise use the request's own HTTP method.
    let method = text(request, header::ACCESS_CONTROL_REQUEST_METHOD).unwrap_or(method.as_str());
    if let Some(origin) = text(request, header::ORIGIN)
        && let Some(rule) = rules.iter().find(|rule| applies(rule, origin, method))
    {
        return allow_headers(rule, origin);
    }

    // No rule matches, so grant nothing. Another origin could match, so send `Vary` to stop caches
    // from reusing this response for it.
    let mut response = HeaderMap::new();
    if !rules.is_empty() {
        set(&mut response, header::VARY, VARIES_BY);
    }
    response
}

/// Returns true if a CORS rule allows this origin and this HTTP method.
fn applies(rule: &CorsRule, origin: &str, method: &str) -> bool {
    rule.methods.iter().any(|allowed| allowed == method)
        && rule.origins.iter().any(|pattern| matches(pattern, origin))
}

/// Matches a text against a pattern with at most one `*`, ignoring case.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((prefix, suffix)) = pattern.split_once('*') else {
        return pattern.eq_ignore_ascii_case(text);
    };
    let equals = |part: Option<&str>, expected: &str| {
        part.is_some_and(|part| part.eq_ignore_ascii_case(expected))
    };
    text.len() >= prefix.len() + suffix.len()
        && equals(text.get(..prefix.len()), prefix)
        && equals(text.get(text.len() - suffix.len()..), suffix)
}

/// Returns the response headers that give `origin` the access that `rule` allows.
fn allow_headers(rule: &CorsRule, origin: &str) -> HeaderMap {
    let mut response = HeaderMap::new();
    // Browsers refuse credentials together with the wildcard origin, so allow them only for a named
    // one.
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

/// Returns a header's value, or `None` if it is missing, empty or not printable ASCII.
fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok().filter(|text| !text.is_empty())
}

/// Sets a header, unless the value is empty or invalid.
///
/// A rule can contain any text, because native clients store rules without the gateway's
/// validation.
fn set(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value)
        && !value.is_empty()
    {
        headers.insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text_between_a_start_and_an_end() {
        assert!(
            matches("https://*.example.com", "https://a.b.EXAMPLE.com") && matches("ab*ba", "abba")
        );
        assert!(!matches("https://*.example.com", "https://a.example.com.evil.org"));
        assert!(!matches("https://example.com", "https://example.com:81"));
        assert!(!matches("ab*ba", "aba") && !matches("a*", "ä"));
    }
}
