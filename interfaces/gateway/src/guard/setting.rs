//! The settings of s3s, the library that parses S3 requests and verifies their signatures.

use super::Query;
use crate::limit::{
    CLOCK_SKEW_SECONDS_MAX, DOCUMENT_BYTES_MAX, FORM_FIELDS_BYTES_MAX, FORM_FILE_BYTES_MAX,
    PRESIGNED_SECONDS_MAX, SIGNED_CHUNK_BYTES_MAX,
};
use http::header::AUTHORIZATION;
use http::request::Parts;
use s3s::config::{S3Config, S3ConfigProvider, StaticConfigProvider};
use std::sync::Arc;

/// The settings for each kind of request.
pub(crate) struct LibrarySettings {
    usual: Arc<dyn S3ConfigProvider>,
    for_forms: Arc<dyn S3ConfigProvider>,
}

impl LibrarySettings {
    /// Configures s3s with the gateway's limits.
    pub(crate) fn new() -> LibrarySettings {
        let mut usual = S3Config::default();
        usual.xml_max_body_size = DOCUMENT_BYTES_MAX;
        usual.aws_chunked_stream_max_chunk_size = SIGNED_CHUNK_BYTES_MAX;
        usual.presigned_url_max_skew_time_secs = CLOCK_SKEW_SECONDS_MAX;
        usual.presigned_url_max_expires_secs = PRESIGNED_SECONDS_MAX;
        // Only the cluster limits the size of an upload, also on its way through `SignatureCheck`.
        usual.put_object_max_size = None;
        usual.custom_route_max_body_size = None;
        // Ignore `x-id`. It would override the subresource and `x-amz-copy-source`.
        usual.operation_id_routing = false;
        // The guard verifies links with Signature Version 2, and refuses it in a header.
        usual.enable_sig_v2 = false;

        let mut for_forms = usual.clone();
        for_forms.post_object_max_file_size = FORM_FILE_BYTES_MAX;
        for_forms.form_max_field_size = FORM_FIELDS_BYTES_MAX;
        for_forms.form_max_fields_size = FORM_FIELDS_BYTES_MAX;
        for_forms.enable_sig_v2 = true;
        // s3s applies the limit on clock skew to forms too, although their policy says when they
        // expire.
        for_forms.presigned_url_max_skew_time_secs = PRESIGNED_SECONDS_MAX;

        LibrarySettings { usual: provider(usual), for_forms: provider(for_forms) }
    }

    /// Returns the settings for a POST form.
    pub(crate) fn for_form(&self) -> Arc<dyn S3ConfigProvider> {
        Arc::clone(&self.for_forms)
    }

    /// Returns the settings for any other request that has passed [`super::check`].
    ///
    /// That check has refused the unsigned headers of a presigned URL, and then copied parameters
    /// into headers. The signature covers them in the query, so s3s must not refuse them.
    pub(crate) fn for_request(&self, head: &Parts) -> Arc<dyn S3ConfigProvider> {
        let names = head.headers.keys().map(http::HeaderName::as_str);
        let mut names = names.filter(|name| name.starts_with("x-amz-")).peekable();
        let may_have_copies = !head.headers.contains_key(AUTHORIZATION)
            && names.peek().is_some()
            && Query::of(&head.uri).is_presigned();
        if !may_have_copies {
            return Arc::clone(&self.usual);
        }

        let mut config = Arc::unwrap_or_clone(self.usual.snapshot());
        config.unsigned_amz_header_allowlist = names.map(str::to_owned).collect();
        provider(config)
    }
}

fn provider(config: S3Config) -> Arc<dyn S3ConfigProvider> {
    Arc::new(StaticConfigProvider::new(Arc::new(config)))
}
