"""Signs in at a real provider, and uses its tokens with boto3 and the AWS CLI."""

import base64
import hashlib
import re
import ssl
import urllib.parse
import urllib.request

from steps import *

ISSUER, AUTHORITY, ACCOUNTS = (os.environ[name] for name in ["ISSUER", "AUTHORITY", "ACCOUNTS"])
REDIRECT = "http://127.0.0.1/sign-in/callback"


class StopAtCallback(urllib.request.HTTPRedirectHandler):
    def http_error_303(self, request, response, code, message, headers):
        is_done = headers["location"].startswith(REDIRECT)
        return response if is_done else super().http_error_303(request, response, code, message, headers)


def browser():
    https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=AUTHORITY))
    return urllib.request.build_opener(https, urllib.request.HTTPCookieProcessor(), StopAtCallback())


def id_token(login, audience="dfs"):
    """Runs the authorisation code flow."""
    opener = browser()
    post = lambda url, **form: opener.open(url, urllib.parse.urlencode(form).encode())
    verifier = "v" * 43
    challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).rstrip(b"=")
    query = {"client_id": audience, "redirect_uri": REDIRECT, "response_type": "code", "scope": "openid profile"}
    query |= {"code_challenge": challenge, "code_challenge_method": "S256"}

    page = opener.open(f"{ISSUER}auth?{urllib.parse.urlencode(query)}")
    page = post(page.url, prompt="login", login=login, password="any")
    callback = post(page.url, prompt="consent").headers["location"]
    code = urllib.parse.parse_qs(urllib.parse.urlsplit(callback).query)["code"][0]

    form = {"client_id": audience, "client_secret": "client-secret", "redirect_uri": REDIRECT, "code_verifier": verifier}
    return json.load(post(f"{ISSUER}token", grant_type="authorization_code", code=code, **form))["id_token"]


def sign_in(token):
    return key_in(boto3.client("sts").assume_role_with_web_identity(**ROLE, WebIdentityToken=token))


def refusal(token):
    try:
        sign_in(token)
    except ClientError as error:
        return error.response["Error"]["Message"]
    return ""


# The command checks the provider before it changes anything.
add = "dfs-cli sign-on add --client-id dfs --map g39=science --home --buckets 1"
run(f"{add} --issuer {ISSUER} --ca {AUTHORITY}", fails_with="--anyone")
run(f"{add} --issuer {ISSUER} --anyone", fails_with="certificate")
run(f"{add} --issuer {ISSUER.rstrip('/')} --ca {AUTHORITY} --anyone", fails_with=f'calls itself "{ISSUER}"')
run(f"{add} --issuer {ISSUER} --ca {AUTHORITY} --require-group staff")

token = id_token("1001")
Path("token").write_text(token + "\n")
alice = {"AWS_WEB_IDENTITY_TOKEN_FILE": "token", "AWS_ROLE_ARN": ROLE["RoleArn"]}
run("aws s3 mb s3://alices && aws s3 cp source/one s3://alices/", **alice)
assert "user/alice_example.com" in run("aws sts get-caller-identity", **alice)
assert "alice_example.com" in run("dfs-cli ls home")
for event in ["AssumeRoleWithWebIdentity", "issue the temporary key"]:
    line = run(f"grep -rhI '{event}' $DFS_CLUSTER").splitlines()[0]
    assert re.search(r'user\W+alice_example', line), line
upload_with_changing_keys("web_identity_token_file = token", "alices")

# A group ends with its map, even for a lasting key, and even if another map names it too.
boto3.client("s3").create_bucket(Bucket="lab")
run("dfs-cli grant lab --group science --allow list")
lasting = client("s3", new_key("--user alice_example.com"))
add = f"{add} --issuer {ISSUER} --ca {AUTHORITY} --require-group staff"
run(f"{add} --map other=science")
lasting.list_objects_v2(Bucket="lab")
run(add.replace("g39=science", "other=science"))
assert error_of(lasting.list_objects_v2, Bucket="lab") == "AccessDenied"
run(add)
assert error_of(lasting.list_objects_v2, Bucket="lab") == "AccessDenied"

# Only mapped groups count, and the next sign-in replaces them.
s3 = client("s3", sign_in(token))
s3.list_objects_v2(Bucket="lab")
Path(ACCOUNTS).write_text(Path(ACCOUNTS).read_text().replace("g39", "science"))
sign_in(id_token("1001"))
assert error_of(s3.list_objects_v2, Bucket="lab") == "AccessDenied"

assert "audience" in refusal(id_token("1001", audience="mail"))
assert "`groups`" in refusal(id_token("1003"))
assert "signature" in refusal(token[:-20] + "A" * 20)
assert "the name dev is taken" in refusal(id_token("1002"))
run("dfs-cli sign-on bind dev --subject 1002")
assert "user/dev" in run("aws sts get-caller-identity", **sign_in(id_token("1002")))

browser().open(f"{ISSUER}rotate", b"")
new_token = id_token("1001")
wait_until(lambda: not refusal(new_token))
assert "signature" in refusal(token)

run(f"{add} --map science=science")
s3 = client("s3", sign_in(new_token))
lasting.list_objects_v2(Bucket="lab")
s3.list_buckets()
run(f"dfs-cli sign-on remove {ISSUER}")
assert error_of(lasting.list_objects_v2, Bucket="lab") == "AccessDenied"
assert error_of(s3.list_buckets) and "issuer" in refusal(new_token)
run(f"! grep -rlF -e {token[-40:]} -e {new_token[-40:]} $DFS_CLUSTER")
