//! Uses every feature of a cluster, and lists the questions that show the result.
//!
//! Add each new feature to [`Round`]. The functions `check_changes`, `check_edits` and
//! `update_mirror` run on the archives of all releases, so keep the names that they use.

use super::question::{Answer, Mount, Question, remove_fields, send};
use super::{Deployment, shell, until_available};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dfs_csi::message::{CreateSnapshot, CreateVolume, Probe};
use dfs_tests::cluster::wait_until;
use dfs_tests::kubelet::{capability, size};
use dfs_tests::provider::IdentityProvider;
use dfs_tests::s3::{Response, etag};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::fs;
use std::io::Write;
use std::process::Stdio;

const MIB: usize = 1 << 20;

/// The buckets that have the objects `top` and `dir/object`.
const BUCKETS: [&str; 6] = ["granted", "policy", "acl", "blocked", "versions", "locked"];

/// Returns bytes that compress well, and in which no two blocks of 4 KiB are equal.
fn content(name: &str, length: usize) -> Vec<u8> {
    let blocks = 0..length.div_ceil(4096);
    let text: String =
        blocks.map(|block| format!("{:<4095}\n", format!("{name} {block}"))).collect();
    text.as_bytes()[..length].to_vec()
}

/// Runs a command that reads the local file `source`, which gets these bytes.
#[track_caller]
fn with_source(cluster: Deployment<'_>, bytes: &[u8], line: &str) {
    fs::write(cluster.site.path("source"), bytes).unwrap();
    cluster.admin(line);
}

/// One use of every feature. In all texts, `#` stands for the round's number.
pub struct Round<'a> {
    pub cluster: Deployment<'a>,
    number: u8,
    questions: Vec<Question>,
}

impl<'a> Round<'a> {
    pub fn run(cluster: Deployment<'a>, number: u8, provider: &IdentityProvider) -> Round<'a> {
        let mut round = Round { cluster, number, questions: Vec::new() };
        round.add_users();
        round.write_files();
        round.write_through_a_mount();
        round.take_snapshots();
        round.create_buckets();
        round.write_objects();

        // Encryption does not affect these features, and encrypted data makes the archive large.
        if round.is_plain() {
            round.sign_on(provider);
            round.share_buckets();
            round.create_volume();
            round.change_mirrored_files();
        }
        round
    }

    fn expand(&self, text: &str) -> String {
        text.replace('#', &self.number.to_string())
    }

    /// Runs each line as the administrator, and returns the last output.
    #[track_caller]
    fn admin(&self, lines: &str) -> String {
        let mut output = String::new();
        for line in self.expand(lines).lines() {
            output = self.cluster.admin(line);
        }
        output
    }

    #[track_caller]
    fn put(&self, name: &str, length: usize, options: &str) {
        let name = self.expand(name);
        with_source(self.cluster, &content(&name, length), &format!("put source {name} {options}"));
    }

    /// Sends an S3 request with the key of Alice, who owns the buckets.
    #[track_caller]
    fn s3(&self, line: &str, headers: &[(&str, &str)], body: impl AsRef<[u8]>) -> Response {
        let line = self.expand(line);
        let (method, target) = line.split_once(' ').unwrap();

        let mut request = self.cluster.request(&self.expand("alice-#"), method, target);
        for (name, value) in headers {
            request = request.header(name, self.expand(value));
        }
        request.body(body).send().succeeds()
    }

    fn ask_get(&mut self, target: &str) {
        let key = self.expand("alice-#");
        self.questions.push(Question::Get { key, target: self.expand(target) });
    }

    fn ask_command(&mut self, line: &str) {
        self.questions.push(Question::Command(self.expand(line)));
    }

    fn save_key(&self, name: &str, output: &str) {
        let path = self.expand(&format!("{}/keys/{name}-#", self.cluster.name));
        fs::write(self.cluster.site.path(&path), output).unwrap();
    }

    fn add_users(&mut self) {
        self.admin(
            "users add alice-# --uid 1001 --gid 100 --quota 1GiB --buckets 20 --object-lock 36525d
             users add bob-# --no-file --quota 10MiB --files 100
             users add carol-# --no-file --no-home
             users add dave-# --no-file --no-home
             users add nobody-# --no-file --no-home
             users add disabled-# --no-file
             users add removed-# --no-file
             groups add team-# carol-# disabled-# nobody-#
             groups remove team-# nobody-#
             groups add observers bob-#
             groups add snapshotters alice-#
             groups add administrators dave-#
             invite storage --uses 3",
        );

        for user in ["alice", "bob", "carol", "dave", "nobody", "disabled"] {
            self.save_key(user, &self.admin(&format!("s3 key create --user {user}-# --json")));
        }
        for (name, options) in [
            ("revoked", ""),
            ("scoped", "--only versions-#/dir/ --only locked-# --allow list,read,write"),
            ("single", "--only versions-#/top --allow read --expires 36500d"),
        ] {
            let line = format!("s3 key create --user alice-# {options} --json");
            self.save_key(name, &self.admin(&line));
        }

        let imported =
            json!({"access_key_id": "IMPORTEDKEY#", "secret_access_key": "imported-secret"});
        self.save_key("imported", &self.expand(&imported.to_string()));
        let import = self.expand(&format!(
            "echo imported-secret | '{}' s3 key import IMPORTEDKEY# --user bob-# --cluster {}/admin.toml",
            dfs_tests::cluster::this_build(),
            self.cluster.name
        ));
        shell(self.cluster.site, &import);

        // Bob joins with two machines, and loses one.
        for file in ["kept", "lost"] {
            let invitation = self.admin("invite user bob-#");
            let line =
                format!("join {invitation} --client-file {file}-{}-#.toml", self.cluster.name);
            self.cluster.on_machine(0, &self.expand(&line));
        }
        let revoked = self.cluster.key(&self.expand("revoked-#")).unwrap().id;
        self.admin(&format!(
            "certs revoke lost-{}-#.toml
             s3 key revoke {revoked}
             users disable disabled-#
             users remove removed-# --yes",
            self.cluster.name
        ));

        let user = self.expand("bob-#");
        let password = self.admin("users password bob-#");
        let sign_in = Question::SignIn { user, password };
        let answer = Answer::record(self.cluster, sign_in);
        assert_eq!(answer.value, true);
        self.questions.push(answer.question);
    }

    /// Adds a provider, binds a user, and lets a guest sign in who gets a group from the provider.
    fn sign_on(&self, provider: &IdentityProvider) {
        let issuer = &provider.issuer;
        let authority = provider.authority().display().to_string();
        fs::write(self.cluster.site.path("source"), "client-secret").unwrap();
        self.admin(&format!(
            "sign-on add --issuer {issuer} --ca {authority} --client-id dfs --require-group lab \
             --map lab=science --home --quota 1GiB --buckets 1 --console --client-secret-file source
             users add bound-# --no-file
             sign-on bind bound-# --subject bound-subject-#"
        ));

        // Run the authorisation code flow.
        let verifier = "v".repeat(43);
        let challenge = base64::prelude::BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier));
        let client = "client_id=dfs&redirect_uri=http://127.0.0.1/sign-in/callback";
        let script = format!(
            r#"rm -f cookies
            ask() {{ curl -sS --noproxy '*' --cacert {authority} -b cookies -c cookies "$@"; }}
            next() {{ ask -o page -w '%{{redirect_url}}' "$@"; }}
            url=$(next '{issuer}auth?{client}&response_type=code&scope=openid+profile&code_challenge={challenge}&code_challenge_method=S256')
            url=$(next "$(next "$url" -d 'prompt=login&login=#&password=any')")
            url=$(next "$(next "$url" -d prompt=consent)")
            code=$(grep -oP 'code=\K[^&]+' <<<"$url")
            ask {issuer}token -d '{client}&client_secret=client-secret&code_verifier={verifier}' \
                -d "grant_type=authorization_code&code=$code""#
        );
        let reply = shell(self.cluster.site, &self.expand(&script));
        let reply: Value = serde_json::from_str(&reply).unwrap();

        let token = reply["id_token"].as_str().unwrap();
        let form = format!("Action=AssumeRoleWithWebIdentity&WebIdentityToken={token}");
        self.cluster.request("anonymous", "POST", "/").body(form).send().succeeds();
    }

    fn write_files(&self) {
        self.admin(
            "mkdir --parents files-#/empty-directory files-#/ssd files-#/hdd files-#/limited
             class files-#/ssd ssd
             class files-#/hdd hdd
             replication files-#/ssd --copies 2
             quota files-#/limited --bytes 10MiB --files 100
             grant files-# --group team-# --allow list,read,write
             revoke files-# --group team-# --rights write
             grant files-#/limited --user bob-# --allow all
             grant files-#/hdd --group science --allow read",
        );

        self.put("files-#/empty", 0, "");
        self.put("files-#/tiny", 10, "");
        self.put("files-#/größe-名前", 100, "");
        self.put("files-#/single", 5000, "--replication 1");
        self.put("files-#/ssd/file", 5000, "");
        self.put("files-#/hdd/file", 5000, "");
        self.put("home/alice-#/file", 100, "");
        self.put("files-#/chunks", 70_000, "--chunk-size 64KiB");

        // Encrypted chunks do not compress, so only the plain cluster gets large files.
        if self.is_plain() {
            self.put("files-#/large", MIB + 200_000, "--chunk-size 64KiB");
        }

        self.put("files-#/appended", 3000, "");
        self.put("files-#/limited/deleted", 3000, "");
        self.put("files-#/deleted-tree/file", 3000, "");
        self.put("files-#/replaced", 3000, "");
        self.put("files-#/replaced", 2000, "--overwrite");
        self.put("former-#/file", 10, "");
        self.admin(
            "append source files-#/appended
             copy files-#/chunks files-#/copy
             rm files-#/limited/deleted
             rm -r files-#/deleted-tree --yes
             mv former-# files-#/moved",
        );

        // A user makes a grant too.
        let line = "grant files-#/limited --user carol-# --allow write";
        let user = format!("kept-{}-#", self.cluster.name);
        self.cluster.site.as_user(&self.expand(&user), &self.expand(line)).succeeds();

        interrupt_upload(self.cluster, &self.expand("uploads/unfinished-#"));
    }

    fn is_plain(&self) -> bool {
        self.cluster.name == "plain"
    }

    /// Writes files that everybody may read, so that the test does not need root.
    fn write_through_a_mount(&self) {
        self.put("posix-#/edited", 20_000, "");
        let _mount = Mount::start(self.cluster, "mounted", "");
        let script = "umask 022; cd mounted/posix-#
            edit() { echo $2 | dd of=$1 bs=1 seek=$2 conv=notrunc,fsync status=none; }
            edit edited 100; edit edited 9000; edit edited 102; truncate -s 15000 edited
            edit sparse 0; edit sparse 2000000; truncate -s 3M sparse
            seq 3000 >punched; sync punched; fallocate -p -o 4096 -l 4096 punched
            echo old >rewritten; sync rewritten; echo new >rewritten
            mkdir -p sticky shared/inner; chmod 1777 sticky; chmod 2775 shared
            echo linked >linked; ln linked shared/link; ln -s ../linked shared/symlink
            mkfifo fifo; mknod device c 1 3
            echo program >program; chown 1001:100 program; chmod 4755 program
            touch -d '2001-02-03 04:05:06.789 UTC' program
            setfattr -n user.text -v value linked; setfattr -n user.bytes -v 0x00ff shared
            setfacl -m u:1002:rw,g:200:r linked; setfacl -d -m u:1002:rwx shared
            echo inherited >shared/inherited; chmod 666 edited sparse; sync . *ed";
        shell(self.cluster.site, &self.expand(script));
    }

    fn take_snapshots(&self) {
        for name in ["kept", "changed", "removed", "dir/moved"] {
            self.put(&format!("history-#/{name}"), 2000, "");
        }
        self.admin("snapshot create history-# first\nsnapshot hold history-# first");

        self.put("history-#/changed", 1000, "--overwrite");
        self.admin(
            "append source history-#/kept
             rm history-#/removed
             purge history-#/removed --yes
             snapshot create history-# dropped
             mv history-#/dir history-#/renamed
             snapshot create history-# second
             snapshot delete history-# dropped
             append source history-#/kept
             snapshot schedule home/alice-# --hourly 24 --daily 7 --weekly 4 --monthly 12",
        );
    }

    fn create_buckets(&mut self) {
        self.admin("mkdir granted-#\ns3 bucket adopt granted-# --owner alice-#");
        self.s3("PUT /locked-#", &[("x-amz-bucket-object-lock-enabled", "true")], "");
        for bucket in ["policy", "acl", "blocked", "versions", "settings", "removed"] {
            self.s3(&format!("PUT /{bucket}-#"), &[], "");
        }
        self.s3("DELETE /removed-#", &[], "");

        let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        self.s3("PUT /versions-#/top", &[], "the null version");
        let mut settings = vec![
            ("/versions-#?versioning", enabled),
            ("/policy-#?versioning", enabled),
            (
                "/locked-#?object-lock",
                "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
                 <DefaultRetention><Mode>GOVERNANCE</Mode><Years>90</Years></DefaultRetention>\
                 </Rule></ObjectLockConfiguration>",
            ),
            (
                "/settings-#?tagging",
                "<Tagging><TagSet><Tag><Key>team</Key><Value>a</Value></Tag></TagSet></Tagging>",
            ),
            (
                "/settings-#?cors",
                "<CORSConfiguration><CORSRule><AllowedOrigin>https://example.org</AllowedOrigin>\
                 <AllowedMethod>GET</AllowedMethod><AllowedHeader>*</AllowedHeader>\
                 <MaxAgeSeconds>60</MaxAgeSeconds></CORSRule></CORSConfiguration>",
            ),
            (
                "/settings-#?lifecycle",
                "<LifecycleConfiguration><Rule><ID>days</ID><Status>Enabled</Status>\
                 <Filter><Prefix>logs/</Prefix></Filter><Expiration><Days>30</Days></Expiration>\
                 <NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays>\
                 </NoncurrentVersionExpiration><AbortIncompleteMultipartUpload>\
                 <DaysAfterInitiation>2</DaysAfterInitiation></AbortIncompleteMultipartUpload>\
                 </Rule><Rule><ID>date</ID><Status>Enabled</Status><Filter><Tag><Key>old</Key>\
                 <Value>yes</Value></Tag></Filter><Expiration><Date>2100-01-01T00:00:00Z</Date>\
                 </Expiration></Rule></LifecycleConfiguration>",
            ),
            (
                "/settings-#?ownershipControls",
                "<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership>\
                 </Rule></OwnershipControls>",
            ),
        ];
        if !self.is_plain() {
            settings.push((
                "/settings-#?encryption",
                "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
                 <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>\
                 </ServerSideEncryptionConfiguration>",
            ));
        }

        for (target, document) in settings {
            self.s3(&format!("PUT {target}"), &[], document);
            self.ask_get(target);
        }
    }

    fn write_objects(&mut self) {
        for bucket in BUCKETS {
            for key in ["top", "dir/object"] {
                self.s3(&format!("PUT /{bucket}-#/{key}"), &[], format!("{bucket} {key}"));
            }
        }

        let checksum = BASE64_STANDARD.encode(Sha256::digest("described"));
        let headers = [
            ("content-type", "text/plain"),
            ("cache-control", "no-cache"),
            ("x-amz-meta-colour", "blue"),
            ("x-amz-tagging", "a=1&b=2"),
            ("x-amz-checksum-sha256", &checksum),
        ];
        self.s3("PUT /settings-#/described", &headers, "described");
        self.s3("PUT /settings-#/copy", &[("x-amz-copy-source", "/settings-#/described")], "");
        self.s3("PUT /settings-#/folder/", &[], "");

        let headers = [
            ("x-amz-object-lock-mode", "COMPLIANCE"),
            ("x-amz-object-lock-retain-until-date", "2100-01-01T00:00:00Z"),
            ("x-amz-object-lock-legal-hold", "ON"),
        ];
        self.s3("PUT /locked-#/held", &headers, "held");

        // These buckets get an older version, and a key whose newest version is a delete marker.
        for bucket in ["versions", "policy"] {
            self.s3(&format!("PUT /{bucket}-#/dir/object"), &[], "newer");
            self.s3(&format!("PUT /{bucket}-#/deleted"), &[], "deleted");
            self.s3(&format!("DELETE /{bucket}-#/deleted"), &[], "");
        }

        // Each part but the last needs 5 MiB.
        let sizes = if self.is_plain() { &[5 * MIB, 100][..] } else { &[100] };
        let (upload, parts) = self.upload_parts("/settings-#/parts", sizes);
        self.s3(&format!("POST /settings-#/parts?uploadId={upload}"), &[], parts);
        let (upload, _) = self.upload_parts("/settings-#/unfinished", &[100]);
        self.ask_get(&format!("/settings-#/unfinished?uploadId={upload}"));

        for target in [
            "/settings-#?uploads",
            "/settings-#/described",
            "/settings-#/described?tagging",
            "/settings-#/copy",
            "/settings-#/parts",
            "/settings-#/parts?partNumber=1",
            "/locked-#/held",
            "/locked-#/top?retention",
            "/versions-#/deleted",
        ] {
            self.ask_get(target);
        }
        for bucket in BUCKETS {
            self.ask_get(&format!("/{bucket}-#?versions"));
            self.ask_get(&format!("/{bucket}-#/top"));
        }
        for key in ["top", "dir/object", "deleted"] {
            self.ask_get(&self.oldest_version("versions", key));
        }
    }

    /// Begins a multipart upload. Returns its id, and the document that completes it.
    fn upload_parts(&self, target: &str, sizes: &[usize]) -> (String, String) {
        let upload = self.s3(&format!("POST {target}?uploads"), &[], "").value("UploadId");

        let mut tags = Vec::new();
        for (number, &size) in (1..).zip(sizes) {
            let line = format!("PUT {target}?partNumber={number}&uploadId={upload}");
            tags.push(etag(self.s3(&line, &[], content("part", size))));
        }
        (upload, completion(&tags))
    }

    /// Returns the target of an object's oldest version.
    fn oldest_version(&self, bucket: &str, key: &str) -> String {
        let listing = self.s3(&format!("GET /{bucket}-#?versions&prefix={key}"), &[], "").text();
        let (_, version) = listing.rsplit_once("<Version>").unwrap();
        let (_, id) = version.split_once("<VersionId>").unwrap();
        format!("/{bucket}-#/{key}?versionId={}", id.split_once('<').unwrap().0)
    }

    /// Makes grants of every origin, and asks what each key may do in each bucket.
    fn share_buckets(&mut self) {
        self.admin(
            "grant granted-# --user bob-# --allow list,read,write
             grant granted-# --group team-# --allow read
             grant granted-# --group everyone --allow list
             grant granted-#/dir --user dave-# --allow write
             grant versions-# --user bob-# --allow all
             grant versions-# --group team-# --allow list,read
             grant versions-#/dir --group anonymous --allow list,read
             grant locked-# --user bob-# --allow list,read,write",
        );

        let statement = |principal: Value, actions: &[&str], resources: &[&str]| {
            let resources: Vec<_> =
                resources.iter().map(|path| format!("arn:aws:s3:::{path}")).collect();
            json!({"Effect": "Allow", "Principal": principal, "Action": actions, "Resource": resources})
        };
        let user = |name: &str| json!({"AWS": format!("arn:aws:iam:::{name}")});
        let read = ["s3:GetObject", "s3:GetObjectVersion"];
        let list = ["s3:ListBucket", "s3:ListBucketVersions"];
        let write = ["s3:PutObject", "s3:DeleteObject", "s3:DeleteObjectVersion"];
        let policies = [
            (
                "policy",
                vec![
                    statement(json!("*"), &read, &["policy-#/dir/*"]),
                    statement(user("group/team-#"), &list, &["policy-#"]),
                    statement(user("user/bob-#"), &write, &["policy-#/*"]),
                    statement(user("user/dave-#"), &["s3:*"], &["policy-#", "policy-#/*"]),
                ],
            ),
            ("locked", vec![statement(user("user/carol-#"), &write, &["locked-#/*"])]),
            ("blocked", vec![statement(json!("*"), &read[..1], &["blocked-#/dir/*"])]),
            // This bucket gets versions after its policy, which does not name them.
            (
                "acl",
                vec![
                    statement(json!("*"), &read[..1], &["acl-#/dir/*"]),
                    statement(user("user/nobody-#"), &write[..2], &["acl-#/dir/*"]),
                ],
            ),
        ];
        for (bucket, statements) in policies {
            let policy = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
            self.s3(&format!("PUT /{bucket}-#?policy"), &[], self.expand(&policy));
            self.ask_get(&format!("/{bucket}-#?policy"));
        }

        let grants = [
            ("x-amz-grant-read", "uri=http://acs.amazonaws.com/groups/global/AuthenticatedUsers"),
            ("x-amz-grant-write", "id=bob-#"),
            ("x-amz-grant-full-control", "uri=urn:dfs:group:team-#"),
        ];
        self.s3("PUT /acl-#?acl", &grants, "");
        let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        self.s3("PUT /acl-#?versioning", &[], enabled);
        self.s3("PUT /acl-#/dir/object", &[], "newer");

        self.s3("PUT /public-#", &[("x-amz-acl", "public-read")], "");
        for key in ["top", "dir/object"] {
            self.s3(&format!("PUT /public-#/{key}"), &[], key);
        }

        self.s3("PUT /blocked-#?acl", &[("x-amz-acl", "public-read")], "");
        let block = "<PublicAccessBlockConfiguration><IgnorePublicAcls>true</IgnorePublicAcls>\
             <RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";
        self.s3("PUT /blocked-#?publicAccessBlock", &[], block);
        self.ask_get("/blocked-#?publicAccessBlock");
        self.ask_get("/acl-#?acl");

        for bucket in ["granted", "policy", "acl", "public", "blocked", "locked", "versions"] {
            self.ask_command(&format!("grants {bucket}-#/dir"));
            self.ask_for_rights(bucket);
        }
    }

    fn ask_for_rights(&mut self, bucket: &str) {
        let root = format!("/{bucket}-#");
        let mut requests = vec![
            ("GET", format!("{root}?list-type=2"), ""),
            ("GET", format!("{root}?versions&prefix=dir/"), ""),
            ("GET", format!("{root}?acl"), ""),
            ("GET", format!("{root}/top"), ""),
            ("GET", format!("{root}/dir/object"), ""),
            ("GET", self.oldest_version(bucket, "dir/object"), ""),
            ("PUT", format!("{root}/dir/object"), ""),
            ("DELETE", format!("{root}/top"), ""),
            ("DELETE", format!("{root}/dir/absent?versionId=null"), ""),
        ];
        if bucket == "locked" {
            let hold = "<LegalHold><Status>ON</Status></LegalHold>";
            requests.push(("PUT", format!("{root}/held?legal-hold"), hold));
        }

        let mut keys = vec!["anonymous", "alice-#", "bob-#", "carol-#", "dave-#", "nobody-#"];
        if ["versions", "locked"].contains(&bucket) {
            keys.extend(["scoped-#", "single-#", "imported-#", "revoked-#", "disabled-#"]);
        }
        for key in keys {
            for &(method, ref target, body) in &requests {
                self.questions.push(Question::Access {
                    key: self.expand(key),
                    method: method.to_owned(),
                    target: self.expand(target),
                    body: body.to_owned(),
                });
            }
        }
    }

    /// Lets the Kubernetes controller create a volume and its snapshot.
    fn create_volume(&mut self) {
        let site = self.cluster.site;
        let list: Value = serde_json::from_str(&self.admin("csi setup k8s-#")).unwrap();
        let is_controller = |item: &&Value| item["metadata"]["name"] == "dfs-csi-controller";
        let secret = list["items"].as_array().unwrap().iter().find(is_controller).unwrap();
        fs::write(site.path("secret"), secret["stringData"]["client.toml"].as_str().unwrap())
            .unwrap();

        shell(site, "rm -rf controller csi.sock");
        let line = "csi controller --socket csi.sock --secret secret --state-dir controller";
        let mut controller = site.command(0, line).stderr(Stdio::null()).spawn().unwrap();
        let socket = site.path("csi.sock");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        wait_until("the controller serves", || {
            runtime.block_on(dfs_csi::grpc::call(&socket, &Probe {})).is_ok()
        });

        let claim = CreateVolume {
            name: "volume".to_owned(),
            capacity_range: size(8 << 20),
            volume_capabilities: Vec::from_iter(capability("")),
            parameters: [("directory".to_owned(), self.expand("k8s-#"))].into(),
            volume_content_source: None,
        };
        let outcome = runtime.block_on(async {
            let source_volume_id = dfs_csi::grpc::call(&socket, &claim).await?.volume.volume_id;
            let snapshot = CreateSnapshot { source_volume_id, name: self.expand("snapshot-#") };
            dfs_csi::grpc::call(&socket, &snapshot).await
        });

        controller.kill().and_then(|()| controller.wait()).unwrap();
        outcome.unwrap();

        self.ask_command("snapshot list k8s-#/volume");
        self.ask_command("users show csi-k8s-#-controller");
        self.ask_command("users show csi-k8s-#-mounter");
    }

    /// Writes two directories for the mirror, which the second round moves and deletes.
    fn change_mirrored_files(&self) {
        self.put("mirrored/moving-#/file", 100, "");
        self.put("mirrored/deleted-#/file", 100, "");
        self.admin("quota mirrored/deleted-# --bytes 1MiB");

        if self.number == 2 {
            self.admin("mv mirrored/moving-1 mirrored/moved\nrm -r mirrored/deleted-1 --yes");
        }
    }

    /// Asks the questions about this round.
    pub fn answers(self) -> Vec<Answer> {
        let commands = [
            "list files-# posix-# history-# settings-#",
            "list --deleted files-#",
            "du files-#",
            "class files-#/ssd",
            "snapshot list history-#",
            "snapshot diff history-# first",
            "users show alice-#",
            "users show bob-#",
            "users show carol-#",
            "grants files-#/limited",
        ];
        let downloads = ["files-#", "history-#/.snapshots/first", "history-#/.snapshots/second"];
        let mounted = ["posix-#", "history-#", "history-#/.snapshots/first"];

        let mut questions = Vec::from(commands.map(|line| Question::Command(self.expand(line))));
        questions.extend(downloads.map(|directory| Question::Download(self.expand(directory))));
        questions.push(Question::Mount(mounted.map(|directory| self.expand(directory)).into()));
        questions.extend(self.questions);
        questions.into_iter().map(|question| Answer::record(self.cluster, question)).collect()
    }
}

/// Asks the questions about a whole cluster.
pub fn cluster_answers(cluster: Deployment<'_>) -> Vec<Answer> {
    let command = |line: &str| Answer::record(cluster, Question::Command(line.to_owned()));
    let list = |line: &str| Answer::record(cluster, Question::GrowingList(line.to_owned()));
    let without = |fields: &[&str], mut answer: Answer| {
        remove_fields(&mut answer.value, fields);
        answer
    };
    let only = |fields: &[&str], mut answer: Answer| {
        for item in answer.value.as_array_mut().unwrap() {
            item.as_object_mut().unwrap().retain(|name, _| fields.contains(&name.as_str()));
        }
        answer
    };

    // Keys expire, or are renewed when the cluster is opened. Users with a provider pause.
    let lasting_kinds = ["access_key", "grant", "membership", "provider", "binding", "password"];
    let mut credentials = list("certs list");
    credentials.value.as_array_mut().unwrap().retain_mut(|item| {
        if item["state"] == "revoked" {
            return item["kind"] != "invitation";
        }

        remove_fields(item, &["state"]);
        lasting_kinds.iter().any(|kind| item["kind"] == *kind)
    });

    vec![
        without(&["paused"], command("users list")),
        command("groups list"),
        command("sign-on list"),
        command("s3 key list"),
        command("s3 bucket list"),
        command("quota"),
        command("grants mirrored"),
        only(&["on", "coded_bytes", "survives"], command("erasure status")),
        only(&["directory", "role", "users", "source_cluster"], command("mirror status")),
        without(&["default", "min", "max", "constraint", "description"], list("settings show")),
        only(&["number", "time", "kind", "type", "by"], list("events --last 10000")),
        credentials,
        list("snapshot list home/alice-1"),
        Answer { survives_recovery: false, ..command("list --all uploads") },
        Answer::record(cluster, Question::Download("mirrored".to_owned())),
    ]
}

/// Returns the document that completes a multipart upload whose parts have these ETags.
fn completion(tags: &[String]) -> String {
    let part =
        |(number, tag)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>");
    let parts: String = (1..).zip(tags).map(part).collect();
    format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")
}

/// Begins an upload from a pipe, and kills it.
pub fn interrupt_upload(cluster: Deployment<'_>, name: &str) {
    let line = format!("put - {name} --chunk-size 64KiB --cluster {}/admin.toml", cluster.name);
    let mut upload = cluster.site.command(0, &line).stdin(Stdio::piped()).spawn().unwrap();
    upload.stdin.as_mut().unwrap().write_all(&content(name, 70_000)).unwrap();

    wait_until("the upload is open", || cluster.admin("list --all").contains(name));
    upload.kill().and_then(|()| upload.wait()).unwrap();
}

/// Adds or renews the mirror, adds the directory `name` at the source, and waits for its copy.
pub fn update_mirror(source: Deployment<'_>, target: Deployment<'_>, name: &str) {
    let file = format!("mirrored/{name}/file");
    with_source(source, name.as_bytes(), &format!("put source {file}"));
    source.admin(&format!("users add partner-{name} --no-file --no-home"));
    source.admin(&format!("grant mirrored/{name} --user partner-{name} --allow list,read"));

    let invitation = source.admin("mirror allow mirrored second-site");
    let client = format!("--cluster {}/admin.toml --timeout 2m", target.name);
    let line = format!("mirror add mirrored --from {invitation} --every 2s {client}");
    target.on_machine(target.machines[0], &line);

    let copy = format!("cat mirrored/.snapshots/latest/{name}/file");
    wait_until("the mirror has the file", || target.run(&copy).stdout == name);
    target.admin("mirror prepare mirrored --yes");
    target.admin("mirror set mirrored --every 1h");
}

/// Checks that an opened cluster accepts changes to old and new files, and enforces its rules.
pub fn check_changes(cluster: Deployment<'_>) {
    for round in [1, 2] {
        let appended = format!("files-{round}/appended");
        let before = cluster.run(&format!("cat {appended}")).succeeds().stdout;
        with_source(cluster, b"more", &format!("append source {appended}"));
        assert_eq!(cluster.admin(&format!("cat {appended}")), before + "more");

        let deleted = format!("files-{round}/limited/deleted");
        cluster.admin(&format!("undelete {deleted}"));
        let restored = cluster.run(&format!("cat {deleted}")).stdout;
        assert!(restored.as_bytes() == content(&deleted, 3000));

        // Complete the unfinished multipart upload.
        let key = format!("alice-{round}");
        let s3 = |method, target: &str, body: &str| {
            send(|| cluster.request(&key, method, target).body(body))
        };
        let object = format!("/settings-{round}/unfinished");
        let upload = s3("GET", &format!("/settings-{round}?uploads"), "").value("UploadId");
        let upload = format!("{object}?uploadId={upload}");
        s3("POST", &upload, &completion(&s3("GET", &upload, "").values("ETag"))).succeeds();
        assert_eq!(s3("GET", &object, "").body, content("part", 100));

        let object = format!("/locked-{round}/held");
        let held = s3("GET", &object, "");
        let version = format!("{object}?versionId={}", held.header("x-amz-version-id").unwrap());
        s3("DELETE", &version, "").fails(403, "AccessDenied");
        s3("PUT", &object, "newer").succeeds();
        assert_eq!(s3("GET", &version, "").body, held.body);
    }

    // A user whose certificate has expired joins again, and has the same grants.
    let invitation = cluster.admin("invite user bob-1");
    let user = format!("{}/bob", cluster.name);
    let join = format!("join {invitation} --client-file {user}.toml");
    until_available(|| cluster.site.admin(&join));
    let as_bob = |line| cluster.site.as_user(&user, &format!("{line} --timeout 2m"));
    as_bob("put source files-1/limited/new").succeeds();
    as_bob("cat home/alice-1/file").fails(11, "access denied");
}

/// Checks that a mount can edit an old file in place.
pub fn check_edits(cluster: Deployment<'_>, mount: &Mount) {
    for round in [1, 2] {
        let name = format!("posix-{round}/edited");
        let mut expected = fs::read(mount.root.join(&name)).unwrap();
        expected[5000..5004].copy_from_slice(b"edit");

        let edit = format!("dd of=mounted/{name} bs=1 seek=5000 conv=notrunc,fsync status=none");
        shell(cluster.site, &format!("printf edit | {edit}"));
        assert!(cluster.run(&format!("cat {name}")).stdout.as_bytes() == expected);
    }
}
