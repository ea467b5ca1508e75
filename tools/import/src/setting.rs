//! Creates a bucket, copies its settings, and names those that cannot be copied.

use crate::Import;
use crate::bucket::Bucket;
use crate::policy::{is_only_public, standard_text};
use crate::server::parse;
use dfs_client::failure::Failure;
use dfs_client::s3::Request;
use dfs_client::{ClientError, advice};
use dfs_core::format::encoding;
use dfs_core::policy::{PolicyGrants, bucket_grants};
use dfs_core::wire::metadata::*;
use dfs_gateway::foreign;
use serde::Deserialize;

/// The extended attribute of a bucket's directory that holds the URL of its source.
const SOURCE_ATTRIBUTE: &str = "user.dfs.imported-from";

/// With a setting's name, the attribute that holds the digests of the values that an import gave it.
const SETTING_ATTRIBUTE: &str = "user.dfs.imported-";

/// The settings that are not copied: a subresource, a text that shows its use, and what is lost.
const UNSUPPORTED: [(&str, &str, &str); 9] = [
    ("acl", "<URI>", "its ACL shares it with a group; give access with a grant"),
    ("acl", "</Grant><Grant>", "its ACL has several grants; give access with grants"),
    ("logging", "<LoggingEnabled", "access logging is not supported"),
    ("notification", "<Event>", "set its notifications again, after you have added their targets"),
    ("replication", "<Rule>", "replication is not supported; use a mirror"),
    ("uploads", "<Upload>", "unfinished multipart uploads are not copied"),
    ("versioning", "<ExcludedPrefixes>", "versioning cannot exclude prefixes"),
    ("website", "<IndexDocument>", "website hosting is not supported"),
    ("encryption", "<KMSMasterKeyID>", "there is no key service; use an encrypted cluster"),
];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct VersioningDocument {
    status: String,
}

/// Creates or finds a bucket, and gives it the settings that its versions need.
pub async fn prepare<'a>(import: &'a Import<'a>, name: BucketName) -> Result<Bucket<'a>, Failure> {
    let server = import.server;
    let get = async |subresource| server.setting(request(&name, subresource)).await;

    let document = get("versioning").await?.filter(|xml| !xml.is_empty());
    let document = document.map_or(Ok(VersioningDocument::default()), |xml| parse(&xml))?;
    let versioning = match document.status.as_str() {
        "Enabled" => Versioning::Enabled,
        "Suspended" => Versioning::Suspended,
        _ => Versioning::Off,
    };
    let mut bucket = Bucket {
        import,
        name: name.clone(),
        versioning,
        directory: None,
        has_object_acls: false,
        remarks: Default::default(),
    };
    // Create nothing for a bucket that the source lacks, or does not let this key list.
    bucket.list_source("").key().await?;

    find_or_create(&mut bucket).await?;
    if versioning != Versioning::Off {
        apply_if_different(&bucket, BucketChange::Versioning(versioning)).await?;
    }
    // Locked versions must not arrive without their protection.
    if let Some(xml) = get("object-lock").await?.filter(|xml| xml.contains(">Enabled<")) {
        let locking = foreign::setting("object-lock", &xml).map_err(Failure::refused)?;
        apply_if_different(&bucket, locking).await?;
    }

    for setting in [
        Setting::new(&bucket, "cors", BucketChange::Cors(Vec::new())),
        Setting::new(&bucket, "publicAccessBlock", BucketChange::PublicAccess(None)),
        Setting::new(&bucket, "tagging", BucketChange::Tags(Default::default())),
    ] {
        let subresource = setting.name;
        let result = async {
            let Some(xml) = get(subresource).await? else { return setting.clear().await };
            setting.set(foreign::setting(subresource, &xml).map_err(Failure::refused)?).await
        };
        import.attempt(format_args!("{name}: {subresource}"), result.await)?;
    }

    for (subresource, sign, loss) in UNSUPPORTED {
        let text = import.attempt(format_args!("{name}: {subresource}"), get(subresource).await)?;
        // MinIO sends an example in a comment.
        if text.flatten().unwrap_or_default().split("<!--").take(1).any(|text| text.contains(sign))
        {
            import.omit(&name, loss);
            import.count(|totals| {
                totals.omitted_acls += u64::from(subresource == "acl");
                totals.omitted_uploads += u64::from(subresource == "uploads");
            });
        }
    }
    // MinIO returns the same ACL for everything.
    let has = async |name, sign| {
        get(name).await.is_ok_and(|xml| xml.is_some_and(|xml| xml.contains(sign)))
    };
    bucket.has_object_acls = !server.is_minio.get()
        && has("acl", "<AccessControlList").await
        && !has("ownershipControls", "BucketOwnerEnforced").await;

    if server.is_minio.get() {
        // Only MinIO's administrators may ask, so an error says nothing.
        let request = Request::new("GET", "minio/admin/v3/get-bucket-quota").query("bucket", &name);
        if server.text(request).await.is_ok_and(|json| json.contains("\"hard\"")) {
            import.omit(&name, advice!("set its quota again with {}", "quota set"));
        }
    }
    Ok(bucket)
}

async fn find_or_create(bucket: &mut Bucket<'_>) -> Result<(), Failure> {
    let Import { client, server, options, owner, .. } = bucket.import;
    let name = &bucket.name;
    let has_same_source = has_same_source(bucket.import, name).await?;

    let mut is_known = false;
    match client.buckets().find(name).await {
        Ok(found) => {
            bucket.directory = Some(found.info.directory);
            is_known = *found.is_imported;
            if is_known && !has_same_source && !options.buckets.contains(name) {
                return Err(Failure::refused(
                    "it was imported from another URL; to import into it, name it in the command",
                ));
            }
            // Its owner could read the copies, and the source's rules would apply to its objects.
            let is_ours = found.info.owner == *owner
                && (is_known || bucket.list_cluster("").key().await?.is_none());
            if !is_ours && !options.buckets.contains(name) {
                return Err(Failure::refused(format_args!(
                    "{} has a bucket with this name; to import into it, name it in the command",
                    found.info.owner
                )));
            }
            if *found.is_unaccepted && !options.is_dry_run {
                let request = AcceptBucket { name: name.directory(), for_everyone: false };
                client.buckets().accept(&request).await?;
            }
        }
        Err(error) if error.bucket_refusal() == Some(&BucketRefusal::NoSuchBucket) => {
            if client.tree().find(name.directory()).await?.is_some() {
                return Err(ClientError::Refused(BucketRefusal::NameTaken.into()).into());
            }
            let request = CreateBucket {
                name: name.clone(),
                owner: options.owner.clone(),
                adopts: false,
                has_locking: false,
                acl: BucketAcl::new(),
            };
            if !options.is_dry_run {
                bucket.directory = Some(client.buckets().create(&request).await?.directory);
            }
        }
        Err(error) => return Err(error.into()),
    }

    if !has_same_source {
        set_attribute(bucket, SOURCE_ATTRIBUTE, server.endpoint.to_string().into_bytes()).await?;
    }

    if let Some(directory) = bucket.directory.filter(|_| !is_known && !options.is_dry_run) {
        if server.is_minio.get() {
            set_attribute(bucket, DROP_SLASHES_ATTRIBUTE, Vec::new()).await?;
        }
        client.objects().import(ImportStep::Bucket(directory)).await?;
    }
    Ok(())
}

/// Returns true if the last import into a bucket had the URL of this one.
pub async fn has_same_source(import: &Import<'_>, name: &BucketName) -> Result<bool, Failure> {
    Ok(attribute(import, name, SOURCE_ATTRIBUTE).await?
        == import.server.endpoint.to_string().as_bytes())
}

/// Returns an extended attribute of a bucket's directory. A missing one is empty.
async fn attribute(
    import: &Import<'_>,
    bucket: &BucketName,
    name: &str,
) -> Result<Vec<u8>, Failure> {
    let Some(ListEntry::Directory(found)) = import.client.tree().find(bucket.directory()).await?
    else {
        return Ok(Vec::new());
    };
    Ok(found.extended.0.get(name).cloned().unwrap_or_default())
}

async fn set_attribute(bucket: &Bucket<'_>, name: &str, value: Vec<u8>) -> Result<(), Failure> {
    if let Some(directory) = bucket.directory.filter(|_| !bucket.import.options.is_dry_run) {
        let change = Some(ExtendedChange { name: name.to_owned(), value: Some(value) });
        let target = FileTarget::Inode(directory);
        bucket.import.client.tree().set_attributes(target, Default::default(), change).await?;
    }
    Ok(())
}

/// Copies the policy. Its users and directories must exist by now.
pub async fn copy_policy(bucket: &Bucket<'_>) -> Result<(), Failure> {
    let text = bucket.import.server.setting(request(&bucket.name, "policy")).await?;
    let setting = Setting::new(bucket, "policy", BucketChange::Policy(None));
    let Some(text) = text else { return setting.clear().await };

    match parse_policy(bucket, text).await {
        Ok(policy) => setting.set(BucketChange::Policy(Some(policy))).await,
        // An earlier form of the policy may allow what this one denies.
        Err(failure) => setting.clear().await.and(Err(failure)),
    }
}

async fn parse_policy(bucket: &Bucket<'_>, mut text: String) -> Result<BucketPolicy, Failure> {
    if bucket.import.server.is_minio.get() {
        let policy: serde_json::Value = serde_json::from_str(&text).map_err(Failure::refused)?;
        if !is_only_public(&policy) {
            return Err(Failure::refused(
                "it names a principal other than *, which has no effect in MinIO; remove that there",
            ));
        }
        text = standard_text(&policy);
    }

    let PolicyGrants { grants, assumed_directories } =
        bucket_grants(&text, &bucket.name).map_err(Failure::refused)?;
    for name in assumed_directories {
        let prefix = format!("{}/", String::from_utf8_lossy(name.as_bytes()));
        if bucket.list_source(&prefix).key().await?.is_none() {
            return Err(Failure::refused(format_args!("the prefix {name} is not a directory")));
        }
    }
    Ok(BucketPolicy { text, grants })
}

/// Copies those lifecycle rules that the cluster supports, in a last run that `is_complete`.
pub async fn copy_lifecycle(bucket: &Bucket<'_>, is_complete: bool) -> Result<(), Failure> {
    let xml = bucket.import.server.setting(request(&bucket.name, "lifecycle")).await?;
    let xml = xml.unwrap_or_default();
    let parse = |rules: &str| {
        let document = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        foreign::setting("lifecycle", &document)
    };

    let mut rules = String::new();
    for text in xml.split_inclusive("</Rule>") {
        let Some(rule) = text.find("<Rule>").map(|start| &text[start..]) else { continue };
        match parse(rule) {
            Ok(_) => rules += rule,
            Err(cause) => {
                let id = rule.split_once("<ID>").and_then(|(_, rest)| rest.split('<').next());
                let subject = format!("{}: lifecycle rule {:?}", bucket.name, id.unwrap_or(""));
                bucket.import.omit(subject, cause);
            }
        }
    }

    let setting = Setting::new(bucket, "lifecycle", BucketChange::Lifecycle(Vec::new()));
    if rules.is_empty() {
        return setting.clear().await;
    }
    // While the source is in use, it alone decides what expires.
    if !bucket.import.options.deletes {
        setting.note("the rules are set by the last run, which has --delete");
        return Ok(());
    }
    is_complete.ok_or(Failure::refused("the rules are set once all versions are copied"))?;
    setting.set(parse(&rules).map_err(Failure::refused)?).await
}

/// A setting that follows the source only while its value is absent, or is from an import.
struct Setting<'a> {
    bucket: &'a Bucket<'a>,
    name: &'static str,
    removal: BucketChange,
}

impl<'a> Setting<'a> {
    fn new(bucket: &'a Bucket<'a>, name: &'static str, removal: BucketChange) -> Setting<'a> {
        Setting { bucket, name, removal }
    }

    async fn set(&self, change: BucketChange) -> Result<(), Failure> {
        let old = digest_now(self.bucket, &change).await?;
        let new = SettingDigest::of_value_after(&change);
        if old == new {
            return Ok(());
        }
        if self.is_present(old) && !self.is_imported(old).await? {
            return Err(Failure::refused(
                "another one was set here; remove it to get the source's",
            ));
        }

        // Record the old value too, in case this run ends before the change.
        let digests = encoding::encode(&[old, new]);
        set_attribute(self.bucket, &format!("{SETTING_ATTRIBUTE}{}", self.name), digests).await?;
        apply(self.bucket, change).await
    }

    /// Deals with a setting that the source lacks.
    ///
    /// A public access block stays, because its removal could publish data.
    async fn clear(&self) -> Result<(), Failure> {
        let old = digest_now(self.bucket, &self.removal).await?;
        if !self.is_present(old) {
            return Ok(());
        }

        if !self.is_imported(old).await? || matches!(self.removal, BucketChange::PublicAccess(_)) {
            self.note("the setting here stays, although it is not the source's");
        } else if self.bucket.import.options.deletes {
            apply(self.bucket, self.removal.clone()).await?;
            self.note("--delete removes what an earlier run has set");
        } else {
            return Err(Failure::refused("an earlier run's setting is here; --delete removes it"));
        }
        Ok(())
    }

    fn is_present(&self, value: Option<SettingDigest>) -> bool {
        value.is_some() && value != SettingDigest::of_value_after(&self.removal)
    }

    async fn is_imported(&self, value: Option<SettingDigest>) -> Result<bool, Failure> {
        let Bucket { import, name, .. } = self.bucket;
        let bytes = attribute(import, name, &format!("{SETTING_ATTRIBUTE}{}", self.name)).await?;
        let digests: [Option<SettingDigest>; 2] = encoding::decode(&bytes).unwrap_or_default();
        Ok(digests.contains(&value))
    }

    fn note(&self, text: &str) {
        let Bucket { import, name, .. } = self.bucket;
        import.observer.report(&format!("note: {name}: {}: {text}", self.name));
    }
}

async fn apply_if_different(bucket: &Bucket<'_>, change: BucketChange) -> Result<(), Failure> {
    if digest_now(bucket, &change).await? == SettingDigest::of_value_after(&change) {
        return Ok(());
    }
    apply(bucket, change).await
}

async fn apply(bucket: &Bucket<'_>, change: BucketChange) -> Result<(), Failure> {
    if let Some(directory) = bucket.directory.filter(|_| !bucket.import.options.is_dry_run) {
        bucket.import.client.buckets().change(directory, change).await?;
    }
    Ok(())
}

/// Returns the digest of the value that `change` replaces, unless the bucket is still to be created.
async fn digest_now(
    bucket: &Bucket<'_>,
    change: &BucketChange,
) -> Result<Option<SettingDigest>, Failure> {
    let Some(directory) = bucket.directory else { return Ok(None) };
    let BucketDetails { info, settings, acl } =
        bucket.import.client.buckets().show(directory).await?;
    Ok(Some(SettingDigest::of_bucket(change, &info, &settings, &acl)))
}

fn request(bucket: &BucketName, subresource: &'static str) -> Request {
    Request::new("GET", bucket.as_str()).query(subresource, "")
}
