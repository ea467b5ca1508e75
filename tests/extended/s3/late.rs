//! Tests guarantee A157 (`docs/reference/guarantees.md`): an abandoned request never undoes later
//! writes.

use dfs_tests::cluster::wait_until;
use dfs_tests::s3::S3;
use dfs_tests::s3::gateway::GatewayProcess;
use rustix::process::Signal;

/// A gateway that resumes after a pause drops the writes of clients that disconnected meanwhile.
#[test]
fn a_gateway_that_has_stood_still_changes_nothing_for_clients_that_have_gone() {
    let s3 = S3::shared();
    let gateway = GatewayProcess::start(&s3, &[]);
    let slow_s3 = &gateway.s3;
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>old</Value></Tag></TagSet></Tagging>";
    slow_s3.bucket("late");
    s3.bucket("late-empty");
    s3.put("/late/source").body("old").send().succeeds();

    let upload_id = s3.post("/late/doc?uploads").send().succeeds().value("UploadId");
    let upload = format!("/late/doc?uploadId={upload_id}");
    let part = format!("/late/doc?uploadId={upload_id}&partNumber=1");
    let etag = s3.put(&part).body("old").send().succeeds().header("etag").unwrap().to_owned();
    let parts = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");

    let requests = [
        slow_s3.put("/late/doc").body("old"),
        slow_s3.put("/late/deleted").body("old"),
        slow_s3.put("/late/directory/"),
        slow_s3.put("/late/doc").header("x-amz-copy-source", "late/source"),
        slow_s3.put("/late/doc?tagging").body(tags),
        slow_s3.delete("/late/doc"),
        slow_s3.post("/late?delete").body("<Delete><Object><Key>doc</Key></Object></Delete>"),
        slow_s3.post("/late/other?uploads"),
        slow_s3.put(&part).body("older"),
        slow_s3
            .post(&upload)
            .body(format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")),
        slow_s3.delete(&upload),
        slow_s3.put("/late?tagging").body(tags),
        slow_s3.put("/late?acl").header("x-amz-acl", "public-read"),
        slow_s3.delete("/late-empty"),
        slow_s3.put("/late-unwanted"),
    ];
    let count = requests.len();

    // While the gateway is paused, each client sends its request and disconnects. Only one client
    // keeps waiting.
    gateway.pause();
    for request in requests {
        slow_s3.connect().write(&request.bytes());
    }
    let mut patient_connection = slow_s3.connect();
    patient_connection.write(&slow_s3.put("/late/patient").body("waits").bytes());
    s3.put("/late/doc").body("new").send().succeeds();
    gateway.signal(Signal::CONT);

    patient_connection.response().succeeds();
    wait_until("the gateway has refused the others", || {
        gateway.log().matches("RequestTimeout").count() >= count
    });
    assert_eq!(s3.get("/late/doc").send().text(), "new");
    assert_eq!(s3.get("/late").send().values("Key"), ["doc", "patient", "source"]);
    assert_eq!(s3.get(&upload).send().succeeds().values("ETag"), [etag]);
    assert!(s3.get("/late/doc?tagging").send().succeeds().values("Key").is_empty());
    s3.anonymous().get("/late").send().fails(403, "AccessDenied");
    s3.head("/late-empty").send().succeeds();
}
