//! Reads the fields of a POST form, and finds those that s3s ignores.
//!
//! The signature of a form is among its fields. So these are read for anybody, and the file only once its sender is known.

use super::RequestInput;
use crate::api::{Operation, TAGGING_XML, XmlDocument};
use crate::limit::{FORM_BYTES_MAX, FORM_FIELDS_BYTES_MAX};
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::{PostObjectInput, Tagging};
use s3s::post_policy::{PostPolicy, PostPolicyCondition};
use s3s::{S3Error, S3Result, s3_error};
use std::sync::Arc;

/// The beginning of a form, with all fields and the head of the file.
pub(crate) struct Form {
    pub(super) beginning: Bytes,
    pub(crate) extras: FormExtras,
}

/// The parts of a form that s3s does not pass on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FormExtras {
    acl: Option<String>,
    tagging: Option<String>,
    policy: Option<String>,
    file_name: Option<String>,
    /// All other fields, with their names in lower case.
    others: Vec<(String, String)>,
}

impl Form {
    /// Reads the beginning of a form. The rest stays in `input`.
    pub(crate) async fn read(input: &Arc<RequestInput>) -> S3Result<Form> {
        let mut reader = input.reader()?;
        let length = reader.length().ok_or_else(|| s3_error!(MissingContentLength))?;
        if length > FORM_BYTES_MAX as u64 {
            return Err(s3_error!(EntityTooLarge, "a form may have {FORM_BYTES_MAX} bytes; use a presigned PUT"));
        }
        let beginning = reader.buffer(FORM_FIELDS_BYTES_MAX.min(length as usize)).await?;
        reader.put_back();
        let extras = FormExtras::of(&String::from_utf8_lossy(&beginning)).ok_or_else(malformed)?;
        Ok(Form { beginning, extras })
    }
}

fn malformed() -> S3Error {
    s3_error!(MalformedPOSTRequest, "the form is malformed, or has over {FORM_FIELDS_BYTES_MAX} bytes before its file")
}

/// Returns the name and the file name in the head of a part (RFC 7578, section 4.2).
fn names_of(head: &str) -> Option<(&str, Option<&str>)> {
    let headers = head.split("\r\n").map(|line| line.split_once(':').filter(|_| !line.contains(['\r', '\n'])));
    let mut headers: Vec<_> = headers.collect::<Option<_>>()?;
    headers.retain(|(name, _)| name.eq_ignore_ascii_case("content-disposition"));
    let [(_, disposition)] = headers[..] else { return None };
    match disposition.trim_ascii().split('"').collect::<Vec<_>>()[..] {
        ["form-data; name=", name, ""] => Some((name, None)),
        ["form-data; name=", name, "; filename=", file_name, ""] => Some((name, Some(file_name))),
        _ => None,
    }
}

/// Refuses a list of content types unless the policy allows each. s3s looks only at the first, and browsers use the last.
fn check_content_types(types: &str, policy: &str) -> S3Result<()> {
    let policy = PostPolicy::from_base64(policy).map_err(|cause| s3_error!(InvalidPolicyDocument, "{cause}"))?;
    for condition in &policy.conditions {
        if let PostPolicyCondition::StartsWith { field, prefix } = condition
            && field == "content-type"
            && !types.split(',').all(|item| item.trim_ascii_start().starts_with(prefix))
        {
            return Err(s3_error!(AccessDenied, "the form does not meet a condition of its policy"));
        }
    }
    Ok(())
}

impl FormExtras {
    /// s3s checks the fields against the policy, so it must find the same ones. Returns `None` if it could find others.
    fn of(form: &str) -> Option<FormExtras> {
        let mut extras = FormExtras::default();
        let (boundary, parts) = form.strip_prefix("\r\n").unwrap_or(form).split_once("\r\n")?;
        if boundary.contains('\n') {
            return None;
        }
        for part in parts.split(&format!("\r\n{boundary}\r\n")) {
            let (head, value) = part.split_once("\r\n\r\n")?;
            let (name, path) = names_of(head)?;
            match name.to_ascii_lowercase().as_str() {
                "file" => {
                    // Some browsers send the whole path.
                    let file_name = path.and_then(|path| path.rsplit(['/', '\\']).next()).map(str::to_owned);
                    return Some(FormExtras { file_name, ..extras });
                }
                _ if value.contains(boundary) => return None,
                "acl" => extras.acl = Some(value.to_owned()),
                "tagging" => extras.tagging = Some(value.to_owned()),
                "policy" => extras.policy = Some(value.to_owned()),
                other => extras.others.push((other.to_owned(), value.to_owned())),
            }
        }
        None
    }

    /// Checks the fields, and adds the parts to the input of the operation.
    pub(crate) fn apply(&self, input: &mut PostObjectInput) -> S3Result<()> {
        self.others.iter().try_for_each(|(name, value)| Operation::check_field(name, value))?;
        if let Some((types, policy)) = input.content_type.as_ref().zip(self.policy.as_ref()) {
            check_content_types(types, policy)?;
        }
        if let Some((before, after)) = input.key.split_once("${filename}") {
            input.key = [before, self.file_name.as_deref().unwrap_or_default(), after].concat();
        }
        if !s3s::path::check_key(&input.key) {
            return Err(s3_error!(KeyTooLongError));
        }
        if let Some(acl) = &self.acl {
            input.acl = Some(acl.clone().into());
        }
        if let Some(document) = &self.tagging {
            let tags = XmlDocument::read(document.as_bytes(), TAGGING_XML)?.parse::<Tagging>()?.tag_set;
            let encode =
                |text: Option<String>| utf8_percent_encode(&text.unwrap_or_default(), NON_ALPHANUMERIC).to_string();
            let pairs = tags.into_iter().map(|tag| format!("{}={}", encode(tag.key), encode(tag.value)));
            input.tagging = Some(pairs.collect::<Vec<_>>().join("&"));
        }
        Ok(())
    }
}
