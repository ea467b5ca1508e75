//! Tests S3 requests for files that the command line has written or moved.

use dfs_tests::s3::S3;
use dfs_tests::sync::User;

#[test]
fn a_policy_stays_at_the_path_that_it_names() {
    let s3 = S3::shared();
    let user = User::of(&s3.cluster);
    s3.bucket("deploy");
    let policy = r#"{"Statement": [{"Effect": "Allow", "Principal": "*",
        "Action": "s3:GetObject", "Resource": "arn:aws:s3:::deploy/web/*"}]}"#;
    s3.put("/deploy?policy").body(policy).send().succeeds();
    for directory in ["web", "next"] {
        s3.put(&format!("/deploy/{directory}/page")).body(directory).send().succeeds();
    }

    user.run("mv deploy/web deploy/old").succeeds();
    user.run("mv deploy/next deploy/web").succeeds();
    s3.anonymous().get("/deploy/old/page").send().fails(403, "AccessDenied");
    assert_eq!(s3.anonymous().get("/deploy/web/page").send().succeeds().text(), "next");

    // Empty the prefix and fill it again, as `aws s3 rm --recursive` and `aws s3 cp` do.
    s3.delete("/deploy/web/page").send().succeeds();
    s3.delete("/deploy/web/").send().succeeds();
    s3.put("/deploy/web/page").body("again").send().succeeds();
    s3.anonymous().get("/deploy/web/page").send().succeeds();

    s3.delete("/deploy?policy").send().succeeds();
    s3.anonymous().get("/deploy/web/page").send().fails(403, "AccessDenied");
}

#[test]
fn an_exclusive_write_does_not_replace_a_symbolic_link() {
    let s3 = S3::shared();
    let user = User::of(&s3.cluster);
    s3.bucket("exclusive");
    user.write("source/file", "x");
    std::os::unix::fs::symlink("file", user.path("source/link")).unwrap();
    user.run("sync source dfs:exclusive/d").succeeds();

    let put = || s3.put("/exclusive/d/link").header("if-none-match", "*");
    put().body("y").send().fails(412, "PreconditionFailed");
    put().header("x-amz-copy-source", "exclusive/d/file").send().fails(412, "PreconditionFailed");
}

#[test]
fn s3cmd_gets_the_md5_of_a_file_that_has_none() {
    let s3 = S3::shared();
    s3.bucket("computed");
    s3.cluster.put("computed/a", b"abc");

    let head = || s3.head("/computed/a").header("accept-encoding", "identity");
    assert_eq!(
        head().send().header("x-amz-meta-s3cmd-attrs"),
        Some("md5:900150983cd24fb0d6963f7d28e17f72")
    );
    assert_eq!(head().header("user-agent", "Boto3").send().header("x-amz-meta-s3cmd-attrs"), None);
}
