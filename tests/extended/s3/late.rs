//! Tests promise A157 (`docs/GUARANTEES.md`): a request whose client has given up does not undo later writes.

use dfs_tests::cluster::wait_until;
use dfs_tests::s3::S3;
use dfs_tests::s3::gateway::GatewayProcess;
use rustix::process::Signal;

#[test]
fn a_gateway_that_has_stood_still_changes_nothing_for_clients_that_have_gone() {
    let s3 = S3::shared();
    let gateway = GatewayProcess::start(&s3, &[]);
    let (slow, tags) = (&gateway.s3, "<Tagging><TagSet><Tag><Key>a</Key><Value>old</Value></Tag></TagSet></Tagging>");
    slow.bucket("late");
    s3.bucket("late-empty");
    s3.put("/late/source").body("old").send().succeeds();
    let upload = s3.post("/late/doc?uploads").send().succeeds().value("UploadId");
    let (upload, part) = (format!("/late/doc?uploadId={upload}"), format!("/late/doc?uploadId={upload}&partNumber=1"));
    let etag = s3.put(&part).body("old").send().succeeds().header("etag").unwrap().to_owned();
    let parts = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
    let requests = [
        slow.put("/late/doc").body("old"),
        slow.put("/late/deleted").body("old"),
        slow.put("/late/directory/"),
        slow.put("/late/doc").header("x-amz-copy-source", "late/source"),
        slow.put("/late/doc?tagging").body(tags),
        slow.delete("/late/doc"),
        slow.post("/late?delete").body("<Delete><Object><Key>doc</Key></Object></Delete>"),
        slow.post("/late/other?uploads"),
        slow.put(&part).body("older"),
        slow.post(&upload).body(format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")),
        slow.delete(&upload),
        slow.put("/late?tagging").body(tags),
        slow.put("/late?acl").header("x-amz-acl", "public-read"),
        slow.delete("/late-empty"),
        slow.put("/late-unwanted"),
    ];
    let count = requests.len();

    gateway.pause();
    requests.into_iter().for_each(|request| slow.connect().write(&request.bytes()));
    let mut patient = slow.connect();
    patient.write(&slow.put("/late/patient").body("waits").bytes());
    s3.put("/late/doc").body("new").send().succeeds();
    gateway.signal(Signal::CONT);

    patient.response().succeeds();
    wait_until("the gateway has refused the others", || gateway.log().matches("RequestTimeout").count() >= count);
    assert_eq!(s3.get("/late/doc").send().text(), "new");
    assert_eq!(s3.get("/late").send().values("Key"), ["doc", "patient", "source"]);
    assert_eq!(s3.get(&upload).send().succeeds().values("ETag"), [etag]);
    assert!(s3.get("/late/doc?tagging").send().succeeds().values("Key").is_empty());
    s3.anonymous().get("/late/doc").send().fails(403, "AccessDenied");
    s3.head("/late-empty").send().succeeds();
}
