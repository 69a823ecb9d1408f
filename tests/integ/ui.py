# SPDX-License-Identifier: Apache-2.0
# ui.py WORK PORT...: start three nodes and use /ui/ as an operator would. The
# ports are three for peers, three private listeners and a public one.
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request

from selenium import webdriver
from selenium.common.exceptions import WebDriverException
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.select import Select

work, *ports = sys.argv[1:]
NODES = ["db1", "db2", "db3"]
peer = {n: f"127.0.0.1:{p}" for n, p in zip(NODES, ports[0:3])}
private = {n: f"127.0.0.1:{p}" for n, p in zip(NODES, ports[3:6])}
public = f"127.0.0.1:{ports[6]}"
pictures = os.environ.get("TEST_SCREENSHOTS")
direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
HOSTILE = "<img src=x onerror=\"document.title='owned'\">&amp;#?%+'"
processes = {}


def wait(what, condition):
    deadline, error = time.monotonic() + 120, None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except (WebDriverException, subprocess.CalledProcessError) as e:
            error = e
        time.sleep(0.1)
    raise AssertionError(f"timed out waiting for {what}; last error: {error}")


# --- The cluster

def start(name):
    os.makedirs(f"{work}/{name}", exist_ok=True)
    options = ["--listen-public", public] if name == "db1" else ["--join", peer["db1"]]
    with open(f"{work}/{name}/log", "a") as log:
        processes[name] = subprocess.Popen(
            ["tallyd", "-D", f"{work}/{name}/data", "-s", f"{work}/{name}/sock",
             "--name", name, "--secret-file", f"{work}/secret", "--listen-peer",
             peer[name], "--listen-private", private[name], *options],
            stderr=log, env=dict(os.environ, TALLY_ARCHIVE_DIR=f"{work}/archive"))


def kill(name):
    processes[name].kill()
    processes.pop(name).wait()


def tally(*words, node="db1"):
    return subprocess.check_output(["tally", "-s", f"{work}/{node}/sock", *words],
                                   stderr=subprocess.DEVNULL, text=True).strip()


def status(node="db1"):
    return json.loads(tally("--json", "status", node=node))


def new_key(*options):
    return json.loads(tally("--json", "key", "create", "test", *options))["key"]


def generate_load(key, node, stop):
    """Read and write at a varying rate, with an occasional missing key."""
    while not stop.wait(random.uniform(0, 0.02)):
        name = f"sessions/{random.randrange(40)}"
        body = json.dumps({"key": name, "value": "x" * random.randrange(9000)}).encode()
        is_write = random.random() < 0.3
        request = urllib.request.Request(
            f"http://{private[node]}/db/api/v1/" + ("set" if is_write else f"get?key={name}"),
            body if is_write else None, {"Authorization": "Bearer " + key})
        try:
            direct.open(request, timeout=10).close()
        except OSError:
            pass


# --- The browser

def open_browser():
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    for flag in ["headless=new", "disable-gpu", "disable-dev-shm-usage", "window-size=1280,900",
                 "disable-background-networking", "disable-component-update", "disable-sync",
                 "no-first-run", "no-proxy-server", f"user-data-dir={work}/profile",
                 "host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
                 *(["no-sandbox"] if os.geteuid() == 0 else [])]:
        options.add_argument("--" + flag)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    options.ignore_local_proxy_environment_variables()
    return webdriver.Chrome(service=Service(shutil.which("chromedriver")), options=options)


def find(selector):
    return browser.find_element(By.CSS_SELECTOR, selector)


def see(selector, *texts):
    wait(f"{texts} in {selector}", lambda: all(t in find(selector).text for t in texts))


def press(*keys):
    browser.switch_to.active_element.send_keys(*keys)


def activate(text):
    """Reach a link or button with the Tab key alone, and press Enter."""
    see("body", text)
    for _ in range(60):
        if browser.execute_script(
                "const e = document.activeElement;"
                "return e.matches('a, button') && e.textContent.startsWith(arguments[0])", text):
            return webdriver.ActionChains(browser).send_keys(Keys.ENTER).perform()
        webdriver.ActionChains(browser).send_keys(Keys.TAB).perform()
    raise AssertionError(f"the keyboard does not reach {text}")


def go(section):
    browser.find_element(By.LINK_TEXT, section).click()
    see("[aria-current=page]", section)


def sign_in(address, key):
    browser.get(f"http://{address}/ui/")
    wait("the page", lambda: find("#sign-out").is_displayed() or find("#sign-in").is_displayed())
    if find("#sign-out").is_displayed():
        find("#sign-out").click()
    press(key, Keys.ENTER)
    see("#nav", "Overview")


def picture(name, width=1280):
    if not pictures:
        return
    browser.set_window_size(width, 900)
    browser.set_window_size(width, browser.execute_script(
        "return document.documentElement.scrollHeight + outerHeight - innerHeight"))
    browser.execute_async_script("setTimeout(arguments[0], 300)")  # the charts resize
    browser.save_screenshot(f"{pictures}/{name}.png")
    browser.set_window_size(1280, 900)


def chart_peak(index, series):
    return browser.execute_script(
        "const chart = Chart.getChart(document.querySelectorAll('canvas')[arguments[0]]);"
        "return Math.max(0, ...chart.data.datasets[arguments[1]].data.map(p => p.y))",
        index, series)


def check_console():
    """Only failed requests are expected, not exceptions or violations of the CSP."""
    problems = [e for e in browser.get_log("browser")
                if e["source"] != "network" and e["level"] == "SEVERE"]
    assert not problems, problems


# --- The tests

def test_files():
    with direct.open(f"http://{public}/ui") as response:
        policy = response.headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy and "unsafe" not in policy, policy
    for path, expected in ("ui/..%2fsecret", 404), ("dashboard", 401):
        try:
            direct.open(f"http://{public}/{path}")
            raise AssertionError(f"{path} was served")
        except urllib.error.HTTPError as e:
            assert e.code == expected, (path, e.code)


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
    activate("Load history")
    activate("Changes")
    see("#diff", "port = 5432")
    changed = [e.text for e in browser.find_elements(By.CSS_SELECTOR, "#diff del, #diff ins")]
    assert changed == ["- pool = 10", "+ pool = 40", "+ ssl = on"], changed
    assert len(browser.find_elements(By.CSS_SELECTOR, "#history tbody tr")) == 2
    picture("keys")
    tally("delete", "app/release")
    find(".browser input").send_keys("app/release", Keys.ENTER)
    see("#entry", "No such entry")
    activate("Load history")
    activate("Changes")
    see("#diff del", "2.14.1")


def test_hostile_names():
    tally("set", f"odd/{HOSTILE}", "<script>document.title='owned'</script>")
    tally("set", b"odd/\xff", b"\xfe\x01")
    tally("set", "odd/a\u202eb\nc", "reversed")
    browser.get(f"http://{private['db1']}/ui/#/keys?space=keys&dir=odd")
    for name, value in ((HOSTILE, "<script>"), ("%ff", "fe 01"), ("a\\u{202e}b\\u{a}c", "reversed")):
        activate(name)
        see("#entry", name, value)
        assert not browser.find_elements(By.CSS_SELECTOR, "#view img, #view script")
    assert "owned" not in browser.title
    check_console()
    assert browser.execute_script(
        "try { document.body.innerHTML = '<b>' } catch (e) { return e.name }") == "TypeError"
    browser.get_log("browser")


def test_paging():
    os.mkdir(f"{work}/many")
    for i in range(205):
        open(f"{work}/many/{i:03}", "w").close()
    tally("import", f"{work}/many", "many")
    browser.get(f"http://{private['db1']}/ui/#/keys?space=keys&dir=many")
    wait("a second page", lambda: find("#entries button")).click()
    wait("all entries", lambda: len(browser.find_elements(By.CSS_SELECTOR, "#entries a")) == 205)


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
    tally(*find("#ranges code").text.split()[1:])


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
    Select(find("select")).select_by_value("audit")
    see("#log", "event=change", "backups")


def test_charts_and_themes():
    go("Overview")
    stop = threading.Event()
    threading.Thread(target=generate_load, args=(admin, "db1", stop), daemon=True).start()
    wait("the charts", lambda: chart_peak(0, 1) > 0 and chart_peak(0, 0) > 0 and
         chart_peak(1, 1) > 0 and chart_peak(2, 1) > 0 and chart_peak(3, 0) > 0)
    see(".thirds", "default")
    if pictures:
        stop.wait(int(os.environ.get("TEST_SCREENSHOT_LOAD_S", 0)))
    picture("overview")
    picture("narrow", 500)
    light = find("body").value_of_css_property("background-color")
    activate("Dark theme")
    browser.refresh()
    see("#members", "db1")
    assert find("body").value_of_css_property("background-color") != light
    picture("dark")
    activate("Light theme")
    stop.set()


def test_roles():
    reader = new_key("--role", "readonly")
    sign_in(private["db1"], reader)
    see(".thirds", "Shown only to administrators")
    for section in "Backups", "Logs":
        go(section)
        see("#view", "For administrators only")
    tally("key", "revoke", reader)
    see("#sign-in-error", "revoked")
    assert not find("#view").text

    tally("tenant", "create", "shop")
    tally("-t", "shop", "set", "cart/1", "socks")
    tally("-t", "shop", "set", "hidden", "secret")
    sign_in(public, new_key("-t", "shop", "--prefix", "cart/"))
    see("#entries", "cart/")
    assert find("#entries").text == "cart/"
    go("Overview")
    see("#view", "Not available to this API key")
    picture("tenant")

    sign_in(public, admin)
    go("Backups")
    see("#view", "listen.private")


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
        if test != test_sign_in and os.environ.get("TEST_CASE", "") not in test.__name__:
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
