//! Creates, configures and removes buckets, and restores versions of objects.

use super::{ActionResult, Call, done};
use crate::form::{Form, Inputs, Options, Stop};
use crate::listing::parent;
use crate::page::buckets::{files_of, is_public};
use crate::page::command::quoted;
use crate::route::Route;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::s3::object_path;
use dfs_client::{
    BucketDirectory, Client, ClientError, FileInfo, FileTarget, Principal, Right, Rights,
};
use dfs_core::model::Governance;
use dfs_core::types::id::CommitNumber;
use dfs_core::wire::metadata::{
    ANONYMOUS, BucketChange, BucketName, CommitTarget, CreateBucket, DeleteObject, FoundBucket,
    LifecycleRule, NewObject, ObjectExpiry, ObjectFilter, ObjectKey, ObjectProperties,
    ObjectVersion, OpenObject, OpenedObject, PublicAccessBlock, Versioning,
};

fn usage(error: impl std::fmt::Display) -> Failure {
    Failure::new(FailureKind::Usage, error)
}

/// Begins a form about an existing bucket.
async fn begin(call: Call<'_>, form: &mut Form<'_>, title: &str) -> Result<FoundBucket, Stop> {
    let name: BucketName = call.inputs.text("name").parse().map_err(usage)?;
    form.begin(format_args!("{title} {name}"), Route::Bucket(name.clone()));
    Ok(call.client.buckets().find(&name).await?)
}

pub async fn create(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    form.begin("New bucket", Route::Buckets);
    form.explain("A bucket is a top-level folder that S3 clients can use. It starts out private.");
    let bucket =
        form.text("bucket", "Name", "", "3 to 63 lower-case letters, digits, hyphens and dots");
    form.submit("Create", format_args!("dfs-cli s3 bucket create {}", bucket.argument("NAME")))?;

    let name = bucket.parse(str::parse::<BucketName>)?;
    let request = CreateBucket {
        name,
        owner: None,
        adopts: false,
        has_locking: false,
        acl: Default::default(),
    };
    let info =
        call.client.buckets().create(&request).await.map_err(|error| bucket.refuse(error))?;
    form.back = files_of(&info.name);
    done(format_args!("{} is now a bucket owned by {}", info.name, info.owner))
}

pub async fn remove(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let bucket = begin(call, form, "Remove the bucket").await?.info;
    form.explain("The bucket must be empty. Its settings and its unfinished uploads are lost.");
    form.submit_removal("Remove", format_args!("dfs-cli s3 bucket remove {}", bucket.name))?;

    let buckets = call.client.buckets();
    if let Err(error) = buckets.remove(bucket.directory, BucketDirectory::Remove).await {
        let explanation = buckets.explain_not_empty(bucket.directory, &error).await;
        return Err(explanation
            .map_or(error.into(), |text| Failure::new(FailureKind::Refused, text))
            .into());
    }
    form.back = Route::Buckets;
    done(format_args!("removed the bucket {}", bucket.name))
}

pub async fn set_access(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    const ACCESS: Options = &[
        ("private", "Private: block all public access"),
        ("public", "Public: anyone who knows a file's name can read it and its old versions"),
    ];
    let found = begin(call, form, "Access to").await?;
    let access = form.choice(
        "access",
        "Who can read",
        if is_public(&found) { "public" } else { "private" },
        ACCESS,
    );
    let (name, directory) = (&found.info.name, found.info.directory);
    let wants_public = access.value == "public";
    let command = if wants_public {
        format!(
            "aws s3api delete-public-access-block --bucket {name} && dfs-cli grant {name} --group anonymous --allow read"
        )
    } else {
        let settings = "BlockPublicAcls=true,IgnorePublicAcls=true,BlockPublicPolicy=true,RestrictPublicBuckets=true";
        format!(
            "aws s3api put-public-access-block --bucket {name} --public-access-block-configuration {settings}"
        )
    };
    form.submit("Save", command)?;

    if wants_public && found.info.public_access_block.is_some() {
        let lines = vec![
            "The bucket's policy and its earlier public grants apply again, also those on its folders.".to_owned(),
            format!("They may allow writing. `dfs-cli grants {name}` shows the grants."),
        ];
        form.confirm("Remove the block on public access", lines)?;
    }

    // The block also covers a policy, and grants on subdirectories.
    let block = (!wants_public).then_some(PublicAccessBlock::FULL);
    call.client.buckets().change(directory, BucketChange::PublicAccess(block)).await?;

    let (grants, target, anonymous) = (
        call.client.grants(),
        FileTarget::Inode(directory),
        Principal::Group(ANONYMOUS.to_owned()),
    );
    if wants_public {
        grants.grant(target, anonymous, Right::Read.into()).await?;
    } else {
        grants.revoke(target, anonymous, Rights::ALL).await?;
    }
    done(format_args!("{name} is {}", if wants_public { "public" } else { "private" }))
}

pub async fn set_versioning(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    const STATES: Options = &[
        ("Enabled", "Enabled: keep replaced and deleted files"),
        ("Suspended", "Suspended: keep only the versions that exist"),
    ];
    let bucket = begin(call, form, "Versioning of").await?.info;
    form.explain("Old versions count towards quotas.");
    if bucket.versioning == Versioning::Off {
        form.explain("Versioning cannot be turned off again. Files in the bucket can then no longer be edited in place, renamed or moved.");
    }

    let default = if bucket.versioning == Versioning::Suspended { "Suspended" } else { "Enabled" };
    let (versioning, status) =
        match form.choice("status", "Versioning", default, STATES).value.as_str() {
            "Suspended" => (Versioning::Suspended, "Suspended"),
            _ => (Versioning::Enabled, "Enabled"),
        };
    let name = &bucket.name;
    form.submit("Save", format_args!("aws s3api put-bucket-versioning --bucket {name} --versioning-configuration Status={status}"))?;

    call.client.buckets().change(bucket.directory, BucketChange::Versioning(versioning)).await?;
    done(format_args!("versioning is {}", status.to_lowercase()))
}

fn lifecycle_command(bucket: &BucketName) -> String {
    format!(
        "aws s3api put-bucket-lifecycle-configuration --bucket {bucket} --lifecycle-configuration file://rules.json"
    )
}

pub async fn add_rule(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let bucket = begin(call, form, "New lifecycle rule for").await?.info;
    form.explain("The rule also deletes files that are already old enough.");
    let prefix = form.text(
        "prefix",
        "Names that begin with",
        "",
        "Such as logs/; empty for the whole bucket",
    );
    let days = form.text("days", "Delete files after this many days", "", "Empty to keep them");
    let older =
        form.text("older", "Delete old versions after this many days", "", "Empty to keep them");
    form.submit_removal("Add rule", lifecycle_command(&bucket.name))?;

    let positive = |text: &str| {
        text.parse().ok().filter(|days| *days > 0).ok_or("use a number of days, such as 30")
    };
    let (expiry, older_version_days) =
        (days.optional(positive)?.map(ObjectExpiry::Days), older.optional(positive)?);
    if expiry.is_none() && older_version_days.is_none() {
        return Err(days.refuse(usage("a rule must delete files, old versions, or both")));
    }

    let mut rules = call.client.buckets().show(bucket.directory).await?.settings.lifecycle;
    let id = (1..)
        .map(|number| format!("rule-{number}"))
        .find(|id| rules.iter().all(|rule| rule.id != *id));
    rules.push(LifecycleRule {
        id: id.unwrap_or_default(),
        is_enabled: true,
        filter: ObjectFilter { prefix: prefix.value, ..ObjectFilter::default() },
        expiry,
        removes_lone_markers: false,
        older_version_days,
        older_versions_kept: None,
        multipart_days: None,
    });
    call.client.buckets().change(bucket.directory, BucketChange::Lifecycle(rules)).await?;
    done("added the rule")
}

pub async fn remove_rule(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let id = call.inputs.text("id");
    let bucket = begin(call, form, &format!("Remove {id} from")).await?.info;
    form.submit_removal("Remove rule", lifecycle_command(&bucket.name))?;

    let mut rules = call.client.buckets().show(bucket.directory).await?.settings.lifecycle;
    rules.retain(|rule| rule.id != id);
    call.client.buckets().change(bucket.directory, BucketChange::Lifecycle(rules)).await?;
    done("removed the rule")
}

/// Returns the number by which links name a version. The null version is 0.
pub fn version_number(version: ObjectVersion) -> u64 {
    match version {
        ObjectVersion::Null => 0,
        ObjectVersion::Id(commit) => commit.0,
    }
}

pub fn version_of(number: u64) -> ObjectVersion {
    if number == 0 { ObjectVersion::Null } else { ObjectVersion::Id(CommitNumber(number)) }
}

/// Returns the version of an object that the parameters `name` and `version` select.
async fn select_version(
    client: &Client,
    inputs: &Inputs,
) -> Result<(ObjectKey, Option<ObjectVersion>), Failure> {
    let name = inputs.required_name()?;
    let path = object_path(str::from_utf8(name.as_bytes()).map_err(usage)?).map_err(usage)?;
    let (bucket, key) = path.split_once('/').unwrap_or_default();
    let bucket = client.buckets().find(&bucket.parse().map_err(usage)?).await?.info.directory;

    let key = ObjectKey::new(bucket, key).map_err(usage)?;
    let version = Some(version_of(inputs.text("version").parse().map_err(usage)?));
    Ok((key, version))
}

/// Opens the version that [`select_version`] finds.
pub async fn open_version(
    client: &Client,
    inputs: &Inputs,
) -> Result<(OpenedObject, FileInfo), Failure> {
    let (key, version) = select_version(client, inputs).await?;
    let object = client
        .objects()
        .open(&OpenObject { key, version, parts: Default::default(), locates: true })
        .await?;
    let file = object.file.clone().ok_or_else(|| usage("this version has no content"))?;
    Ok((object, file))
}

pub async fn restore_version(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let name = call.inputs.required_name()?;
    form.begin(format_args!("Restore a version of {name}"), Route::directory(parent(&name)));
    let (object, _) = open_version(call.client, call.inputs).await?;
    let (bucket, key) = (&object.bucket, &object.summary.key);
    form.explain(match bucket.versioning {
        Versioning::Enabled => {
            "A copy of this version becomes the current file. All versions are kept."
        }
        _ => "A copy of this version replaces the current file, because versioning is suspended.",
    });
    let source =
        quoted(format!("{}/{key}?versionId={}", bucket.name, object.summary.version).as_bytes());
    form.submit(
        "Restore",
        format_args!(
            "aws s3api copy-object --bucket {} --key={} --copy-source {source}",
            bucket.name,
            quoted(key.as_bytes())
        ),
    )?;

    let copy = NewObject {
        key: ObjectKey::new(bucket.directory, key).map_err(usage)?,
        condition: Default::default(),
        digests: None,
        properties: ObjectProperties { extended: object.extended.clone(), ..Default::default() },
    };
    call.client.objects().copy(&object, None, CommitTarget::Object(Box::new(copy))).await?;
    done(format_args!("restored {name}"))
}

pub async fn delete_version(call: Call<'_>, form: &mut Form<'_>) -> ActionResult {
    let name = call.inputs.required_name()?;
    let back = parent(&name).map_or(Route::Buckets, Route::versions);
    form.begin(format_args!("Delete a version of {name}?"), back);
    let (key, version) = select_version(call.client, call.inputs).await?;
    form.explain(
        "The version is deleted for good. If it is the newest, the one before it becomes current.",
    );

    let path = name.to_string();
    let (bucket, object) = path.split_once('/').unwrap_or_default();
    let (object, id) = (quoted(object.as_bytes()), version.unwrap_or(ObjectVersion::Null));
    form.submit_removal(
        "Delete",
        format_args!("aws s3api delete-object --bucket {bucket} --key={object} --version-id {id}"),
    )?;

    let deletion = [DeleteObject { key, version, condition: Default::default() }];
    for result in call.client.objects().delete(&deletion, Governance::Enforce).await? {
        result.map_err(|refusal| ClientError::Refused(refusal.into()))?;
    }
    done(format_args!("deleted a version of {name}"))
}
