# SPDX-License-Identifier: Apache-2.0
"""The web interface in headless Chromium: keys, changes, backups and restores."""
import csv
import os
import tarfile

import pytest
from tallytest import wait_for
from tallytest.attempts import DOUBTS, Proxy, sequences
from ui_support import HOSTILE, Keys, Site, chromium, page  # noqa: F401 (fixtures)


@pytest.fixture(scope="module")
def site(module_sandbox):
    return Site(module_sandbox, 1)


def test_empty_states(sandbox, chromium):
    page, empty = chromium, Site(sandbox, 1)
    page.sign_in(empty.private, empty.admin)
    page.see(".hero", "Last backup\nNever")
    for section, text in (("Keys", "Nothing is stored here yet"), ("Topics", "There are no topics"),
                          ("Backups", "No backups yet"), ("Locks", "No locks are held")):
        page.activate(section)
        page.see("#view", text)
        page.picture("empty-" + section.lower())
    page.check_console()


def test_history_and_diff(site, page):
    before = "host = db1.example.org\nport = 5432\npool = 10\ntimeout = 30s\n"
    site.tally("set", "app/database.conf", before)
    site.tally("set", "app/database.conf", before.replace("pool = 10", "pool = 40\nssl = on"))
    site.tally("set", "app/release", "2.14.1")
    page.activate("Keys")
    page.activate("app/")
    page.activate("database.conf")
    page.see("pre.value", "pool = 40")
    page.see("#history", "Diff")
    page.activate("Diff")
    page.see("#history .diff", "port = 5432")
    changed = [e.text for e in page.find_all(".diff del, .diff ins")]
    assert changed == ["-pool = 10", "+pool = 40", "+ssl = on"], changed
    assert len(page.revisions_shown()) == 2
    page.picture("keys")
    page.click("Compare with now")
    page.see("#history", "no differences")
    site.tally("delete", "app/release")
    page.enter("[name=q]", "app/release" + Keys.ENTER)
    page.click("History of app/release")
    page.see("#entry", "No such entry")
    page.click("Diff")
    page.see(".diff del", "2.14.1")


def test_which_entries_are_private(site):
    site.tally("set", "modes/open", "x")
    site.tally("set", "modes/own", "x", "--perm", "600")
    site.tally("set", "modes/group", "x", "--perm", "640")
    site.tally("set", "modes/closed/deep/file", "x")
    site.api("fs/setattr", body={"path": "modes/closed", "perm": "700"})
    for name in "open", "own", "group", "closed/deep/file":
        entry = site.api(f"fs/read?path=modes/{name}&hide_private=true")
        assert ("data" in entry, "private" in entry) == (name == "open", name != "open"), name

    # The mode of either state counts, and so does the present one.
    first = site.put("modes/later", "1")
    second = site.put("modes/later", "2")
    site.api("fs/setattr", body={"path": "modes/later", "perm": "600"})
    site.tally("delete", "modes/own")
    for query in f"from={first}&to={second}&path=modes/later", f"from={second}&path=modes/own":
        (change,) = site.api(f"diff?{query}&hide_private=true")["changes"]
        assert change["private"] and "patch" not in change
        assert "patch" in site.api(f"diff?{query}")["changes"][0]


def test_private_values_are_fetched_only_on_request(site, page):
    site.put("vault/readme", "harmless")
    site.put("vault/other", "swordfish")
    site.tally("set", "vault/token", "hunter1", "--perm", "600")
    site.api("fs/setattr", body={"path": "vault/other", "perm": "600"})
    site.tally("set", "vault/token", "hunter2")
    page.record_responses()
    page.visit("keys?q=vault")
    page.click("vault/token")
    page.see("#entry", "0600", "Hidden")
    page.click("Diff")
    page.see("#history", "Show differences")
    page.picture("private")
    page.visit("keys?dir=vault")
    page.click("Delete directory")
    page.see("dialog", "3 entries")
    page.click("Cancel", "dialog")
    page.visit("changes?path=vault")
    page.see("#changes", "vault/readme")
    page.script("document.querySelectorAll('.timeline .toolbar > :first-child').forEach(b => b.click())")
    page.see("#changes", "+harmless", "Show differences")
    page.wait("the patches", lambda: "Loading" not in page.find("#changes").text)
    page.picture("private-changes")
    assert page.has_received("harmless")
    assert not page.has_received("hunter") and not page.has_received("swordfish")

    page.visit("keys?key=vault/token")
    page.click("Diff")
    page.click("Show differences")
    page.see("#history .diff", "+hunter2")
    page.click("Show value")
    page.see("pre.value", "hunter2")
    page.see("#entry .toolbar", "Edit")
    page.click("Hide value")
    page.see("#entry .concealed", "Show value")
    assert not page.find_all("pre.value") and not page.has_received("swordfish")

    page.visit("changes?path=vault/other")
    page.see("#changes", "Diff")
    page.script("document.querySelector('.timeline > li:last-child button').click()")
    page.click("Show differences")
    page.see("#changes .diff", "+swordfish")


def test_topics(site, page):
    site.tally("publish", "deploys", "-", input="".join(f"release {i}\n" for i in range(100, 300)))
    site.tally("topic", "create", "--perm", "600", "logins")
    site.tally("publish", "logins", "swordfish")
    page.record_responses()
    page.go("Topics")
    page.see("#topics", "100,000 events, 64.0 MiB, 7d", "Subscribers", "deploys 200 2.3 KiB")
    page.click("deploys")
    page.see("#topic tbody", "release 250", "release 299")
    assert "release 249" not in page.find("#topic").text
    for event in '{"id":12345678901234567891}', HOSTILE:
        site.tally("publish", "deploys", event)
    page.see("#topic tbody tr", HOSTILE)
    page.see("#topic", '{"id":12345678901234567891}')
    page.picture("topics")
    page.click("logins")
    page.see("#topic", "0600", "Hidden")
    assert not page.has_received("swordfish")
    page.click("Show events")
    page.see("#topic", "swordfish")


def test_missed_events_are_reported(sandbox, chromium):
    page, small = chromium, Site(sandbox, 1, config={"events": {"max_count": 2}})
    small.tally("publish", "t", "first")
    page.sign_in(small.private, small.admin)
    page.visit("topics?topic=t")
    small.tally("publish", "t", "second")
    page.see("#topic", "first", "second")
    assert "missed" not in page.find("#view").text
    page.script("window.plainFetch = fetch; window.fetch = () => Promise.reject()")
    for event in "third", "fourth", "fifth":
        small.tally("publish", "t", event)
    page.script("window.fetch = plainFetch")
    page.see("#view", "Events were missed", "fifth")


def test_no_refusal_hides_an_unknown_outcome(sandbox, site, chromium):
    page, proxy = chromium, Proxy(sandbox, site.private)
    page.sign_in(proxy.url, site.admin)
    # Retries last for 20 seconds of this clock.
    page.script("const now = Date.now; let calls = 0; Date.now = () => now() + 3000 * calls++;"
                "const later = setTimeout; window.setTimeout = (f, ms, ...a) => later(f, ms === 500 ? 0 : ms, ...a)")
    problems = []
    for number, fates in enumerate(sequences("browser")):
        if fates.conflicts:
            site.put(f"doubt/{number}", "old")
        proxy.expect("setnx", fates.steps)
        code, message = page.browser.execute_async_script("""
            const [key, done] = arguments;
            import('./api.js').then(api => api.request(api.V1 + 'setnx', {body: {key, value: 'new'}}))
                .then(() => done(['', '']), error => done([error.code ?? 'none', error.message]))""", f"doubt/{number}")
        said = {"": "done", "TALLY_EUNKNOWN": "unknown"}.get(code, "failed")
        # The page repeats a write only after a response of the node.
        allowed = {"unknown"} if fates.steps[0] in set(DOUBTS) - {"EUNKNOWN"} else fates.allowed()
        if said not in allowed or (said == "unknown" and "not applied" in message):
            problems.append(f"{fates}: {said}: {message}")
        proxy.expect("", ["pass"])
    assert not problems, "\n".join(problems)

    site.put("doubt/saved", "old")
    page.visit("keys?key=doubt/saved")
    page.click("Edit")
    page.enter("dialog textarea", "new")
    proxy.expect("fs/write", ["EUNKNOWN", "ENOQUORUM"])
    page.click("Save", "dialog")
    page.see("dialog .error", "The change may have been applied")
    page.click("Save", "dialog")
    page.see("dialog .error", "Your earlier attempt may have been applied")
    assert site.get("doubt/saved") == "new"


def test_keys_are_loaded_whenever_something_is_chosen(site, page):
    site.put("fresh/a", "0")
    page.visit("keys?dir=fresh")
    page.see("#entries", "a")
    choices = [lambda: page.click("a1 B"), lambda: page.click("fresh"),
               lambda: page.enter("[name=q]", "fresh/" + Keys.ENTER)]
    for number, choose in enumerate(choice for choice in choices for _ in range(2)):
        site.put("fresh/a", str(number))
        site.put(f"fresh/new{number}", "")
        choose()
        page.see("#entries", f"new{number}")
        if number < 2:
            page.see("pre.value", str(number))


def test_keys_are_loaded_after_a_reconnection(site, page):
    site.put("away/a", "before")
    page.visit("keys?key=away/a")
    page.click("Edit")
    page.enter("dialog textarea", "unsaved")
    page.script("window.plainFetch = fetch; window.fetch = () => Promise.reject()")
    page.see("#verdict", "Disconnected")
    site.put("away/a", "after")
    site.put("away/added", "")
    page.script("window.fetch = plainFetch")
    page.see("#view", "after", "added")
    assert page.find("dialog textarea").get_property("value") == "unsaved"
    page.click("Save", "dialog")
    page.see("dialog + dialog", "has changed since")


def test_ordinary_results_are_not_errors(sandbox):
    site = Site(sandbox, 1)
    site.put("dir/a", "1")
    for route, body in (("get?key=absent", None), ("setnx", {"key": "dir/a", "value": "2"}),
                        ("cas", {"key": "dir/a", "old_value": "0", "new_value": "2"}),
                        ("fs/read?path=dir", None)):
        assert site.request(route, body=body).status in (404, 409), route
    assert site.request("get?key=dir/a&nonsense=1").status == 400

    def errors_this_month():
        rows = csv.DictReader(site.tally("metrics", "history", "30d").splitlines())
        return sum(int(row["client_errors"]) for row in rows)

    assert wait_for(errors_this_month, "the sample") == 1


@pytest.mark.full
def test_the_overview_shows_an_overdue_backup(sandbox, chromium):
    page, site = chromium, Site(sandbox, 1, config={"backup": {"max_age": "1h"}})
    site.put("a", "1")
    page.sign_in(site.private, site.admin)
    page.see(".hero", "Last backup\nNever\noverdue")
    page.picture("overdue")
    site.tally("backup", "create")
    page.see(".hero", " ago\narchive running")


def test_create_edit_delete(site, page):
    page.visit("keys?dir=site")
    page.click("New key")
    page.enter("dialog [name=path]", "site/motd")
    page.enter("dialog [name=ttl]", "9000")
    page.enter("dialog textarea", "hello")
    page.confirm("Create")
    page.see("pre.value", "hello")
    expiry = site.api("fs/stat?path=site/motd")["expires_at_ms"]
    page.click("Edit")
    page.enter("dialog textarea", "mine")
    page.picture("edit")
    page.confirm("Save")
    page.see("pre.value", "mine")
    assert site.get("site/motd") == "mine" and site.api("fs/stat?path=site/motd")["expires_at_ms"] == expiry > 0

    page.click("Edit")
    page.enter("dialog textarea", "second")
    site.put("site/motd", "theirs")
    page.click("Save", "dialog")
    page.see("dialog + dialog", "has changed since", "+theirs")
    assert site.get("site/motd") == "theirs"
    page.picture("conflict")
    page.click("Overwrite", "dialog + dialog")
    page.see("pre.value", "second")

    page.click("Delete")
    page.see("dialog", "keys/site/motd", "6 B")
    site.put("site/motd", "newer than the preview")
    page.click("Delete", "dialog")
    page.see("dialog .error", "since the preview")
    assert site.get("site/motd")
    page.confirm("Delete", "22 B")
    page.see("#entry", "No such entry")
    assert site.get("site/motd") is None
    page.click("Undo", "#notice")
    page.confirm("Revert", "1 added", "keys/site/motd")
    page.see("pre.value", "newer than the preview")


@pytest.mark.full
def test_cancel_and_refusals(site, page):
    site.put("safe/dos", "a\r\nb\r\n")
    page.visit("keys?key=safe/dos")
    page.click("Delete")
    page.see("dialog", "6 B")
    page.click("Cancel", "dialog")
    page.click("New key")
    page.enter("dialog [name=path]", "safe/dos")
    page.click("Create", "dialog")
    page.see("dialog .error", "exists")
    page.click("Cancel", "dialog")
    assert site.get("safe/dos") == "a\r\nb\r\n"
    page.click("Edit")
    page.enter("dialog textarea", "c\nd\n")
    page.confirm("Save")
    assert site.get("safe/dos") == "c\r\nd\r\n"

    page.visit("keys?space=cache")
    page.click("New key")
    page.enter("dialog [name=path]", "token")
    page.confirm("Create")
    page.click("Edit")
    page.enter("dialog textarea", "cached")
    page.confirm("Save")
    assert site.tally("cache", "get", "token") == "cached"
    page.see("pre.value", "cached")
    page.click("Delete")
    page.confirm("Delete", "cannot be undone")
    page.see("#entry", "No such entry")


@pytest.mark.full
def test_upload_and_download(sandbox, page):
    for space, size in ("keys", 1000), ("blobs", 5 << 20):
        name = space + ".bin"
        page.visit(f"keys?space={space}&dir=files")
        for effect in "creates a new entry", "replaces an existing entry":
            data = os.urandom(size)
            path = sandbox.write(name, data)
            page.click("Upload")
            page.wait("the dialog", lambda: page.find("dialog [type=file]")).send_keys(str(path))
            page.confirm("Upload", effect)
            page.see("#entry", f"files/{name}", "Download")
        page.wait("two versions", lambda: len(page.revisions_shown()) == 2)
        page.click("Download")
        assert page.download(name) == data
    page.click("Delete")
    page.confirm("Delete", "blobs/files/blobs.bin", "5.0 MiB")
    page.see("#entry", "No such entry")


@pytest.mark.full
def test_delete_directory(site, page):
    for key in "old/a", "old/b/c", "old/b.d", "older":
        site.put(key, "x")
    page.visit("keys?dir=old")
    page.click("Delete directory")
    page.see("dialog", "old/b/c")
    page.picture("delete-directory")
    site.put("old/late", "x")
    page.click("Delete directory", "dialog")
    page.see("dialog .error", "since the preview")
    assert site.get("old/a")
    page.confirm("Delete directory", "old/late")
    assert site.api("iterate/prefix?prefix=old")["data"] == ["older"]


def test_timeline_and_revert(site, page):
    first = site.put("web/port", "80\n")
    site.put("other", "x")
    second = site.put("web/port", "8080\n")
    third = site.put("web/host", "a\n")
    page.visit("changes?all=true")
    page.enter("[name=path]", "web/" + Keys.ENTER)
    page.wait("the filter", lambda: page.revisions_shown() == [third, second, first])
    page.click("Diff", f'[data-revision="{second}"]')
    page.see(".diff", "-80", "+8080")
    page.picture("changes")
    page.click("Revert", f'[data-revision="{second}"]')
    page.confirm("Revert", "1 changed", "/keys/web/port")
    assert (site.get("web/port"), site.get("web/host")) == ("80\n", "a\n")
    page.wait("the revert", lambda: len(page.revisions_shown()) == 4)


def test_edits_and_versions(site, page):
    """Filling an empty file continues its save, even on a machine that stalls for seconds."""
    good = site.put("saved/conf", "good\n")
    site.put("saved/conf", "")
    bad = site.put("saved/conf", "bad\n")
    page.visit("changes?path=saved")
    page.wait("the edits", lambda: page.revisions_shown() == [bad, good])
    page.click("Diff", f'[data-revision="{bad}"]')
    page.see(".diff", "-good", "+bad")
    page.picture("edits")
    page.click("Revert", f'[data-revision="{bad}"]')
    page.confirm("Revert", f"{bad - 1}-{bad}", "1 changed")
    assert site.get("saved/conf") == "good\n"
    page.visit("keys?space=keys&dir=saved")
    page.activate("conf")
    page.wait("the versions", lambda: len(page.revisions_shown()) == 3)
    page.picture("versions")
    page.click("Restore this version", f'[data-revision="{bad}"]')
    page.confirm("Restore", "1 changed")
    assert site.get("saved/conf") == "bad\n"


@pytest.mark.full
def test_timeline_filters_and_conflicts(site, page):
    numbers = [site.put("count/n", str(i)) for i in range(70)]
    page.visit("changes?path=count")
    page.wait("the edits", lambda: page.revisions_shown() == numbers[::-1][:25])
    page.click("Show older")
    page.click("Show older")
    page.wait("all edits", lambda: page.revisions_shown() == numbers[::-1])
    page.visit("changes?path=count&all=true")
    for shown in 25, 50:
        page.wait("a page", lambda: page.revisions_shown() == numbers[::-1][:shown])
        page.click("Show older")
    page.wait("the last page", lambda: page.revisions_shown() == numbers[::-1])
    page.click("Revert", f'[data-revision="{numbers[-2]}"]')
    page.see("dialog", "was changed again later", "Conflicts prevent")
    assert not page.find("dialog .primary").is_enabled()
    page.picture("revert")
    page.choose("dialog select", "Overwrite later changes")
    page.confirm("Revert", "1 changed")
    assert site.get("count/n") == "67"

    since = site.put("count/a", "1")
    site.tally("set", "count/by-root", "1")
    wanted = [site.put("count/b", "1"), site.put("count/a", "2")]
    page.enter("[name=author]", "key:test")
    page.enter("[name=since]", str(since) + Keys.ENTER)
    page.wait("the filters", lambda: page.revisions_shown() == wanted[::-1])
    site.put("count/unlisted", "1")
    page.click("Revert all that match")
    page.confirm("Revert", "1 changed, 1 removed")
    values = [site.get("count/" + k) for k in ("a", "b", "by-root", "unlisted")]
    assert values == ["1", None, "1", "1"]


def test_hostile_names(site, page):
    site.tally("set", f"odd/{HOSTILE}", "<script>document.title='owned'</script>")
    site.tally("set", b"odd/\xff", b"\xfe\x01")
    site.tally("set", "odd/a\u202eb\nc", "reversed")
    page.visit("keys?space=keys&dir=odd")
    for name, value in ((HOSTILE, "<script>"), ("%ff", "fe 01"),
                        ("a\\u{202e}b\\u{a}c", "reversed")):
        page.activate(name)
        page.see("#entry", name, value)
        assert not page.find_all("#view img, #view script")
    assert "owned" not in page.browser.title
    page.check_console()
    assert page.script(
        "try { document.body.innerHTML = '<b>' } catch (e) { return e.name }") == "TypeError"
    page.browser.get_log("browser")


def test_paging_and_search(sandbox, site, page):
    for i in range(205):
        sandbox.write(f"many/{i:03}", "")
    site.tally("import", sandbox.dir / "many", "many")
    page.visit("keys?space=keys&dir=many")
    page.click("Show more")
    page.wait("all entries", lambda: len(page.find_all("#entries a")) == 205)
    site.put("many/204", "longer")
    page.click("2040 B")
    page.see("#entries [aria-current=true]", "204", "6 B")
    assert len(page.find_all("#entries a")) == 205
    assert page.script("return document.activeElement.getAttribute('aria-current')") == "true"
    page.enter("[name=q]", "ANY/" + Keys.ENTER)
    page.click("Search further")
    page.see("#entries", "many/000", "many/204")
    assert len(page.find_all("#entries a")) == 205


def test_a_backup_is_created_verified_and_restored(site, page):
    page.go("Backups")
    page.see("#ranges", "UTC", "tally restore 2")
    page.find("form.toolbar input").send_keys("before <b>upgrade</b>")
    page.activate("Back up now")
    page.see("#progress", "complete")
    backup, = (b for b in site.api("backups")["backups"] if b["label"] == "before <b>upgrade</b>")
    assert backup["state"] == "complete"
    page.see("#backups", backup["id"], "before <b>upgrade</b>")
    page.picture("backups")
    site.tally(*page.wait("the command", lambda: page.find("#ranges code").text).split()[1:])
    page.click("Verify", row=backup["id"])
    page.see("#notice", backup["id"], "is intact")
    site.put("after-backup", "x")
    page.click("Restore", row=backup["id"])
    page.see("dialog", "1 removed")
    assert site.get("after-backup")
    page.picture("restore")
    page.confirm("Restore", backup["id"], "keys/after-backup")
    assert site.get("after-backup") is None


@pytest.mark.full
def test_backup_download_and_delete(site, page):
    backup = site.tally("backup", "create")
    page.visit("backups")
    page.see("#restorable", "The newest restorable state", "intact")
    page.click("Download", row=backup)
    page.download(backup + ".tar")
    assert tarfile.is_tarfile(page.downloads / f"{backup}.tar")
    site.tally("restore", "--from", page.downloads / f"{backup}.tar", "--dry-run")
    page.click("Delete", row=backup)
    page.confirm("Delete backup", backup, "cannot be undone")
    assert backup not in site.tally("backup", "list")


@pytest.mark.full
def test_restore_to_a_point(site, page):
    site.tally("tenant", "create", "bystander")
    site.put("conf/a", "good")
    point = site.put("outside", "old")
    site.put("conf/a", "bad")
    site.put("outside", "new")
    page.visit("changes?path=conf")
    page.click("Restore to a point")
    page.enter("dialog [name=from]", "no-such-point")
    page.see("dialog .error", "no-such-point")
    assert not page.find("dialog .primary").is_enabled()
    page.enter("dialog [name=from]", str(point))
    page.see("dialog", "1 changed")
    page.see("dialog", "Valid API keys")
    page.press(Keys.ENTER)
    assert page.find("dialog .primary").is_enabled() and site.get("conf/a") == "bad"
    page.confirm("Restore", "keys/conf/a")
    assert (site.get("conf/a"), site.get("outside")) == ("good", "new")
    page.click("Restore to a point")
    page.enter("dialog [name=from]", str(point))
    page.choose("dialog select", "All tenants")
    page.confirm("Restore", "in all tenants", "default: /keys/outside")
    assert site.get("outside") == "old"
    page.click("Undo", "#notice")
    page.confirm("Revert", "default: /keys/outside")
    assert site.get("outside") == "new"
