# SPDX-License-Identifier: Apache-2.0
"""The cluster and the browser for the tests of the web interface. With TEST_SCREENSHOTS=DIR,
a picture of each state is saved there."""
import contextlib
import http.client
import os
import random
import shutil
import time

import pytest
from tallytest import Client, Cluster, require, seed, wait_for

pytest.importorskip("selenium")
from selenium import webdriver  # noqa: E402
from selenium.common.exceptions import WebDriverException  # noqa: E402
from selenium.webdriver.chrome.service import Service  # noqa: E402
from selenium.webdriver.common.by import By  # noqa: E402
from selenium.webdriver.common.keys import Keys  # noqa: E402
from selenium.webdriver.support.select import Select  # noqa: E402

HOSTILE = "<img src=x onerror=\"document.title='owned'\">&amp;#?%+'"
PICTURES = os.environ.get("TEST_SCREENSHOTS")


class Site:
    """Nodes db1, db2... with an archive. `private` and `public` are the URLs of db1,
    and `admin` is an administrator's API key."""

    def __init__(self, sandbox, size, **options):
        self.cluster = Cluster(sandbox, size, prefix="db", **options,
                               env={"TALLY_ARCHIVE_DIR": sandbox.dir / "archive"}).name_members()
        for node in self.cluster:
            node.options += ["--listen-private", f"127.0.0.1:{sandbox.free_port()}"]
        first = self.cluster[1]
        first.options += ["--listen-public", f"127.0.0.1:{sandbox.free_port()}"]
        self.cluster.start()
        self.private, self.public = first.url("private"), first.url("public")
        self.admin = self.new_key("--role", "admin")

    def tally(self, *arguments, **options):
        return self.cluster[1].tally(*arguments, **options).out.strip()

    def new_key(self, *options):
        return self.cluster[1].create_key(*options)

    def request(self, route, key=None, body=None, tenant=None, url=None):
        """Make a request as doc/API.md prescribes: repeat it during an election."""
        with Client(url or self.private, key=key or self.admin, tenant=tenant,
                    Idempotency_Key=os.urandom(16).hex()) as client:
            request = "POST" if body else "GET", route, body
            return wait_for(lambda: (r := client.request(*request)).status not in (503, 504) and r,
                            route)

    def api(self, *request, **options):
        response = self.request(*request, **options)
        assert response.status == 200, response
        return response.json

    def put(self, key, value, tenant="default"):
        return self.api("set", body={"key": key, "value": value}, tenant=tenant)["revision"]

    def get(self, key, tenant="default"):
        response = self.request(f"get?key={key}", tenant=tenant)
        return None if response.status == 404 else response.json["data"]

    def generate_load(self, node, stop):
        """Read and write at a varying rate, with an occasional missing key."""
        client = Client(node.url("private"), key=self.admin)
        rng = random.Random(seed())
        while not stop.wait(rng.uniform(0, 0.02)):
            name = f"sessions/{rng.randrange(40)}"
            with contextlib.suppress(OSError, http.client.HTTPException):
                if rng.random() < 0.3:
                    client.request("POST", "set",
                                   {"key": name, "value": "x" * rng.randrange(9000)})
                else:
                    client.request("GET", f"get?key={name}")


@pytest.fixture(scope="module")
def chromium(module_sandbox):
    require("chromium", "chromedriver")
    directory = module_sandbox.dir
    options = webdriver.ChromeOptions()
    options.binary_location = shutil.which("chromium")
    for flag in ["headless=new", "disable-gpu", "disable-dev-shm-usage", "window-size=1280,900",
                 "disable-background-networking", "disable-component-update", "disable-sync",
                 "no-first-run", "no-proxy-server", f"user-data-dir={directory}/profile",
                 "host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
                 *(["no-sandbox"] if os.geteuid() == 0 else [])]:
        options.add_argument("--" + flag)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    options.ignore_local_proxy_environment_variables()
    options.add_experimental_option("prefs", {
        "download.default_directory": f"{directory}/downloads",
        "profile.default_content_setting_values.automatic_downloads": 1})
    service = Service(shutil.which("chromedriver"),
                      env={**os.environ, "HOME": str(directory), "TMPDIR": str(directory),
                           "XDG_CONFIG_HOME": str(directory)})
    with webdriver.Chrome(service=service, options=options) as browser:
        yield Page(browser, directory / "downloads")


@pytest.fixture
def page(site, chromium):
    """The browser, signed in to db1 as the administrator."""
    if chromium.session != (site.private, site.admin) or chromium.find_all("dialog"):
        chromium.sign_in(site.private, site.admin)
    yield chromium
    chromium.check_console()


class Page:
    """Views are redrawn at any time, so every method looks its elements up again until
    its condition holds."""

    def __init__(self, browser, downloads):
        self.browser, self.downloads, self.session = browser, downloads, None
        self.script = browser.execute_script

    def wait(self, what, condition):
        errors = []

        def attempt():
            try:
                if result := condition():
                    return result
            except WebDriverException as e:
                errors.append(e)
            return time.sleep(0.03)  # commands are expensive for the browser

        try:
            return wait_for(attempt, what)
        except AssertionError:
            print(*errors[-1:], self.find("body").text, self.browser.get_log("browser"), sep="\n")
            raise

    def find(self, selector):
        return self.browser.find_element(By.CSS_SELECTOR, selector)

    def find_all(self, selector):
        return self.browser.find_elements(By.CSS_SELECTOR, selector)

    def see(self, selector, *texts):
        self.wait(f"{texts} in {selector}",
                  lambda: all(t in self.find(selector).text for t in texts))

    def press(self, *keys):
        self.browser.switch_to.active_element.send_keys(*keys)

    def activate(self, text):
        """Reach a link or button with the Tab key alone, and press Enter."""
        self.see("body", text)
        for _ in range(60):
            if self.script(
                    "const e = document.activeElement;"
                    "return e.matches('a, button') && e.textContent.startsWith(arguments[0])", text):
                return webdriver.ActionChains(self.browser).send_keys(Keys.ENTER).perform()
            webdriver.ActionChains(self.browser).send_keys(Keys.TAB).perform()
        raise AssertionError(f"the keyboard does not reach {text}")

    def click(self, text, within="#view", row=""):
        """Click the enabled button or link with this text, in the row that has that text."""
        # One script, because the layout may shift between two commands.
        self.wait(f"{text} in {within}", lambda: self.script("""
            const [text, within, row] = arguments;
            const element = [...document.querySelectorAll(`${within} :is(a, button):not(:disabled)`)]
                .find(e => e.textContent === text && (!row || e.closest('tr')?.textContent.includes(row)));
            element?.scrollIntoView({block: 'center'});
            const box = element?.getClientRects()[0];
            if (!box || !element.contains(document.elementFromPoint(box.x + box.width / 2,
                                                                    box.y + box.height / 2)))
                return false;
            element.focus();
            element.click();
            return true""", text, within, row))

    def enter(self, selector, text):
        def attempt():
            element = self.find(selector)
            return not element.send_keys(Keys.CONTROL, "a", Keys.NULL, Keys.BACKSPACE, text)
        self.wait(selector, attempt)

    def choose(self, selector, text):
        self.wait(f"{text} in {selector}",
                  lambda: not Select(self.find(selector)).select_by_visible_text(text))

    def confirm(self, action, *effect):
        """Check what the dialog announces, and wait until its action has succeeded."""
        self.see("dialog", *effect)
        element = self.find("dialog")
        self.click(action, "dialog")
        self.wait("the dialog to close", lambda: element not in self.find_all("dialog"))

    def download(self, name):
        path = self.downloads / name
        self.wait(name, lambda: path.exists() and path.stat().st_size)
        return path.read_bytes()

    def visit(self, address):
        """Open a view anew. The event has been handled when this returns."""
        self.browser.execute_async_script("""
            const [address, done] = arguments;
            const go = hash => new Promise(resolve => {
                if (location.hash === hash) return resolve();
                addEventListener('hashchange', resolve, {once: true});
                location.hash = hash;
            });
            go('#/member').then(() => go('#/' + address)).then(() => done())""", address)

    def go(self, section):
        self.click(section, "#nav")
        self.see("[aria-current=page]", section)

    def sign_out(self, url):
        self.session = None
        self.browser.get(url)
        self.wait("the page",
                  lambda: any(e.is_displayed() for e in self.find_all("#sign-in, #sign-out")))
        if self.find("#sign-out").is_displayed():
            self.find("#sign-out").click()

    def sign_in(self, url, key):
        self.sign_out(url + "/ui/")
        self.press(key, Keys.ENTER)
        self.see("#nav", "Overview")
        self.session = url, key

    def resize(self, width, height):
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {
            "width": width, "height": height, "deviceScaleFactor": 1, "mobile": False})

    def picture(self, name, width=1280):
        if not PICTURES:
            return
        self.resize(width, 760)
        self.browser.execute_async_script("setTimeout(arguments[0], 300)")
        self.resize(width, min(1800, self.script("return document.documentElement.scrollHeight")))
        self.browser.execute_async_script("setTimeout(arguments[0], 300)")  # the charts resize
        self.browser.save_screenshot(f"{PICTURES}/{name}.png")
        self.resize(1280, 760)

    def chart_peak(self, index, label):
        return self.script(
            "const chart = Chart.getChart(document.querySelectorAll('canvas')[arguments[0]]);"
            "const line = chart?.data.datasets.find(d => d.label === arguments[1]);"
            "return Math.max(0, ...line?.data.map(p => p.y) ?? [])", index, label)

    def record_responses(self):
        """Retain the text of every response until the page is loaded anew."""
        self.script("""
            window.plainFetch ??= fetch;
            window.responses = [];
            window.fetch = async (...args) => {
                const response = await plainFetch.apply(window, args);
                responses.push(await response.clone().text());
                return response;
            }""")

    def has_received(self, text):
        return self.script("return responses.some(r => r.includes(arguments[0]))", text)

    def check_console(self):
        """Only failed requests are expected, not exceptions or violations of the CSP."""
        problems = [e for e in self.browser.get_log("browser")
                    if e["source"] != "network" and e["level"] == "SEVERE"]
        assert not problems, problems

    def revisions_shown(self):
        return self.script(
            "return [...document.querySelectorAll('.timeline > li')].map(e => +e.dataset.revision)")
