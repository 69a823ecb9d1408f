# SPDX-License-Identifier: Apache-2.0
# The cluster and the browser of ui.py. Views are redrawn at any time, so every
# helper looks its elements up again until its condition holds.
import json
import os
import random
import shutil
import subprocess
import sys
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
browser = None
processes = {}


def wait(what, condition):
    deadline, error = time.monotonic() + 120, None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except (WebDriverException, subprocess.CalledProcessError) as e:
            error = e
        time.sleep(0.05)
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


def api(route, key, body=None, tenant=None, address=private["db1"]):
    """Make a request as doc/API.md prescribes: repeat it during an election."""
    headers = {"Authorization": "Bearer " + key, "Idempotency-Key": os.urandom(16).hex(),
               **({"X-Tally-Tenant": tenant} if tenant else {})}
    url = f"http://{address}" + (route if route[0] == "/" else "/db/api/v1/" + route)

    def attempt():
        try:
            with direct.open(urllib.request.Request(url, body and json.dumps(body).encode(), headers)) as r:
                return json.load(r)
        except urllib.error.HTTPError as e:
            if e.code not in (503, 504):
                raise
    return wait(route, attempt)


def refusal(*args, **kwargs):
    """Return the status of a request that must fail."""
    try:
        api(*args, **kwargs)
    except urllib.error.HTTPError as e:
        return e.code
    raise AssertionError(f"{args[0]} was served")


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
    global browser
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
    options.add_experimental_option("prefs", {
        "download.default_directory": f"{work}/downloads",
        "profile.default_content_setting_values.automatic_downloads": 1})
    browser = webdriver.Chrome(service=Service(shutil.which("chromedriver")), options=options)
    return browser


def find(selector):
    return browser.find_element(By.CSS_SELECTOR, selector)


def find_all(selector):
    return browser.find_elements(By.CSS_SELECTOR, selector)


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


def click(text, within="#view", row=""):
    """Click the enabled button or link with this text, in the row that has that text."""
    # One script, because the layout may shift between two commands.
    wait(f"{text} in {within}", lambda: browser.execute_script("""
        const [text, within, row] = arguments;
        const element = [...document.querySelectorAll(`${within} :is(a, button):not(:disabled)`)]
            .find(e => e.textContent === text && (!row || e.closest('tr')?.textContent.includes(row)));
        element?.scrollIntoView({block: 'center'});
        const box = element?.getClientRects()[0];
        if (!box || !element.contains(document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2)))
            return false;
        element.focus();
        element.click();
        return true""", text, within, row))


def enter(selector, text):
    def attempt():
        element = find(selector)
        return not element.send_keys(Keys.CONTROL, "a", Keys.NULL, Keys.BACKSPACE, text)
    wait(selector, attempt)


def choose(selector, text):
    wait(f"{text} in {selector}", lambda: not Select(find(selector)).select_by_visible_text(text))


def confirm(action, *effect):
    """Check what the dialog announces, and wait until its action has succeeded."""
    see("dialog", *effect)
    element = find("dialog")
    click(action, "dialog")
    wait("the dialog to close", lambda: element not in find_all("dialog"))


def download(name):
    path = f"{work}/downloads/{name}"
    wait(name, lambda: os.path.exists(path) and os.path.getsize(path))
    with open(path, "rb") as file:
        return file.read()


def visit(address):
    """Open a view anew. The event has been handled when this returns."""
    browser.execute_async_script("""
        const [address, done] = arguments;
        const go = hash => new Promise(resolve => {
            if (location.hash === hash) return resolve();
            addEventListener('hashchange', resolve, {once: true});
            location.hash = hash;
        });
        go('#/member').then(() => go('#/' + address)).then(() => done())""", address)


def go(section):
    click(section, "#nav")
    see("[aria-current=page]", section)


def sign_in(address, key):
    browser.get(f"http://{address}/ui/")
    wait("the page", lambda: find("#sign-out").is_displayed() or find("#sign-in").is_displayed())
    if find("#sign-out").is_displayed():
        find("#sign-out").click()
    press(key, Keys.ENTER)
    see("#nav", "Overview")


def resize(width, height):
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {
        "width": width, "height": height, "deviceScaleFactor": 1, "mobile": False})


def picture(name, width=1280):
    if not pictures:
        return
    resize(width, 760)
    browser.execute_async_script("setTimeout(arguments[0], 300)")
    resize(width, min(1800, browser.execute_script("return document.documentElement.scrollHeight")))
    browser.execute_async_script("setTimeout(arguments[0], 300)")  # the charts resize
    browser.save_screenshot(f"{pictures}/{name}.png")
    resize(1280, 760)


def chart_peak(index, label):
    return browser.execute_script(
        "const chart = Chart.getChart(document.querySelectorAll('canvas')[arguments[0]]);"
        "const line = chart?.data.datasets.find(d => d.label === arguments[1]);"
        "return Math.max(0, ...line?.data.map(p => p.y) ?? [])", index, label)


def check_console():
    """Only failed requests are expected, not exceptions or violations of the CSP."""
    problems = [e for e in browser.get_log("browser")
                if e["source"] != "network" and e["level"] == "SEVERE"]
    assert not problems, problems
