"""Events reach a receiver, also after it was down and the leader has changed. So do the audit logs."""

import json
import os
from pathlib import Path

import boto3
from boto3.s3.transfer import TransferConfig
from receiver import Receiver
from steps import error_of, run, wait_until

KEY = {name: value for name, value in os.environ.items() if "ACCESS_KEY" in name}
PUT, DELETE = "ObjectCreated:Put", "ObjectRemoved:Delete"
s3 = boto3.client("s3")
s3.create_bucket(Bucket="pics")
run("dfs-cli settings set audit=1 heartbeat_interval_ms=300ms suspect_after_ms=2s dead_after_ms=3s")

# A target needs a trusted certificate, or the permission to use plain HTTP.
new_key = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
run(f"{new_key} -keyout ca.key -out ca.pem -subj /CN=authority -addext keyUsage=keyCertSign")
run(
    f"{new_key} -keyout tls.key -out tls.pem -subj /CN=receiver -CA ca.pem -CAkey ca.key"
    " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
)
hook, other = Receiver(("tls.pem", "tls.key")), Receiver()
run(f"dfs-cli notify add other {other.url}", fails_with="--allow-http")
run("dfs-cli notify add other example.org/hook", fails_with="needs a URL")
run(f"dfs-cli notify add other {other.url} --allow-http --batch 10")
first = run(f"dfs-cli notify add hook {hook.url} --json")
run("dfs-cli notify test hook", fails_with="certificate is not trusted")
Path("token").write_text("opens-the-door\n")
assert run(f"dfs-cli notify add hook {hook.url} --ca ca.pem --user dev --token-file token --json") == first
run("dfs-cli notify test hook")
assert hook.requests[0][1]["Authorization"] == "Bearer opens-the-door"

# The AWS CLI and boto3 read back what they have set.
rules = [{"Name": "Prefix", "Value": "in/"}, {"Name": "Suffix", "Value": ".jpg"}]
queue = {"Id": "pictures", "QueueArn": json.loads(first)["arn"], "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}
configuration = {
    "QueueConfigurations": [
        queue | {"Filter": {"Key": {"FilterRules": rules}}},
        {"Id": "minio", "QueueArn": "arn:minio:sqs::hook:webhook", "Events": ["s3:ObjectCreated:Copy"]},
    ],
    "TopicConfigurations": [{"Id": "topic", "TopicArn": "arn:aws:sns:::hook", "Events": ["s3:LifecycleExpiration:*"]}],
    "LambdaFunctionConfigurations": [
        {
            "Id": "function",
            "LambdaFunctionArn": "arn:aws:lambda:us-east-1:1:function:hook",
            "Events": ["s3:LifecycleExpiration:Delete"],
        }
    ],
}
Path("rules.json").write_text(json.dumps(configuration))
aws = "aws --endpoint-url $AWS_ENDPOINT_URL s3api"
run(f"{aws} put-bucket-notification-configuration --bucket pics --notification-configuration file://rules.json", **KEY)
assert json.loads(run(f"{aws} get-bucket-notification-configuration --bucket pics", **KEY)) == configuration

for wrong in [
    {"QueueArn": "arn:aws:sqs:::other"},
    {"QueueArn": "https://example.org/hook"},
    {"Events": ["s3:ObjectAccessed:*"]},
    {"Filter": {"Key": {"FilterRules": rules + rules}}},
]:
    request = {"Bucket": "pics", "NotificationConfiguration": {"QueueConfigurations": [queue | wrong]}}
    assert error_of(s3.put_bucket_notification_configuration, **request) == "InvalidArgument", wrong
assert s3.get_bucket_notification_configuration(Bucket="pics").items() >= configuration.items()

# Each kind of change gives its event.
etag = s3.put_object(Bucket="pics", Key="in/a b+ä.jpg", Body=b"abc")["ETag"]
s3.put_object(Bucket="pics", Key="in/skipped.txt", Body=b"")
s3.copy_object(Bucket="pics", Key="copy", CopySource="pics/in/skipped.txt")
s3.upload_file("source/large", "pics", "in/deep/parts.jpg", Config=TransferConfig(use_threads=False))
run("dfs-cli move pics/in/deep pics/in/moved")
s3.put_bucket_versioning(Bucket="pics", VersioningConfiguration={"Status": "Enabled"})
marker = s3.delete_object(Bucket="pics", Key="in/a b+ä.jpg")["VersionId"]
wait_until(lambda: len(hook.records()) == 6)

assert hook.events("in/a b+ä.jpg") == [PUT, "ObjectRemoved:DeleteMarkerCreated"]
assert hook.events("in/deep/parts.jpg") == ["ObjectCreated:CompleteMultipartUpload", DELETE]
assert hook.events("in/moved/parts.jpg") == [PUT]
created, hidden = (r for r in hook.records() if r["s3"]["object"]["key"] == "in/a+b%2B%C3%A4.jpg")
assert created["s3"]["object"].items() >= {"size": 3, "eTag": etag.strip('"')}.items()
assert (created["userIdentity"], created["s3"]["configurationId"]) == ({"principalId": "dev"}, "pictures")
assert hidden["s3"]["object"]["versionId"] == marker
assert any(json.loads(body).get("Key") == "pics/copy" for body in hook.bodies())
assert hook.connections <= 2 + 8

# A bucket can be deleted as soon as it is empty, and its last events still arrive.
s3.create_bucket(Bucket="brief")
run("dfs-cli notify on brief other")
s3.put_object(Bucket="brief", Key="last", Body=b"1")
s3.delete_object(Bucket="brief", Key="last")
s3.delete_bucket(Bucket="brief")
assert other.events("last") == [PUT, DELETE]

# A receiver that fails delays no other, is shown, and misses nothing when the leader dies meanwhile.
run("dfs-cli notify on pics/in other --suffix .jpg")
hook.status = 307
names = [f"in/{number}.jpg" for number in range(20)]
for name in names:
    s3.put_object(Bucket="pics", Key=name, Body=b"1")
wait_until(lambda: all(other.events(name) for name in names))
wait_until(lambda: "HTTP status 307" in run("dfs-cli status || true"))

leader = next(node["name"] for node in json.loads(run("dfs-cli nodes --json"))["metadata"] if node["leader"])
run(f"dfs-cli cluster kill {leader}")
run(f"dfs-cli delete {' '.join(f'pics/{name}' for name in names)}")
hook.status = 200
wait_until(lambda: all(len(hook.events(name)) == 2 for name in names))
assert all(hook.events(name)[0] == PUT for name in names)
hook.check_signatures(json.loads(first)["secret"])
run(f"dfs-cli cluster restart {leader}")


# Each node's audit log has all changes with whole paths, including the one that turns it off.
def audited(log, **fields):
    return any(json.loads(line).items() >= fields.items() for line in log.read_text().splitlines())


run("dfs-cli notify remove other && dfs-cli settings set audit=0")
cluster = Path(os.environ["DFS_CLUSTER"])
logs = list(cluster.glob("**/audit.jsonl"))
assert len(logs) == 3
for log in logs:
    wait_until(lambda log=log: audited(log, action="settings_changed") and "audit=0" in log.read_text())
    assert all(audited(log, action="deleted", path=f"pics/{name}") for name in names)
    assert audited(log, action="created", path="pics/copy", user="dev", access_key=KEY["AWS_ACCESS_KEY_ID"])
    assert audited(log, action="change_bucket", path="pics/") and audited(log, action="remove_target")
    assert not audited(log, action="gap")

# No file of the cluster and no report has the address or the token.
run(f"dfs-cli meta backup backup && ! grep -rl -e private-path -e opens-the-door backup {cluster}/*/metadata-*")
report = run("dfs-cli notify list && dfs-cli notify list --json")
assert "pictures" in report and "127.0.0.1" not in report and "other" not in report
