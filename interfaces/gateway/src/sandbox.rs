//! Keeps the pages in buckets away from the cookies of the gateway's host name.
//!
//! Cookies ignore ports, and a host can set them for its whole domain. So a page could otherwise
//! plant a session of the console, or evict one by filling the browser's cookie jar. In a sandbox
//! (Content Security Policy Level 3, the directive `sandbox`), a page has an opaque origin. Its
//! scripts run, but have no cookies and no storage.

use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderValue, StatusCode};

/// Never add `allow-same-origin` or `allow-popups-to-escape-sandbox`.
const POLICY: &str = "sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads";

/// The types that browsers open in viewers of their own, some of which fail in a sandbox.
const VIEWED_TYPES: &str = "application/pdf \
    image/avif image/bmp image/gif image/jpeg image/png image/webp \
    video/mp4 video/ogg video/quicktime video/webm video/x-m4v video/x-matroska \
    audio/aac audio/flac audio/mp3 audio/mp4 audio/mpeg audio/ogg audio/wav audio/webm \
    audio/x-flac audio/x-m4a audio/x-wav";

/// A body of this type has headers of its own, which some browsers obey.
const NESTED_TYPE: &[u8] = b"multipart/x-mixed-replace";

/// Adds the headers that confine a response. Call it last, when the content type is final.
pub(crate) fn confine(status: StatusCode, headers: &mut HeaderMap) {
    // A browser copies the headers of a 304 to its cached response, which is confined already.
    if status == StatusCode::NOT_MODIFIED && !headers.contains_key(CONTENT_TYPE) {
        return;
    }

    let mut types = headers.get_all(CONTENT_TYPE).iter();
    let is_viewed = types.next().is_some_and(is_viewed_type) && types.next().is_none();
    if is_viewed {
        // Only here: elsewhere, it would block the scripts and styles that were stored without a type.
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        return;
    }

    if headers.get_all(CONTENT_TYPE).iter().any(is_nested_type) {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    }
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
}

fn is_viewed_type(value: &HeaderValue) -> bool {
    // Browsers use the last type of a list (Fetch Standard, "extract a MIME type").
    let Some(text) = value.to_str().ok().filter(|text| !text.contains(',')) else { return false };
    let essence = text.split_once(';').map_or(text, |(essence, _)| essence).trim();
    VIEWED_TYPES.split(' ').any(|viewed| viewed.eq_ignore_ascii_case(essence))
}

fn is_nested_type(value: &HeaderValue) -> bool {
    value.as_bytes().windows(NESTED_TYPE.len()).any(|part| part.eq_ignore_ascii_case(NESTED_TYPE))
}
