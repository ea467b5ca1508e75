//! Reads a POST form: streams its file, and handles the fields that s3s ignores.
//!
//! A form's signature is one of its fields. So the fields are read before authentication, and the
//! file only after it. s3s checks the signature and the policy on a form that this module writes
//! from those fields, so both always see the same ones. s3s can stream a file too, but it refuses
//! fields after the file, and boundaries that other servers accept.

use super::RequestInput;
use super::input::InputReader;
use crate::api::{Operation, TAGGING_XML, XmlDocument};
use crate::checksum;
use crate::limit::{FORM_FIELDS_BYTES_MAX, FORM_FILE_BYTES_MAX};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{ChecksumAlgorithm, fits_xml};
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http_body::SizeHint;
use memchr::memmem;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::{PostObjectInput, Tagging};
use s3s::post_policy::{PostPolicy, PostPolicyCondition};
use s3s::{S3Error, S3Result, s3_error};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use url::Url;

/// The variable in a form's key that stands for the name of its file.
const FILE_NAME_VARIABLE: &str = "${filename}";

/// The beginning of a form, with all fields and the headers of the file.
#[derive(Clone)]
pub(crate) struct Form {
    /// The bytes from the start of the file that were already read from the connection.
    rest: Bytes,
    /// The boundary that ends the file, with its leading CRLF.
    delimiter: Bytes,
    /// The sizes that the policy allows for the file, in bytes.
    sizes: RangeInclusive<u64>,
    /// The number of bytes from the start of the file to the end of the form.
    length: u64,
    fields: FormFields,
}

/// The fields before the file of a POST form.
#[derive(Clone, Debug, Default)]
struct FormFields {
    /// The number of fields, including repeated ones.
    count: usize,
    /// The values by their names in lower case. If a field is repeated, the last value counts.
    values: BTreeMap<String, String>,
}

impl Form {
    /// Reads and parses the fields of a POST form, up to the start of the uploaded file.
    ///
    /// The unread part of the body stays in `input`, to be streamed after authentication.
    pub(crate) async fn read(
        headers: &HeaderMap,
        input: &Arc<RequestInput>,
        now: WallTime,
    ) -> S3Result<Form> {
        let mut reader = input.reader()?;
        let length = reader.length().ok_or_else(|| s3_error!(MissingContentLength))?;
        if length > FORM_FILE_BYTES_MAX + FORM_FIELDS_BYTES_MAX as u64 {
            return Err(s3_error!(
                EntityTooLarge,
                "a form must not exceed {FORM_FILE_BYTES_MAX} bytes; upload the file in parts"
            ));
        }

        // Buffer enough of the body to hold all fields, parse them, and find where the file starts.
        let mut rest = reader.buffer(FORM_FIELDS_BYTES_MAX.min(length as usize)).await?;
        reader.put_back();
        let fields = FormFields::of(&String::from_utf8_lossy(&rest)).ok_or_else(malformed)?;
        let (delimiter, file_start) = find_file(&rest, fields.count).ok_or_else(malformed)?;
        let boundary =
            boundary_of(headers).ok_or_else(|| s3_error!(InvalidRequest, "missing boundary"))?;
        let has_stated_boundary = delimiter.strip_prefix(b"\r\n--") == Some(boundary.as_bytes());
        if !has_stated_boundary || str::from_utf8(&rest.split_to(file_start)).is_err() {
            return Err(malformed());
        }

        // Ignore an invalid policy here, because s3s reports it later.
        let policy = fields.get("policy").and_then(|policy| PostPolicy::from_base64(policy).ok());
        // Only a form with Signature Version 2 has a field named `signature`.
        if let Some(policy) = &policy
            && fields.get("signature").is_some()
        {
            fields.check_version_2_expiration(policy, now)?;
        }

        let sizes = allowed_file_sizes(policy.as_ref());
        Ok(Form { rest, delimiter, sizes, length: length - file_start as u64, fields })
    }

    /// Returns the field with this lower-case name.
    pub(crate) fn field(&self, name: &str) -> Option<String> {
        self.fields.get(name).map(str::to_owned)
    }

    /// Returns a form for s3s that ends where its file would start, and describes it in `headers`.
    ///
    /// s3s derives the file's size from `Content-Length`, and does not read the file. The size is
    /// the smallest that the policy allows. [`FormFile`] checks the real one.
    pub(crate) fn without_file(&self, headers: &mut HeaderMap) -> s3s::Body {
        // No field can contain a digest of all fields, so that is a safe boundary.
        let digest =
            checksum::of(ChecksumAlgorithm::Sha256, format!("{:?}", self.fields).as_bytes());
        let boundary = URL_SAFE_NO_PAD.encode(digest);

        let part = format!("--{boundary}\r\nContent-Disposition: form-data; name=");
        let mut form = String::new();
        for (name, value) in &self.fields.values {
            form.extend([&part, "\"", name, "\"\r\n\r\n", value, "\r\n"]);
        }
        // The key is already final. With this file name, s3s replaces the variable with itself.
        form.extend([&part, "\"file\"; filename=\"", FILE_NAME_VARIABLE, "\"\r\n\r\n"]);

        let size = self.length.min(*self.sizes.start());
        let ending = format!("\r\n--{boundary}--\r\n");
        headers.insert(CONTENT_LENGTH, (size + (form.len() + ending.len()) as u64).into());
        let content_type = format!("multipart/form-data; boundary={boundary}").try_into();
        headers.insert(CONTENT_TYPE, content_type.expect("Base64 is valid in a header"));
        form.into()
    }

    /// Checks the fields, and completes `input` with the real file and the fields s3s ignores.
    pub(crate) fn apply(
        &self,
        body: &Arc<RequestInput>,
        input: &mut PostObjectInput,
    ) -> S3Result<()> {
        self.fields.apply(input)?;

        // The file's exact size is unknown until it ends. The remaining length of the form is an
        // upper bound.
        let mut size = SizeHint::default();
        size.set_upper(self.length);
        input.body = Some(body.form_file(self.clone(), size).into());
        Ok(())
    }
}

/// Returns the parameter `boundary` of a form's `Content-Type`.
fn boundary_of(headers: &HeaderMap) -> Option<&str> {
    let content_type = super::text(headers, "content-type")?;
    let value = content_type.match_indices(';').find_map(|(offset, _)| {
        let (name, value) = content_type[offset + 1..].trim_ascii_start().split_once('=')?;
        name.eq_ignore_ascii_case("boundary").then_some(value)
    })?;

    match value.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => value.split(';').next().map(str::trim_ascii),
    }
}

/// Refuses a form whose response s3s cannot write. It would find out only after the upload.
fn check_response(input: &PostObjectInput) -> S3Result<()> {
    match &input.success_action_redirect {
        Some(url) if url.contains(char::is_control) || Url::parse(url).is_err() => {
            Err(s3_error!(InvalidArgument, "success_action_redirect is not a valid URL"))
        }
        None if input.success_action_status == Some(201) && !input.key.chars().all(fits_xml) => {
            Err(s3_error!(
                InvalidArgument,
                "the key has a character that an XML response cannot have"
            ))
        }
        _ => Ok(()),
    }
}

/// Returns the file sizes that satisfy all `content-length-range` conditions of a policy.
fn allowed_file_sizes(policy: Option<&PostPolicy>) -> RangeInclusive<u64> {
    let mut size_min = 0_u64;
    let mut size_max = FORM_FILE_BYTES_MAX;
    for condition in policy.into_iter().flat_map(|policy| &policy.conditions) {
        if let PostPolicyCondition::ContentLengthRange { min, max } = condition {
            size_min = size_min.max(*min);
            size_max = size_max.min(*max);
        }
    }

    size_min..=size_max
}

/// Returns a form's delimiter and the offset of its file's content.
///
/// `field_count` is the number of parts before the file. See RFC 2046, section 5.1.1.
fn find_file(form: &[u8], field_count: usize) -> Option<(Bytes, usize)> {
    const CRLF: &[u8] = b"\r\n";
    let skip_past = |offset: usize, text: &[u8]| {
        Some(offset + memmem::find(&form[offset..], text)? + text.len())
    };

    // The first line is the boundary, which also separates all later parts.
    let boundary_start = if form.starts_with(CRLF) { CRLF.len() } else { 0 };
    let mut part_start = skip_past(boundary_start, CRLF)?;
    let separator = [CRLF, &form[boundary_start..part_start]].concat();

    // Skip the fields, and then the file's headers.
    for _ in 0..field_count {
        part_start = skip_past(part_start, &separator)?;
    }
    let content_start = skip_past(part_start, b"\r\n\r\n")?;

    let delimiter = Bytes::copy_from_slice(&separator[..separator.len() - CRLF.len()]);
    Some((delimiter, content_start))
}

/// Reads the file of a form, up to its delimiter.
pub(super) struct FormFile {
    form: Form,
    /// The source of further bytes, or `None` once the file has ended.
    reader: Option<InputReader>,
    /// The number of file bytes returned so far.
    size: u64,
}

impl FormFile {
    pub(super) fn new(form: Form, reader: InputReader) -> FormFile {
        FormFile { form, reader: Some(reader), size: 0 }
    }

    /// Returns the next bytes of a form's uploaded file, or an empty buffer at its end.
    ///
    /// The file ends at the multipart delimiter. Fails if the form's policy does not allow its
    /// size.
    pub(super) async fn next(&mut self) -> S3Result<Bytes> {
        let Form { rest, delimiter, sizes, .. } = &mut self.form;
        let Some(reader) = &mut self.reader else { return Ok(Bytes::new()) };

        // Find how many of the buffered bytes in `rest` belong to the file, and whether they are
        // its last.
        let (length, is_last) = loop {
            if let Some(end) = memmem::find(rest, delimiter) {
                break (end, true);
            }

            // Hold back the last bytes, which could be the beginning of the delimiter.
            let safe_length = rest.len().saturating_sub(delimiter.len());
            if safe_length > 0 {
                break (safe_length, false);
            }

            let bytes = reader.up_to(usize::MAX).await?;
            if bytes.is_empty() {
                return Err(malformed());
            }
            *rest = [&rest[..], &bytes].concat().into();
        };

        self.size += length as u64;
        if self.size > *sizes.end() {
            return Err(s3_error!(
                EntityTooLarge,
                "the file must not exceed {} bytes",
                sizes.end()
            ));
        }
        if is_last && self.size < *sizes.start() {
            return Err(s3_error!(
                EntityTooSmall,
                "the file must be at least {} bytes",
                sizes.start()
            ));
        }

        if is_last {
            // Discard any fields after the file, so that the connection can be reused.
            let mut budget = FORM_FIELDS_BYTES_MAX;
            while let skipped_bytes @ 1.. = reader.up_to(budget).await?.len() {
                budget -= skipped_bytes;
            }
            self.reader = None;
        }

        Ok(rest.split_to(length))
    }
}

fn malformed() -> S3Error {
    s3_error!(
        MalformedPOSTRequest,
        "the form is malformed, or has over {FORM_FIELDS_BYTES_MAX} bytes before its file"
    )
}

/// Returns the field name and the file name in a part's headers (RFC 7578, section 4.2).
fn parse_disposition(head: &str) -> Option<(&str, Option<&str>)> {
    let mut dispositions = Vec::new();
    for line in head.split("\r\n") {
        // Refuse a lone CR or LF, which another parser might take for a line break.
        if line.contains(['\r', '\n']) {
            return None;
        }
        let (name, value) = line.split_once(':')?;
        if name.eq_ignore_ascii_case("content-disposition") {
            dispositions.push(value);
        }
    }

    // Expect exactly one header of the form `form-data; name="…"`, optionally with
    // `; filename="…"`.
    let [disposition] = dispositions[..] else { return None };
    match disposition.trim_ascii().split('"').collect::<Vec<_>>()[..] {
        ["form-data; name=", name, ""] => Some((name, None)),
        // A browser sends an empty file name if its user has chosen no file.
        ["form-data; name=", name, "; filename=", file_name, ""] if !file_name.is_empty() => {
            Some((name, Some(file_name)))
        }
        _ => None,
    }
}

/// Refuses a comma-separated list of content types unless the policy allows each of them.
///
/// s3s checks only the first type, but browsers use the last.
fn check_content_types(types: &str, policy: &str) -> S3Result<()> {
    let policy = PostPolicy::from_base64(policy)
        .map_err(|cause| s3_error!(InvalidPolicyDocument, "{cause}"))?;

    for condition in &policy.conditions {
        if let PostPolicyCondition::StartsWith { field, prefix } = condition
            && field == "content-type"
            && !types.split(',').all(|item| item.trim_ascii_start().starts_with(prefix))
        {
            return Err(s3_error!(
                AccessDenied,
                "the form does not meet a condition of its policy"
            ));
        }
    }
    Ok(())
}

impl FormFields {
    /// Parses the fields before the file, and puts the file's name into the key.
    ///
    /// Returns `None` if the form is malformed or ambiguous.
    fn of(form: &str) -> Option<FormFields> {
        let mut values = BTreeMap::<_, String>::new();
        let (boundary, parts) = form.trim_prefix("\r\n").split_once("\r\n")?;
        // Refuse a lone LF, where another parser might end the first line.
        if boundary.contains('\n') {
            return None;
        }

        for (count, part) in parts.split(&format!("\r\n{boundary}\r\n")).enumerate() {
            let (head, value) = part.split_once("\r\n\r\n")?;
            let (name, path) = parse_disposition(head)?;
            if name.eq_ignore_ascii_case("file") {
                // Some browsers send the whole path, which s3s would put into the key.
                let file_name = path.and_then(|path| path.rsplit(['/', '\\']).next());
                if let Some(key) = values.get_mut("key") {
                    *key = key.replacen(FILE_NAME_VARIABLE, file_name.unwrap_or_default(), 1);
                }
                return Some(FormFields { count, values });
            }

            // Refuse a value that contains the boundary, where another parser might split the form.
            if value.contains(boundary) {
                return None;
            }
            values.insert(name.to_ascii_lowercase(), value.to_owned());
        }

        // The form has no file.
        None
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Checks the expiration in the policy of a form with Signature Version 2.
    fn check_version_2_expiration(&self, policy: &PostPolicy, now: WallTime) -> S3Result<()> {
        // Refuse a space between the date and the time, as Amazon S3 does. s3s accepts it.
        let text = STANDARD.decode(self.get("policy").unwrap_or_default()).unwrap_or_default();
        let document: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
        if document["expiration"].as_str().is_some_and(|time| time.contains(' ')) {
            return Err(s3_error!(
                InvalidPolicyDocument,
                "the expiration must have the form 2026-11-22T08:30:00Z"
            ));
        }

        super::check_expiry(
            time::OffsetDateTime::from(policy.expiration.clone()).unix_timestamp(),
            now,
        )
    }

    /// Checks the fields, and adds the ACL and the tags to `input`.
    fn apply(&self, input: &mut PostObjectInput) -> S3Result<()> {
        for (name, value) in &self.values {
            Operation::check_field(name, value)?;
        }
        if let (Some(types), Some(policy)) = (&input.content_type, self.get("policy")) {
            check_content_types(types, policy)?;
        }

        if !s3s::path::check_key(&input.key) {
            return Err(s3_error!(KeyTooLongError));
        }

        check_response(input)?;

        if let Some(acl) = self.get("acl") {
            input.acl = Some(acl.to_owned().into());
        }

        // Convert the tags from XML to the query string format of `x-amz-tagging`.
        if let Some(document) = self.get("tagging") {
            let tags =
                XmlDocument::read(document.as_bytes(), TAGGING_XML)?.parse::<Tagging>()?.tag_set;
            let encode = |text: Option<String>| {
                utf8_percent_encode(&text.unwrap_or_default(), NON_ALPHANUMERIC).to_string()
            };
            let pairs =
                tags.into_iter().map(|tag| format!("{}={}", encode(tag.key), encode(tag.value)));
            input.tagging = Some(pairs.collect::<Vec<_>>().join("&"));
        }

        Ok(())
    }
}
