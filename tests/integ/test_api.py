# SPDX-License-Identifier: Apache-2.0
"""Unusual requests receive the responses that doc/API.md specifies."""
import pytest
from tallytest import JSON, RAW, refused

FAR = "2262-04-11T23:47:16.854Z"  # the latest time that fits in 64 bits
FORM = b"".join(
    b'--x\r\nContent-Disposition: form-data; name=%s\r\n\r\na\r\n' % name
    for name in (b'"key"', b'"blob"', b'"more"; filename="f"')) + b"--x--\r\n"
AS_JSON = {"Content_Type": JSON}


@pytest.fixture
def api(api):
    """The tenant has the key "a", whose value is "1"."""
    api.headers["Content_Type"] = RAW
    api.expect(200, "POST", "set?key=a", b"1", has='{"revision":')
    return api


def test_built_in_attributes_are_not_listed(api):
    api.expect(200, "POST", "fs/xattr?path=a&name=user.own", b"1")
    assert api.expect(200, "GET", "fs/xattr?path=a").body == b"user.own\0"
    api.expect(200, "GET", "fs/xattr?path=a&name=user.tally.version", has="2")


@pytest.mark.parametrize("space, write", [
    ("keys", "set?key=far&ttl=18446744073709551615"),
    ("blobs", "blob/set?key=far&ttl=18446744073709552"),
], ids=["key", "blob"])
def test_the_longest_ttl_saturates(api, space, write):
    api.expect(200, "POST", write, b"1")
    api.expect(200, "GET", f"fs/xattr?space={space}&path=far&name=user.tally.expires_at", has=FAR)


# Method, target, body and headers; the status and a part of the response.
REFUSALS = {
    "attributes_of_nothing": ("GET", "fs/xattr?path=missing", None, {}, 404, "TALLY_ENOTFOUND"),
    "attribute_of_nothing": ("GET", "fs/xattr?path=missing&name=user.x", None, {},
                             404, "TALLY_ENOTFOUND"),
    # Each listed attribute name is terminated by NUL.
    "nul_in_attribute": ("POST", "fs/xattr?path=a&name=user.a%00b", b"1", {}, 400, "TALLY_EINVAL"),
    "reserved_prefix": ("POST", "fs/xattr?path=a&name=user.tally.", b"1", {}, 403, "TALLY_EPERM"),
    "set_long_reserved": ("POST", "fs/xattr?path=a&name=user.tally." + 100 * "x", b"1", {},
                          403, "TALLY_EPERM"),
    "get_long_reserved": ("GET", "fs/xattr?path=a&name=user.tally." + 100 * "x", None, {},
                          404, "TALLY_ENODATA"),
    # Query values are parsed completely or rejected.
    "ttl_overflow": ("POST", "set?key=far&ttl=18446744073709551616", b"1", {},
                     400, r'ttl\" must be'),
    "nul_in_number": ("POST", "set?key=nul&ttl=5%00x", b"1", {}, 400, r'ttl\" must be'),
    "bad_flag": ("POST", "fs/write?path=a&excl=yes", b"2", {}, 400, r'excl\" must be'),
    "exclusive": ("POST", "fs/write?path=a&excl=1", b"2", {}, 409, "TALLY_EEXIST"),
    "large_mode": ("POST", "fs/write?path=a&perm=10000", b"2", {}, 400, r'perm\" must be'),
    "large_offset": ("POST", "fs/write?path=a&mode=at&offset=18446744073709551615", b"2", {},
                     400, "TALLY_EINVAL"),
    "large_size": ("POST", "fs/truncate?path=a&size=18446744073709551615", b"", {},
                   413, "TALLY_ETOOBIG"),
    # A condition is either evaluated or rejected.
    "delete_if_absent": ("DELETE", "delete?key=a", None, {"If_None_Match": "*"},
                         400, "TALLY_EINVAL"),
    "if_not_revision": ("PUT", "set?key=a", b"2", {"If_None_Match": '"1"'}, 400, "TALLY_EINVAL"),
    "if_absent": ("PUT", "set?key=a", b"2", {"If_None_Match": "*"}, 409, "TALLY_EEXIST"),
    "if_revision": ("PUT", "set?key=a", b"2", {"If_Match": '"1"'}, 412, "TALLY_EPRECOND"),
    "conditional_mkdir": ("POST", "fs/mkdir?path=d", b"", {"If_Match": '"1"'}, 400, "TALLY_EINVAL"),
    "conditional_txn": ("POST", "txn", b'{"then":[{"op":"delete","key":"a"}]}',
                        {"If_Match": '"1"', **AS_JSON}, 400, "TALLY_EINVAL"),
    "two_revisions": ("POST", "fs/write?path=a&revision=1", b"2", {"If_Match": '"4"'},
                      400, "TALLY_EINVAL"),
    "cas_on_both": ("POST", "cas", b'{"key":"a","old_value":"1","revision":9,"new_value":"2"}',
                    AS_JSON, 400, "conflict"),
    "compare_both": ("POST", "txn", b'{"compare":[{"key":"a","value":"1","revision":9}]}',
                     AS_JSON, 400, "compare, element 1"),
    "conditional_read": ("GET", "get?key=a&revision=1", None, {}, 400, "revision"),
    # An argument that would have no effect is rejected.
    "unused_offset": ("POST", "fs/write?path=a&offset=1", b"2", {}, 400, "mode=at"),
    "unused_ttl": ("POST", "fs/write?path=a&ttl=1", b"2", {}, 400, "setattr=1"),
    "unused_value": ("POST", "txn", b'{"then":[{"op":"delete","key":"a","value":"2"}]}',
                     AS_JSON, 400, "value"),
    "two_encodings": ("POST", "set", b'{"key":"a","value":"2","value_base64":"Mg=="}',
                      AS_JSON, 400, "more than once"),
    "query_and_body": ("POST", "set?key=a&value=2", b"3", {}, 400, "more than once"),
    "blob_without_key": ("POST", "blob/commit?size=0&ttl=1", b"", {}, 400, "key"),
    "two_files": ("POST", "blob/set", FORM, {"Content_Type": "multipart/form-data; boundary=x"},
                  400, "second file"),
    "lone_surrogate": ("POST", "set", rb'{"key":"a","value":"\ud83d"}', AS_JSON, 400, "surrogate"),
}


@pytest.mark.parametrize("case", REFUSALS)
def test_a_refused_request_changes_nothing(api, case):
    method, target, body, headers, status, text = REFUSALS[case]
    refused(api.request(method, target, body, **headers), status, text)
    assert api.get("get?key=a") == {"data": "1"}


def test_a_flag_can_be_turned_off(api):
    api.post("fs/write?path=a&excl=0", b"2")
    assert api.get("get?key=a") == {"data": "2"}


def test_the_largest_limit_is_accepted(api):
    assert api.get("iterate/prefix?prefix=a&limit=18446744073709551615") == {"data": ["a"]}


@pytest.mark.parametrize("target", ["watch?prefix=a", "get?key=a"], ids=["stream", "value"])
def test_a_head_response_has_no_body(api, target):
    api.expect(200, "HEAD", target)
    assert api.get("get?key=a") == {"data": "1"}  # on the same connection


def test_escapes_are_decoded_in_names_and_values(api):
    api.post("set", rb'{"k\u0065y":"esc","value":"\u00e9\ud83d\ude00\/"}', **AS_JSON)
    assert api.expect(200, "GET", "get?key=esc", Accept=RAW).text == "\u00e9\U0001f600/"


def test_numbers_use_all_64_bits(api):
    def bump(key, value):
        return api.request("POST", "bump", {"key": key, "value": value}, **AS_JSON)

    assert bump("m", 9007199254740993).json["data"] == "9007199254740993"
    assert bump("n", "9223372036854775807").json["data"] == "9223372036854775807"
    refused(bump("n", "9223372036854775808"), 400, "TALLY_EINVAL")
    refused(bump("n", "1"), 400, "TALLY_ENOTINT")


def test_a_read_that_waits_for_a_write_retains_its_arguments(shared_node):
    api = shared_node.api
    for tenant in "one", "other":
        api.post("admin/tenant/create", {"tenant": tenant})
    for i in range(50):
        for tenant in "one", "other":
            limits = {"bytes_on_disk": 0, "entries": ord(tenant[1]) + i}
            api.post("admin/limits/set", {"tenant": tenant, "limits": limits})
            stored = api.post("admin/limits/get", {"tenant": tenant})["max_limits"]
            assert limits.items() <= stored.items()


def test_binary_attributes_have_a_binary_type(api):
    response = api.expect(200, "POST", "fs/write?path=a", b"1", Accept=RAW)
    assert response.headers["Content-Type"] == RAW


@pytest.fixture
def nobody(shared_node):
    """Another user who may use the socket."""
    return shared_node.admit_all_users().client(uid=65534, Content_Type=RAW)


@pytest.mark.root
def test_only_root_chooses_the_owner(shared_node, nobody):
    shared_node.tally("set", "roots", "1")
    nobody.expect(200, "PUT", "set?key=theirs", b"1", X_Tally_Caller="0:0")
    refused(nobody.request("POST", "fs/write?path=theirs&uid=0&gid=0", b"2"), 403, "TALLY_EPERM")
    nobody.expect(200, "POST", "fs/write?path=theirs", b"2", has='"uid":65534,"gid":65534')
    for target, body in (("fs/setattr?path=theirs&uid=0", b""),
                         ("fs/setattr?path=theirs&gid=0", b""),
                         ("fs/write?path=theirs&setattr=1&uid=0", b"2"),
                         ("fs/setattr?path=roots&uid=65534", b"")):
        refused(nobody.request("POST", target, body), 403, "TALLY_EPERM")
    nobody.expect(200, "POST", "fs/write?path=theirs&setattr=1&perm=600", b"2",
                  has='"mode":"0600","uid":65534')


@pytest.mark.root
def test_another_user_does_not_administer(nobody):
    refused(nobody.request("GET", "backups/latest/data"), 403, "TALLY_EPERM")
    refused(nobody.request("POST", "backups", b"{}"), 403, "TALLY_EPERM")
    refused(nobody.request("POST", "admin/limits/set", b"{}"), 403, "TALLY_EPERM")


@pytest.mark.parametrize("spelling, key", [("b+c", "b c"), ("b%20c", "b c"), ("b%2Bc", "b+c"),
                                           ("b++%2b+", "b  + ")])
def test_a_plus_in_a_query_is_a_space(api, spelling, key):
    api.expect(200, "POST", f"set?key={spelling}", b"1")
    api.expect(200, "GET", "iterate/prefix?prefix=b", has=f'["{key}"]')


@pytest.mark.parametrize("route", ["iterate/prefix", "cache/iterate/prefix", "blob/iterate/prefix",
                                   "watch", "locks", "dump", "rollout"])
def test_a_prefix_that_cannot_match_is_refused(node, route):
    for prefix in "/keys/a/", "/a", "a//b", "./a", "a/../", "a/./b", "a%00", "a/" + 257 * "x":
        with node.client() as client:
            client.send("GET", f"/db/api/v1/{route}?prefix={prefix}", None)
            with client.connection.getresponse() as response:  # a watch would not end
                assert response.status == 400, prefix


@pytest.mark.parametrize("key", ["..b/..c", 255 * "x" + "/" + 224 * "y"], ids=["dots", "longest"])
def test_every_beginning_of_a_key_is_a_prefix(api, key):
    api.expect(200, "POST", f"set?key={key}", b"1")
    for length in range(len(key) + 1):
        for star in "", "*":
            api.expect(200, "GET", f"iterate/prefix?prefix={key[:length]}{star}", has=key)
