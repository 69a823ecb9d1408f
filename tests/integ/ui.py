# SPDX-License-Identifier: Apache-2.0
# ui.py WORK PORT...: start three nodes and use /ui/ as an operator would. The
# ports are three for peers, three private listeners and a public one.
import json
import os
import signal
import subprocess
import sys
import tarfile
import threading
import time
import urllib.error

from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

from ui_support import (NODES, activate, api, chart_peak, check_console, choose, click, confirm,
                        direct, download, enter, find, find_all, generate_load, go, kill, new_key,
                        open_browser, picture, pictures, press, private, processes, public, refusal,
                        resize, see, sign_in, start, status, tally, visit, wait, work)

HOSTILE = "<img src=x onerror=\"document.title='owned'\">&amp;#?%+'"


def full(test):
    """Run the test only with TEST_FULL, or if TEST_CASE selects it."""
    test.is_full = True
    return test


def attributes(path, tenant="default"):
    return api(f"fs/stat?path={path}", admin, tenant=tenant)


def put(key, value, tenant="default"):
    return api("set", admin, {"key": key, "value": value}, tenant)["revision"]


def get(key, tenant="default"):
    try:
        return api(f"get?key={key}", admin, tenant=tenant)["data"]
    except urllib.error.HTTPError as e:
        assert e.code == 404, e
        return None


def revisions_shown():
    return browser.execute_script(
        "return [...document.querySelectorAll('.timeline > li')].map(e => +e.dataset.revision)")


# --- The tests

def test_files():
    with direct.open(f"http://{public}/ui") as response:
        policy = response.headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy and "unsafe" not in policy, policy
    with direct.open(f"http://{public}/") as response:
        assert response.url == f"http://{public}/ui/", response.url
    for path, expected in ("ui/..%2fsecret", 404), ("dashboard", 401):
        try:
            direct.open(f"http://{public}/{path}")
            raise AssertionError(f"{path} was served")
        except urllib.error.HTTPError as e:
            assert e.code == expected, (path, e.code)


def test_relay():
    for name in NODES:
        dashboard = api(f"/dashboard?format=json&activity=true&history=1&node={name}", admin)
        assert dashboard["node"]["name"] == name and "tenants" in dashboard["activity"]
        assert len(dashboard["history"]) <= 1
    reader = new_key("--role", "readonly")
    assert "tenants" not in api("/dashboard?format=json&activity=true&node=db2", reader)["activity"]
    for route, expected in (("/dashboard?node=db2", 400), ("metrics/history?node=db2", 400),
                            ("/dashboard?format=json&node=db9", 404),
                            ("metrics/history?window=30d&node=7", 404)):
        assert refusal(route, admin) == expected, route


def test_only_the_administrator_selects_a_tenant():
    tally("tenant", "create", "guest")
    put("k", "theirs", "guest")
    assert tally("-t", "guest", "get", "k") == "theirs" and get("k") is None
    assert refusal("get?key=k", admin, tenant="guest", address=public) == 403
    assert refusal("set", admin, {"key": "k", "value": ""}, "misspelt") == 400
    for options in [], ["--role", "admin", "--prefix", "k"]:
        assert refusal("get?key=k", new_key(*options), tenant="guest") == 403
    assert refusal("get?key=k", new_key("-t", "guest", "--role", "admin"), tenant="default") == 403


def test_sign_in():
    browser.get(f"http://{private['db1']}/ui")
    see("#sign-in", "API key")
    picture("sign-in")
    press("tally_" + "A" * 43, Keys.ENTER)
    see("#sign-in-error", "invalid")
    assert not find("#view").text
    find("#api-key").clear()
    find("#api-key").send_keys(admin, Keys.ENTER)
    see("#members", *NODES, "leader", "excellent")
    browser.refresh()
    see(".hero", "3 of 3 voters are healthy")
    assert admin not in browser.current_url and not browser.get_cookies()


def test_empty_states():
    for section, text in (("Keys", "Nothing is stored here yet"), ("Locks", "No locks are held"),
                          ("Backups", "No backups yet")):
        activate(section)
        see("#view", text)
        picture("empty-" + section.lower())


def test_history_and_diff():
    before = "host = db1.example.org\nport = 5432\npool = 10\ntimeout = 30s\n"
    tally("set", "app/database.conf", before)
    tally("set", "app/database.conf", before.replace("pool = 10", "pool = 40\nssl = on"))
    tally("set", "app/release", "2.14.1")
    activate("Keys")
    activate("app/")
    activate("database.conf")
    see("pre.value", "pool = 40")
    see("#history", "Diff")
    activate("Diff")
    see("#history .diff", "port = 5432")
    changed = [e.text for e in find_all(".diff del, .diff ins")]
    assert changed == ["-pool = 10", "+pool = 40", "+ssl = on"], changed
    assert len(revisions_shown()) == 2
    picture("keys")
    click("Compare with now")
    see("#history", "no differences")
    tally("delete", "app/release")
    enter("[name=q]", "app/release" + Keys.ENTER)
    click("History of app/release")
    see("#entry", "No such entry")
    click("Diff")
    see(".diff del", "2.14.1")


def test_create_edit_delete():
    visit("keys?dir=site")
    click("New key")
    enter("dialog [name=path]", "site/motd")
    enter("dialog [name=ttl]", "9000")
    enter("dialog textarea", "hello")
    confirm("Create")
    see("pre.value", "hello")
    expiry = attributes("site/motd")["expires_at_ms"]
    click("Edit")
    enter("dialog textarea", "mine")
    picture("edit")
    confirm("Save")
    see("pre.value", "mine")
    assert get("site/motd") == "mine" and attributes("site/motd")["expires_at_ms"] == expiry > 0

    click("Edit")
    enter("dialog textarea", "second")
    put("site/motd", "theirs")
    click("Save", "dialog")
    see("dialog + dialog", "has changed since", "+theirs")
    assert get("site/motd") == "theirs"
    picture("conflict")
    click("Overwrite", "dialog + dialog")
    see("pre.value", "second")

    click("Delete")
    see("dialog", "keys/site/motd", "6 B")
    put("site/motd", "newer than the preview")
    click("Delete", "dialog")
    see("dialog .error", "since the preview")
    assert get("site/motd")
    confirm("Delete", "22 B")
    see("#entry", "No such entry")
    assert get("site/motd") is None
    click("Undo", "#notice")
    confirm("Revert", "1 added", "keys/site/motd")
    see("pre.value", "newer than the preview")


@full
def test_cancel_and_refusals():
    put("safe/dos", "a\r\nb\r\n")
    visit("keys?key=safe/dos")
    click("Delete")
    see("dialog", "6 B")
    click("Cancel", "dialog")
    click("New key")
    enter("dialog [name=path]", "safe/dos")
    click("Create", "dialog")
    see("dialog .error", "exists")
    click("Cancel", "dialog")
    assert get("safe/dos") == "a\r\nb\r\n"
    click("Edit")
    enter("dialog textarea", "c\nd\n")
    confirm("Save")
    assert get("safe/dos") == "c\r\nd\r\n"

    visit("keys?space=cache")
    click("New key")
    enter("dialog [name=path]", "token")
    confirm("Create")
    click("Edit")
    enter("dialog textarea", "cached")
    confirm("Save")
    assert tally("cache", "get", "token") == "cached"
    see("pre.value", "cached")
    click("Delete")
    confirm("Delete", "cannot be undone")
    see("#entry", "No such entry")


@full
def test_upload_and_download():
    for space, size in ("keys", 1000), ("blobs", 5 << 20):
        name = space + ".bin"
        visit(f"keys?space={space}&dir=files")
        for effect in "creates a new entry", "replaces an existing entry":
            data = os.urandom(size)
            with open(f"{work}/{name}", "wb") as file:
                file.write(data)
            click("Upload")
            wait("the dialog", lambda: find("dialog [type=file]")).send_keys(f"{work}/{name}")
            confirm("Upload", effect)
            see("#entry", f"files/{name}", "Download")
        wait("two versions", lambda: len(revisions_shown()) == 2)
        click("Download")
        assert download(name) == data
    click("Delete")
    confirm("Delete", "blobs/files/blobs.bin", "5.0 MiB")
    see("#entry", "No such entry")


@full
def test_delete_directory():
    for key in "old/a", "old/b/c", "old/b.d", "older":
        put(key, "x")
    visit("keys?dir=old")
    click("Delete directory")
    see("dialog", "old/b/c")
    picture("delete-directory")
    put("old/late", "x")
    click("Delete directory", "dialog")
    see("dialog .error", "since the preview")
    assert get("old/a")
    confirm("Delete directory", "old/late")
    assert api("iterate/prefix?prefix=old", admin)["data"] == ["older"]


def test_timeline_and_revert():
    first = put("web/port", "80\n")
    put("other", "x")
    second = put("web/port", "8080\n")
    third = put("web/host", "a\n")
    visit("changes")
    enter("[name=path]", "web/" + Keys.ENTER)
    wait("the filter", lambda: revisions_shown() == [third, second, first])
    click("Diff", f'[data-revision="{second}"]')
    see(".diff", "-80", "+8080")
    picture("changes")
    click("Revert", f'[data-revision="{second}"]')
    confirm("Revert", "1 changed", "keys/web/port")
    assert (get("web/port"), get("web/host")) == ("80\n", "a\n")
    wait("the revert", lambda: len(revisions_shown()) == 4)


@full
def test_timeline_filters_and_conflicts():
    numbers = [put("count/n", str(i)) for i in range(70)]
    visit("changes?path=count")
    for shown in 25, 50:
        wait("a page", lambda: revisions_shown() == numbers[::-1][:shown])
        click("Show older")
    wait("the last page", lambda: revisions_shown() == numbers[::-1])
    click("Revert", f'[data-revision="{numbers[-2]}"]')
    see("dialog", "was changed again later", "Conflicts prevent")
    assert not find("dialog .primary").is_enabled()
    picture("revert")
    choose("dialog select", "Overwrite later changes")
    confirm("Revert", "1 changed")
    assert get("count/n") == "67"

    since = put("count/a", "1")
    tally("set", "count/by-root", "1")
    wanted = [put("count/b", "1"), put("count/a", "2")]
    enter("[name=author]", "key:test")
    enter("[name=since]", str(since) + Keys.ENTER)
    wait("the filters", lambda: revisions_shown() == wanted[::-1])
    put("count/unlisted", "1")
    click("Revert all that match")
    confirm("Revert", "1 changed, 1 removed")
    assert [get("count/" + k) for k in ("a", "b", "by-root", "unlisted")] == ["1", None, "1", "1"]


def test_tenants_and_api_keys():
    go("Access")
    click("New tenant")
    enter("dialog input", "acme")
    confirm("Create tenant")
    choose("#tenant", "acme")
    see("#view", "API keys of acme")
    click("New API key")
    enter("dialog [name=key_name]", "deploy")
    enter("dialog [name=prefix]", "app/")
    confirm("Create key")
    key = wait("the secret", lambda: find("#secret").text)
    click("Close", "dialog")
    client = api("ping", key)
    assert (client["tenant"], client["entity"], client["prefix"]) == ("acme", "readonly", "app/")
    click("Revoke", row="deploy")
    confirm("Revoke", "loses access at once")
    see("#api-keys", "no API keys")
    put("only-in-acme", "x", "acme")
    go("Keys")
    see("#entries", "only-in-acme")
    go("Access")
    click("Delete", row="acme")
    enter("dialog input", "acme")
    confirm("Delete tenant", "1 entry")
    see("#view", "API keys of default")
    assert "acme" not in tally("tenant", "list")


@full
def test_limits_and_disabling():
    tally("tenant", "create", "lab")
    key = new_key("-t", "lab")
    put("a", "1", "lab")
    visit("access")
    click("Select", row="lab")
    see("#view", "API keys of lab")
    click("Change limits")
    enter("dialog [name=bytes_on_disk]", "many")
    see("dialog", "not a valid limit")
    enter("dialog [name=bytes_on_disk]", "1.5G")
    enter("dialog [name=entries]", "1")
    see("dialog", "can add no more")
    picture("limits")
    confirm("Set limits", "unlimited → 1.5 GiB")
    limits = api("limits", key)["max_limits"]
    assert (limits["bytes_on_disk"], limits["entries"]) == (3 << 29, 1), limits
    assert not api("limits", admin)["max_limits"]["entries"]
    click("Disable")
    confirm("Disable", "enable it again")
    see("#api-keys", "disabled")
    picture("access")
    click("Enable")
    see("#api-keys", "active")
    assert api("ping", key)["tenant"] == "lab"

    browser.refresh()
    go("Keys")
    click("a1 B")
    click("Edit")
    enter("dialog textarea", "2")
    confirm("Save")
    assert (get("a", "lab"), get("a")) == ("2", None)
    choose("#tenant", "default")


@full
def test_rollouts():
    put("fleet/site.conf", "1")
    tally("mirror", "fleet", f"{work}/live", "--once")
    for report in {"state": "waiting"}, {"state": "failed", "error": HOSTILE}:
        api("rollout/report", admin, {"prefix": "fleet", "host": "web1", "directory": "/etc/site",
                                      "candidate": "1" * 16, "limit": 1, "lease": 300, **report})
    visit("rollouts")
    click("fleet/")
    see("#rollout", "halted", "web1", HOSTILE, "stopped")
    picture("rollouts")
    click("Resume")
    confirm("Resume", "has failed on web1")
    assert not api("rollout?prefix=fleet", admin)["halts"]
    click("Pause")
    confirm("Pause", "2 mirrors")
    see("#rollout", "paused")
    click("Forget absent mirrors")
    confirm("Forget absent mirrors", "stale or stopped")
    assert not any(host["stopped"] for host in api("rollout?prefix=fleet", admin)["hosts"])


def test_hostile_names():
    tally("set", f"odd/{HOSTILE}", "<script>document.title='owned'</script>")
    tally("set", b"odd/\xff", b"\xfe\x01")
    tally("set", "odd/a\u202eb\nc", "reversed")
    visit("keys?space=keys&dir=odd")
    for name, value in ((HOSTILE, "<script>"), ("%ff", "fe 01"), ("a\\u{202e}b\\u{a}c", "reversed")):
        activate(name)
        see("#entry", name, value)
        assert not browser.find_elements(By.CSS_SELECTOR, "#view img, #view script")
    assert "owned" not in browser.title
    check_console()
    assert browser.execute_script(
        "try { document.body.innerHTML = '<b>' } catch (e) { return e.name }") == "TypeError"
    browser.get_log("browser")


def test_paging_and_search():
    os.mkdir(f"{work}/many")
    for i in range(205):
        open(f"{work}/many/{i:03}", "w").close()
    tally("import", f"{work}/many", "many")
    visit("keys?space=keys&dir=many")
    click("Show more")
    wait("all entries", lambda: len(browser.find_elements(By.CSS_SELECTOR, "#entries a")) == 205)
    enter("[name=q]", "ANY/" + Keys.ENTER)
    click("Search further")
    see("#entries", "many/000", "many/204")
    assert len(find_all("#entries a")) == 205


def test_backups():
    go("Backups")
    see("#ranges", "UTC", "tally restore --time")
    find("form.toolbar input").send_keys("before <b>upgrade</b>")
    activate("Back up now")
    see("#progress", "complete")
    backup, = json.loads(tally("--json", "backup", "list"))["backups"]
    assert backup["state"] == "complete"
    see("#backups", backup["id"], "before <b>upgrade</b>")
    picture("backups")
    tally(*wait("the command", lambda: find("#ranges code").text).split()[1:])
    click("Verify")
    see("#notice", backup["id"], "is intact")
    put("after-backup", "x")
    click("Restore")
    see("dialog", "1 removed")
    assert get("after-backup")
    picture("restore")
    confirm("Restore", backup["id"], "keys/after-backup")
    assert get("after-backup") is None


@full
def test_backup_download_and_delete():
    backup = tally("backup", "new")
    visit("backups")
    see("#restorable", "The newest restorable state", "intact")
    click("Download", row=backup)
    download(backup + ".tar")
    assert tarfile.is_tarfile(f"{work}/downloads/{backup}.tar")
    tally("restore", "--from", f"{work}/downloads/{backup}.tar", "--dry-run")
    click("Delete", row=backup)
    confirm("Delete backup", backup, "cannot be undone")
    assert backup not in tally("backup", "list")


@full
def test_restore_to_a_point():
    put("conf/a", "good")
    point = put("outside", "old")
    put("conf/a", "bad")
    put("outside", "new")
    visit("changes?path=conf")
    click("Restore to a point")
    enter("dialog [name=from]", "no-such-point")
    see("dialog .error", "no-such-point")
    assert not find("dialog .primary").is_enabled()
    enter("dialog [name=from]", str(point))
    see("dialog", "1 changed")
    press(Keys.ENTER)
    assert find("dialog .primary").is_enabled() and get("conf/a") == "bad"
    confirm("Restore", "keys/conf/a")
    assert (get("conf/a"), get("outside")) == ("good", "new")
    click("Restore to a point")
    enter("dialog [name=from]", str(point))
    choose("dialog select", "All tenants")
    confirm("Restore", "in all tenants", "default: keys/outside")
    assert get("outside") == "old"
    click("Undo", "#notice")
    confirm("Revert", "default: keys/outside")
    assert get("outside") == "new"


def test_locks():
    go("Locks")
    holder = subprocess.Popen(["tally", "-s", f"{work}/db2/sock", "lock", "jobs/nightly", "--", "cat"],
                              stdin=subprocess.PIPE)
    see("#locks", "keys/jobs/nightly", "held", "exclusive")
    picture("locks")
    holder.communicate()
    see("#locks", "No locks are held")


def test_logs():
    go("Logs")
    see("#log", "listening for HTTP")
    tally("reload")
    see("#log", "configuration reloaded")
    picture("logs")
    find("input[type=search]").send_keys("reloaded")
    wait("the filter", lambda: "listening" not in find("#log").text)
    find("input[type=search]").send_keys(Keys.ESCAPE)
    choose("#view select", "Audit trail")
    see("#log", "event=change", "backups")


def test_charts_and_themes():
    go("Overview")
    stop = threading.Event()
    for name in NODES if pictures else ["db2"]:
        threading.Thread(target=generate_load, args=(admin, name, stop), daemon=True).start()
    wait("the charts", lambda: all(chart_peak(i, "db2") > 0 for i in range(4)) and
         all(chart_peak(3, name) > 0 for name in NODES))
    click("db2")
    see(".hero", "Seen from db2")
    wait("the member's charts", lambda: chart_peak(0, "Writes") > 0 and chart_peak(0, "Reads") > 0)
    see(".thirds", "default")
    if pictures:
        stop.wait(int(os.environ.get("TEST_SCREENSHOT_LOAD_S", 0)))
    picture("member")
    go("Overview")
    if pictures:
        wait("the charts", lambda: chart_peak(0, "db3") > 0)
        browser.execute_script("document.activeElement.blur()")
    picture("overview")
    choose("[aria-label=Period]", "Last 30 days")
    wait("hourly samples", lambda: chart_peak(0, "db2") > 0 and browser.execute_script(
        "return Chart.getChart(document.querySelector('canvas')).data.datasets"
        ".every(line => line.data.length && line.data.every(p => p.x % 3600000 === 0))"))
    picture("month")
    light = find("body").value_of_css_property("background-color")
    activate("Dark theme")
    browser.refresh()
    see("#members", "db1")
    assert find("body").value_of_css_property("background-color") != light
    picture("dark")
    activate("Light theme")
    stop.set()


@full
def test_phone_width():
    put("phone/a-rather-long-name-" + "x" * 60, "y" * 200)
    for address, text in (("overview", "db3"), ("keys?dir=phone", "a-rather"), ("changes", "a-rather"),
                          ("rollouts?prefix=fleet", "Pause"), ("backups", "restorable"),
                          ("access", "Revoke"), ("logs", "INFO")):
        resize(360, 740)
        visit(address)
        see("#view", text)
        wait(f"{address} to fit", lambda: browser.execute_script(
            "return [document.documentElement, ...document.querySelectorAll('.scroll')]"
            ".every(e => e.scrollWidth <= e.clientWidth)"))
        picture("phone-" + address.split("?")[0], 360)
    resize(1280, 760)


def test_roles():
    reader = new_key("--role", "readonly")
    put("public", "x")
    sign_in(private["db1"], reader)
    see(".thirds", "Shown only to administrators")
    for section in "Backups", "Access", "Logs":
        go(section)
        see("#view", "For administrators only")
    visit("keys?key=public")
    see("#entry", "Download", "Diff")
    assert [b.text for b in find_all("#view button:not([hidden])")] == ["Download", "Diff", "Compare with now"]
    assert not find("#tenant").is_displayed()
    tally("key", "revoke", reader)
    see("#sign-in-error", "revoked")
    assert not find("#view").text

    tally("tenant", "create", "shop")
    tally("-t", "shop", "set", "cart/1", "socks")
    tally("-t", "shop", "set", "hidden", "secret")
    sign_in(public, new_key("-t", "shop", "--prefix", "cart/"))
    see("#entries", "cart/")
    assert find("#entries").text == "cart/"
    go("Changes")
    see("#changes", "cart/1")
    assert "hidden" not in find("#changes").text
    go("Overview")
    see("#view", "Not available to this API key")
    picture("tenant")

    sign_in(public, admin)
    go("Backups")
    see("#view", "listen.private")


@full
def test_tenant_administrator():
    tally("tenant", "create", "firm")
    put("own/a", "1", "firm")
    put("foreign/a", "1", "firm")
    sign_in(private["db1"], new_key("-t", "firm", "--role", "admin"))
    go("Access")
    see("#view", "API keys of firm", "Revoke", "Storage")
    assert not find_all("#tenants") and not find("#tenant").is_displayed()
    click("New API key")
    enter("dialog [name=key_name]", "limited")
    choose("dialog select", "readwrite")
    enter("dialog [name=prefix]", "own/")
    enter("dialog [name=days]", "2")
    enter("dialog [name=allow]", "127.0.0.0/8, 192.0.2.7")
    confirm("Create key")
    key = wait("the secret", lambda: find("#secret").text)
    click("Close", "dialog")
    see("#api-keys", "limited", "192.0.2.7")

    sign_in(public, key)
    go("Keys")
    enter("[name=q]", "/a" + Keys.ENTER)
    click("own/a")
    assert find("#entries").text == "own/a"
    click("Delete")
    confirm("Delete", "firm")
    assert get("own/a", "firm") is None


def test_leader_kill():
    leader = wait("a leader", lambda: status()["leader_name"])
    observer, third = (n for n in NODES if n != leader)
    sign_in(private[observer], admin)
    see(".hero", "3 of 3 voters")
    kill(leader)
    see("#verdict", "Degraded")
    see("#alarms", f"{leader}: the node is not responding", "Next step")
    see(".hero", "2 of 3 voters", "no further failure")
    assert f"leader is {leader}" not in find(".hero").text
    see("#members", "unreachable")
    see("#missing", leader)
    picture("degraded")
    kill(third)
    see("#verdict", "Unavailable")
    picture("unavailable")
    kill(observer)
    see("#disconnected", "not responding")
    see("#verdict", "Disconnected")
    picture("disconnected")
    for name in NODES:
        start(name)
    see(".hero", "3 of 3 voters")
    assert not find("#disconnected").is_displayed()


signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
browser = None
try:
    for node in NODES:
        start(node)
    browser = open_browser()
    wait("three voters", lambda: status().get("healthy_voters") == 3)
    admin = new_key("--role", "admin")
    for test in [f for name, f in list(globals().items()) if name.startswith("test_")]:
        case = os.environ.get("TEST_CASE", "")
        if test != test_sign_in and case not in test.__name__:
            continue
        if hasattr(test, "is_full") and not case and not os.environ.get("TEST_FULL"):
            continue
        print(time.strftime("%T"), test.__name__, flush=True)
        try:
            test()
            check_console()
        except AssertionError:
            print(find("body").text, browser.get_log("browser"), sep="\n")
            raise
finally:
    for node in list(processes):
        kill(node)
    if browser:
        browser.quit()
