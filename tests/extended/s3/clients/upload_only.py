"""Uploads with the AWS CLI and a key that may only add, which it gets in three ways."""

from steps import *

owner = boto3.client("s3")
owner.create_bucket(Bucket="inbox")
allow = {"Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::inbox/*"}

run("dfs-cli users add scanner --no-home --no-file")
owner.put_bucket_policy(Bucket="inbox", Policy=json.dumps({"Statement": [allow | {"Principal": {"AWS": "scanner"}}]}))
keys = {
    "policy": new_key("--user scanner"),
    "scope": new_key("--user dev --only inbox/ --allow add"),
    "session": key_in(boto3.client("sts").assume_role(**ROLE, Policy=json.dumps({"Statement": [allow]}))),
}

for way, key in keys.items():
    # The CLI sends `large` in parts.
    run(f"aws s3 cp --recursive source s3://inbox/{way} --exclude '*' --include one --include large", **key)
    assert owner.head_object(Bucket="inbox", Key=f"{way}/large")["ETag"].endswith('-2"')
    run(f"aws s3 cp source/large s3://inbox/{way}/one", fails_with="AccessDenied", **key)

    s3 = client("s3", key)
    for operation in [s3.put_object, s3.delete_object, s3.get_object]:
        assert error_of(operation, Bucket="inbox", Key=f"{way}/large") == "AccessDenied", (way, operation)

    # An upload does not replace an object that has appeared since it began.
    upload = {"Bucket": "inbox", "Key": f"{way}/raced"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"late")["ETag"]}]
    owner.put_object(Bucket="inbox", Key=f"{way}/raced", Body=b"first")
    assert error_of(s3.complete_multipart_upload, **upload, MultipartUpload={"Parts": parts}) == "AccessDenied"
    s3.abort_multipart_upload(**upload)

    for name in ["one", "large"]:
        assert owner.get_object(Bucket="inbox", Key=f"{way}/{name}")["Body"].read() == Path("source", name).read_bytes()

assert "Uploads" not in owner.list_multipart_uploads(Bucket="inbox")
