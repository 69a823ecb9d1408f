# SPDX-License-Identifier: Apache-2.0
"""The web interface in headless Chromium: access, rollouts, and the state of three nodes."""
import functools
import os
import re
import subprocess
import threading
import time

import pytest
from tallytest import Client, wait_for
from ui_support import HOSTILE, PICTURES, Keys, Site, chromium, page  # noqa: F401 (fixtures)

NODES = ["db1", "db2", "db3"]


@pytest.fixture(scope="module")
def site(module_sandbox):
    return Site(module_sandbox, len(NODES))


def test_the_files_are_public_and_have_a_strict_policy(site):
    anonymous = Client(site.public)
    assert anonymous.request("GET", "/").headers["Location"] == "ui/"
    policy = anonymous.expect(200, "GET", "/ui/").headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy and "unsafe" not in policy
    anonymous.expect(404, "GET", "/ui/..%2fsecret")
    anonymous.expect(401, "GET", "/dashboard")


def test_a_node_relays_the_dashboard_of_another(site):
    for name in NODES:
        dashboard = site.api(f"/dashboard?format=json&activity=true&history=1&node={name}")
        assert dashboard["node"]["name"] == name and "tenants" in dashboard["activity"]
        assert len(dashboard["history"]) <= 1
    reader = site.new_key("--role", "readonly")
    assert "tenants" not in site.api("/dashboard?format=json&activity=true&node=db2",
                                     reader)["activity"]
    for route, expected in (("/dashboard?node=db2", 400), ("metrics/history?node=db2", 400),
                            ("/dashboard?format=json&node=db9", 404),
                            ("metrics/history?window=30d&node=7", 404)):
        assert site.request(route).status == expected, route


def test_only_the_administrator_selects_a_tenant(site):
    site.tally("tenant", "create", "guest")
    site.put("k", "theirs", "guest")
    assert site.tally("-t", "guest", "get", "k") == "theirs" and site.get("k") is None
    assert site.request("get?key=k", tenant="guest", url=site.public).status == 403
    assert site.request("set", body={"key": "k", "value": ""}, tenant="misspelt").status == 400
    for options in [], ["--role", "admin", "--prefix", "k"]:
        assert site.request("get?key=k", site.new_key(*options), tenant="guest").status == 403
    assert site.request("get?key=k", site.new_key("-t", "guest", "--role", "admin"),
                        tenant="default").status == 403


def test_sign_in(site, page):
    page.sign_out(site.private + "/ui")
    page.see("#sign-in", "API key")
    page.picture("sign-in")
    page.press("tally_" + "A" * 43, Keys.ENTER)
    page.see("#sign-in-error", "invalid")
    assert not page.find("#view").text
    page.find("#api-key").clear()
    page.find("#api-key").send_keys(site.admin, Keys.ENTER)
    page.see("#members", *NODES, "leader", "excellent")
    page.browser.refresh()
    page.see(".hero", "3 of 3 voters are healthy")
    assert site.admin not in page.browser.current_url and not page.browser.get_cookies()


def test_tenants_and_api_keys(site, page):
    page.go("Access")
    page.click("New tenant")
    page.enter("dialog input", "acme")
    page.confirm("Create tenant")
    page.choose("#tenant", "acme")
    page.see("#view", "API keys of acme")
    page.click("New API key")
    page.enter("dialog [name=key_name]", "deploy")
    page.enter("dialog [name=prefix]", "app/")
    page.confirm("Create key")
    key = page.wait("the secret", lambda: page.find("#secret").text)
    page.click("Close", "dialog")
    client = site.api("ping", key)
    assert (client["tenant"], client["entity"], client["prefix"]) == ("acme", "readonly", "app/")
    page.click("Revoke", row="deploy")
    page.confirm("Revoke", "loses access at once")
    page.see("#api-keys", "no API keys")
    site.put("only-in-acme", "x", "acme")
    page.go("Keys")
    page.see("#entries", "only-in-acme")
    page.go("Access")
    page.click("Delete", row="acme")
    page.enter("dialog input", "acme")
    page.confirm("Delete tenant", "1 entry")
    page.see("#view", "API keys of default")
    assert "acme" not in site.tally("tenant", "list")


@pytest.mark.full
def test_limits_and_disabling(site, page):
    site.tally("tenant", "create", "lab")
    key = site.new_key("-t", "lab")
    site.put("a", "1", "lab")
    page.visit("access")
    page.click("Select", row="lab")
    page.see("#view", "API keys of lab")
    page.click("Change limits")
    page.enter("dialog [name=bytes_on_disk]", "many")
    page.see("dialog", "not a valid limit")
    page.enter("dialog [name=bytes_on_disk]", "1.5G")
    page.enter("dialog [name=entries]", "1")
    page.see("dialog", "can add no more")
    page.picture("limits")
    page.confirm("Set limits", "unlimited → 1.5 GiB")
    limits = site.api("limits", key)["max_limits"]
    assert (limits["bytes_on_disk"], limits["entries"]) == (3 << 29, 1), limits
    assert not site.api("limits")["max_limits"]["entries"]
    page.click("Disable")
    page.confirm("Disable", "enable it again")
    page.see("#api-keys", "disabled")
    page.picture("access")
    page.click("Enable")
    page.see("#api-keys", "active")
    assert site.api("ping", key)["tenant"] == "lab"

    page.browser.refresh()
    page.go("Keys")
    page.click("a1 B")
    page.click("Edit")
    page.enter("dialog textarea", "2")
    page.confirm("Save")
    assert (site.get("a", "lab"), site.get("a")) == ("2", None)
    page.choose("#tenant", "default")


def test_the_overview_shows_halted_rollouts(site, page):
    site.tally("tenant", "create", "edge")
    for tenant in "default", "edge":
        site.put("proxy/site.conf", "1", tenant)
        for report in ({"state": "waiting"},
                       {"state": "failed", "stopped": True, "error": "bad syntax in " + tenant}):
            site.api("rollout/report", tenant=tenant, body={
                "prefix": "proxy", "host": "lb1", "directory": "/etc/proxy", "candidate": "2" * 16,
                "limit": 1, "lease": 300, **report})
    metrics = site.request("/metrics", site.new_key("--role", "readonly")).text
    assert 'tenant="default",space="keys",prefix="proxy/",state="halted"' in metrics
    assert "edge" not in metrics
    page.visit("overview")
    page.see("#alarms", "keys/proxy/ is halted", "keys/proxy/ in the tenant edge is halted")
    page.picture("halted")
    page.script("[...document.querySelectorAll('#alarms li')]"
                ".find(e => e.textContent.includes('edge')).querySelector('a').click()")
    page.see("#rollout", "bad syntax in edge")
    page.wait("the selector", lambda: page.find("#tenant").get_attribute("value") == "edge")
    page.choose("#tenant", "default")
    for tenant in "default", "edge":
        site.api("rollout/control", tenant=tenant, body={"verb": "resume", "prefix": "proxy"})
    page.visit("overview")
    page.see("#alarms", "No alarms")


@pytest.mark.full
def test_a_rollout_is_resumed_and_paused(sandbox, site, page):
    site.put("fleet/site.conf", "1")
    site.tally("mirror", "fleet", sandbox.dir / "live", "--once")
    for report in {"state": "waiting"}, {"state": "failed", "error": HOSTILE}:
        site.api("rollout/report",
                 body={"prefix": "fleet", "host": "web1", "directory": "/etc/site",
                                         "candidate": "1" * 16, "limit": 1, "lease": 300, **report})
    page.visit("rollouts")
    page.click("fleet/")
    page.see("#rollout", "halted", "web1", HOSTILE, "stopped")
    page.picture("rollouts")
    page.click("Resume")
    page.confirm("Resume", "has failed on web1")
    assert not site.api("rollout?prefix=fleet")["halts"]
    page.click("Pause")
    page.confirm("Pause", "2 mirrors")
    page.see("#rollout", "paused")
    page.click("Forget absent mirrors")
    page.confirm("Forget absent mirrors", "stale or stopped")
    assert not any(host["stopped"] for host in site.api("rollout?prefix=fleet")["hosts"])


def test_locks_appear_and_disappear(sandbox, site, page):
    page.go("Locks")
    holder = sandbox.spawn("tally", "-s", site.cluster[2].socket, "lock", "jobs/nightly", "--",
                           "cat",
                           stdin=subprocess.PIPE)
    page.see("#locks", "keys/jobs/nightly", "held", "exclusive")
    page.picture("locks")
    holder.communicate()
    page.see("#locks", "No locks are held")


def test_a_lock_is_released(site, page):
    api = site.cluster[2].api
    session = api.post("lock/acquire", {"key": "jobs/stuck", "ttl": 300, "name": "cron"})["session"]
    page.go("Locks")
    page.see("#locks", "jobs/stuck", "held")
    page.click("Release")
    page.confirm("Release", "no other locks")
    page.see("#locks", "revoked")
    api.post("lock/release", {"session": session})


def test_logs_are_followed_and_filtered(site, page):
    site.put("logged", "x")
    site.tally("backup", "create")
    page.go("Overview")
    page.see(".hero", " ago\narchive running")
    page.go("Logs")
    page.see("#log", "listening for HTTP")
    site.tally("reload")
    page.see("#log", "configuration reloaded")
    page.picture("logs")
    page.find("input[type=search]").send_keys("reloaded")
    page.wait("the filter", lambda: "listening" not in page.find("#log").text)
    page.find("input[type=search]").send_keys(Keys.ESCAPE)
    page.choose("#view select", "Audit trail")
    page.see("#log", "event=change", "backups")


def test_charts_and_themes(sandbox, site, page):
    page.go("Overview")
    stop = threading.Event()
    sandbox.callback(stop.set)
    for node in site.cluster if PICTURES else [site.cluster[2]]:
        threading.Thread(target=site.generate_load, args=(node, stop), daemon=True).start()
    assert site.request("get?nonsense=1", url=site.cluster[2].url("private")).status == 400
    page.wait("the charts", lambda: all(page.chart_peak(i, "db2") > 0 for i in range(4)) and
              all(page.chart_peak(3, name) > 0 for name in NODES))
    page.click("db2")
    page.see(".hero", "Seen from db2")
    page.wait("the member's charts",
              lambda: page.chart_peak(0, "Writes") > 0 and page.chart_peak(0, "Reads") > 0)
    page.see(".thirds", "default")
    if PICTURES:
        stop.wait(int(os.environ.get("TEST_SCREENSHOT_LOAD_S", 0)))
    page.picture("member")
    page.go("Overview")
    if PICTURES:
        page.wait("the charts", lambda: page.chart_peak(0, "db3") > 0)
        page.script("document.activeElement.blur()")
    page.picture("overview")
    page.choose("[aria-label=Period]", "Last 30 days")
    page.wait("hourly samples", lambda: page.chart_peak(0, "db2") > 0 and page.script(
        "return Chart.getChart(document.querySelector('canvas')).data.datasets"
        ".every(line => line.data.length && line.data.every(p => p.x % 3600000 === 0))"))
    page.picture("month")
    light = page.find("body").value_of_css_property("background-color")
    page.activate("Dark theme")
    page.browser.refresh()
    page.see("#members", "db1")
    assert page.find("body").value_of_css_property("background-color") != light
    page.picture("dark")
    page.activate("Light theme")


@pytest.mark.full
def test_phone_width(sandbox, site, page):
    site.put("phone/a-rather-long-name-" + "x" * 60, "y" * 200)
    site.tally("publish", "phone", "z" * 200)
    site.tally("mirror", "phone", sandbox.dir / "live", "--once")
    for address, text in (("overview", "db3"), ("keys?dir=phone", "a-rather"),
                          ("changes?path=phone", "a-rather"), ("topics?topic=phone", "zzz"),
                          ("rollouts?prefix=phone", "Pause"), ("backups", "restorable"),
                          ("access", "Revoke"), ("logs", "INFO")):
        page.resize(360, 740)
        page.visit(address)
        page.see("#view", text)
        page.wait(f"{address} to fit", lambda: page.script(
            "return [document.documentElement, ...document.querySelectorAll('.scroll')]"
            ".every(e => e.scrollWidth <= e.clientWidth)"))
        page.picture("phone-" + address.split("?")[0], 360)
    page.resize(1280, 760)


def test_each_role_sees_only_what_it_may(site, page):
    reader = site.new_key("--role", "readonly")
    site.put("public", "x")
    page.sign_in(site.private, reader)
    page.see(".thirds", "Shown only to administrators")
    for section in "Backups", "Access", "Logs":
        page.go(section)
        page.see("#view", "For administrators only")
    page.visit("keys?key=public")
    page.see("#entry", "Download", "Diff")
    buttons = page.find_all("#view button:not([hidden])")
    assert [b.text for b in buttons] == ["Download", "Diff", "Compare with now"]
    assert not page.find("#tenant").is_displayed()
    site.tally("key", "revoke", reader)
    page.see("#sign-in-error", "revoked")
    assert not page.find("#view").text

    site.tally("tenant", "create", "shop")
    site.tally("-t", "shop", "set", "cart/1", "socks")
    site.tally("-t", "shop", "set", "hidden", "secret")
    page.sign_in(site.public, site.new_key("-t", "shop", "--prefix", "cart/"))
    page.see("#entries", "cart/")
    assert page.find("#entries").text == "cart/"
    page.go("Changes")
    page.see("#changes", "cart/1")
    assert "hidden" not in page.find("#changes").text
    page.go("Overview")
    page.see("#view", "Not available to this API key")
    page.picture("tenant")

    page.sign_in(site.public, site.admin)
    page.go("Backups")
    page.see("#view", "listen.private")


@pytest.mark.full
def test_tenant_administrator(site, page):
    site.tally("tenant", "create", "firm")
    site.put("own/a", "1", "firm")
    site.put("foreign/a", "1", "firm")
    page.sign_in(site.private, site.new_key("-t", "firm", "--role", "admin"))
    page.go("Access")
    page.see("#view", "API keys of firm", "Revoke", "Storage")
    assert not page.find_all("#tenants") and not page.find("#tenant").is_displayed()
    page.click("New API key")
    page.enter("dialog [name=key_name]", "limited")
    page.choose("dialog select", "readwrite")
    page.enter("dialog [name=prefix]", "own/")
    page.enter("dialog [name=days]", "2")
    page.enter("dialog [name=allow]", "127.0.0.0/8, 192.0.2.7")
    page.confirm("Create key")
    key = page.wait("the secret", lambda: page.find("#secret").text)
    page.click("Close", "dialog")
    page.see("#api-keys", "limited", "192.0.2.7")

    page.sign_in(site.public, key)
    page.go("Keys")
    page.enter("[name=q]", "/a" + Keys.ENTER)
    page.click("own/a")
    assert page.find("#entries").text == "own/a"
    page.click("Delete")
    page.confirm("Delete", "firm")
    assert site.get("own/a", "firm") is None


def test_failures_of_nodes_are_shown(site, page):
    leader = site.cluster.leader()
    observer, third = site.cluster.others(leader)
    page.sign_in(observer.url("private"), site.admin)
    page.see(".hero", "3 of 3 voters")
    dead_id = site.api("/status", url=leader.url("private"))["node_id"]
    dashboard = functools.partial(site.api, "/dashboard?format=json&history=300",
                                  url=observer.url("private"))
    for i in range(50):
        site.put(f"before/{i}", "x")
    written = site.api("/status", url=leader.url("private"))["commit_index"]
    since_ms = time.time() * 1000
    wait_for(lambda: any(c["id"] == dead_id and c["history"][-1]["time_ms"] > since_ms + 1000
                         for c in dashboard()["copies"]), "a copy of the samples")
    for node in observer, third:
        wait_for(lambda: any(m["id"] == dead_id and m["last_contact_ms"] < 500 for m in
                             site.api("/cluster", url=node.url("private"))["members"]), "a status")
    leader.kill()
    page.see("#verdict", "Degraded")
    page.see("#alarms", f"{leader.name}: the node is not responding", "Next step")
    page.see(".hero", "2 of 3 voters", "no further failure")
    assert f"leader is {leader.name}" not in page.find(".hero").text
    page.see("#members", "unreachable")
    page.see("#missing", leader.name)

    # The new leader has never had a response from it, but it does not lack the whole log.
    for node in observer, third:
        status = site.api("/cluster", url=node.url("private"))
        (dead,) = (m for m in status["members"] if m["id"] == dead_id)
        assert dead["match_index"] >= written and dead["lag_entries"] < 50, dead
    page.wait("the lag", lambda: re.search(r"unreachable for [^–\n]*$",
                                           page.find("#members").text, re.MULTILINE))
    page.browser.refresh()
    page.wait("its curve", lambda: page.chart_peak(3, leader.name) > 0)
    page.picture("degraded")
    page.choose("[aria-label=Period]", "Last 24 hours")
    page.see("#missing", "By the hour")
    page.wait("its hourly curve", lambda: page.chart_peak(3, leader.name) > 0)
    page.choose("[aria-label=Period]", "Last 5 minutes")
    page.click(leader.name)
    page.see("#view", "This member is unreachable")
    page.wait("its own charts", lambda: page.chart_peak(3, "Store and blobs") > 0)
    page.picture("dead-member")
    page.go("Overview")
    third.kill()
    page.see("#verdict", "Unavailable")
    page.picture("unavailable")
    observer.kill()
    page.see("#disconnected", "not responding")
    page.see("#verdict", "Disconnected")
    page.picture("disconnected")
    site.cluster.start()
    page.see(".hero", "3 of 3 voters")
    assert not page.find("#disconnected").is_displayed()
