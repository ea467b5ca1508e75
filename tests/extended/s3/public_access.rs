//! Tests guarantee A241, and the other settings that infrastructure tools put on each bucket.

use dfs_tests::s3::S3;

const BLOCK: &str = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls>\
    <IgnorePublicAcls>true</IgnorePublicAcls><BlockPublicPolicy>true</BlockPublicPolicy>\
    <RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";

#[test]
fn a_block_keeps_a_bucket_private_through_every_interface() {
    let s3 = S3::shared();
    s3.bucket("blocked");
    s3.put("/blocked/a").body("text").send().succeeds();
    let publish = || s3.put("/blocked?acl").header("x-amz-acl", "public-read").send();
    let read = || s3.anonymous().get("/blocked/a").send();
    publish().succeeds();
    s3.publish("blocked/");
    read().succeeds();

    s3.put("/blocked?publicAccessBlock").body(BLOCK).send().succeeds();
    read().fails(403, "AccessDenied");
    s3.anonymous().get("/blocked").send().fails(403, "AccessDenied");
    s3.new_user("passer-by").get("/blocked/a").send().fails(403, "AccessDenied");
    publish().fails(403, "AccessDenied");
    let grant = s3.cluster.run(&["grant", "blocked", "--group", "everyone", "--allow", "read"]);
    assert!(grant.stderr.contains("public access block"), "{}", grant.stderr);

    s3.delete("/blocked?publicAccessBlock").send().succeeds();
    read().succeeds();
}

#[test]
fn only_enforced_ownership_is_accepted() {
    let s3 = S3::shared();
    s3.bucket("enforced");
    let set = |kind: &str| {
        let rule = format!("<Rule><ObjectOwnership>{kind}</ObjectOwnership></Rule>");
        let body = format!("<OwnershipControls>{rule}</OwnershipControls>");
        s3.put("/enforced?ownershipControls").body(body).send()
    };

    set("ObjectWriter").fails(501, "NotImplemented");
    set("BucketOwnerEnforced").succeeds();
    let controls = s3.get("/enforced?ownershipControls").send().succeeds();
    assert_eq!(controls.value("ObjectOwnership"), "BucketOwnerEnforced");
}

#[test]
fn a_setting_that_could_not_be_read_back_is_refused() {
    let s3 = S3::shared();
    s3.bucket("unreadable");

    for (setting, document) in [
        (
            "lifecycle",
            "<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix>@</Prefix>\
             <Expiration><Days>9</Days></Expiration></Rule></LifecycleConfiguration>",
        ),
        (
            "cors",
            "<CORSConfiguration><CORSRule><AllowedOrigin>@</AllowedOrigin>\
             <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>",
        ),
        ("tagging", "<Tagging><TagSet><Tag><Key>@</Key><Value/></Tag></TagSet></Tagging>"),
    ] {
        let target = &format!("/unreadable?{setting}");
        let put = |text| s3.put(target).body(document.replace('@', text)).send();
        for text in ["\u{1}", "&#x1B;", "\u{ffff}"] {
            put(text).fails(400, "MalformedXML");
        }

        put("a\t\u{7f}\u{85}").succeeds();
        s3.get(target).send().succeeds();
    }
}

#[test]
fn an_object_under_a_lifecycle_rule_shows_its_expiry() {
    let s3 = S3::shared();
    s3.bucket("expiring");
    let rules = "<LifecycleConfiguration><Rule><ID>old</ID><Status>Enabled</Status><Filter>\
        <Prefix>logs/</Prefix></Filter><Expiration><Date>2099-01-01T00:00:00Z</Date></Expiration>\
        </Rule></LifecycleConfiguration>";
    s3.put("/expiring?lifecycle").body(rules).send().succeeds();

    let expiry = r#"expiry-date="Thu, 01 Jan 2099 00:00:00 GMT", rule-id="old""#;
    for (object, expected) in [("/expiring/logs/a", Some(expiry)), ("/expiring/b", None)] {
        for request in [s3.put(object).body("text"), s3.head(object)] {
            assert_eq!(request.send().succeeds().header("x-amz-expiration"), expected);
        }
    }
}

#[test]
fn an_object_that_all_users_can_read_cannot_be_called_private() {
    let s3 = S3::shared();
    s3.bucket("partly-open");
    let put = |key: &str, acl: &str| {
        s3.put(&format!("/partly-open/{key}")).header("x-amz-acl", acl).send()
    };
    put("team/a", "private").succeeds();
    let grant = ["grant", "partly-open/team", "--group", "everyone", "--allow", "read"];
    s3.cluster.run(&grant).succeeds();

    for key in ["team/a?acl", "team/a", "team/new/b", "team/"] {
        put(key, "private").fails(400, "AccessControlListNotSupported");
        put(key, "authenticated-read").succeeds();
    }
    assert!(s3.get("/partly-open/team/a?acl").send().text().contains("AuthenticatedUsers"));
    put("team-b", "private").succeeds();
}
