"""A klamm with SQL as a child process, and the ways into it. The tests and bench/sql use it."""

import base64, json, os, pathlib, re, subprocess, sys, urllib.error, urllib.request

import psycopg

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "harness"))  # `python -m differential` has only this folder on the path
from klamm_harness import BUILT, CACHE, ENVIRONMENT as CLEAN, BrokerProcess, claim_address, eventually

KLAMM = os.environ.get("KLAMM_BIN", str(BUILT.parent / "full/debug/klamm"))
WAIT_SECONDS = 90


class Refused(Exception):
    """The status of an answer, and its error."""


class Broker(BrokerProcess):
    """Starts at once, and keeps its ports across restarts. In a configuration, {address} stands for the Kafka port."""

    def __init__(self, folder, *configs, stack, environment=None):
        self.address, self.http, self.postgres = (claim_address(stack) for _ in range(3))
        self.login = None
        defaults = {"listen": self.address, "http": self.http, "postgres": self.postgres}
        given = dict(config.replace("{address}", self.address).split("=", 1) for config in configs)
        super().__init__(stack, folder / "log", defaults | given, binary=KLAMM, environment=CLEAN | (environment or {}))
        folder.mkdir(exist_ok=True)
        self.start()

    def memory(self, kind="RssAnon"):
        """In MB."""
        return int(re.search(rf"{kind}:\s*(\d+)", pathlib.Path(f"/proc/{self.process.pid}/status").read_text())[1]) / 1000

    def cpu(self):
        fields = pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def klamm(self, *arguments, input=""):
        login = ["--as", self.login] if self.login else []
        done = subprocess.run([KLAMM, "-b", self.address, *login, *arguments], cwd=self.folder, env=self.environment, input=input, text=True, capture_output=True)
        if done.returncode:
            raise Refused(done.stderr)
        return done.stdout

    def produce(self, topic, values, *arguments):
        self.klamm("produce", topic, *arguments, input="".join(json.dumps(value) + "\n" for value in values))

    def records(self, topic):
        return [json.loads(line) for line in self.klamm("consume", topic, "-e", "--json").splitlines()]

    def request(self, method, path, body, login=None):
        """`login` is USER:PASSWORD or $token:TOKEN, as in `connect`."""
        headers = {"Content-Type": "application/json"}
        if login := login or self.login:
            user, _, secret = login.partition(":")
            headers["Authorization"] = f"Bearer {secret}" if user == "$token" else "Basic " + base64.b64encode(login.encode()).decode()
        request = urllib.request.Request(f"http://{self.http}{path}", json.dumps(body).encode(), headers, method=method)
        try:
            return urllib.request.urlopen(request)
        except urllib.error.HTTPError as error:
            raise Refused(f"{error.code} {json.load(error)['error']}") from None

    def post(self, sql, login=None, **more):
        return self.request("POST", "/api/v1/sql", {"sql": sql} | more, login)

    def objects(self, sql, **more):
        return json.load(self.post(sql, **more))["rows"]

    def sql(self, sql, **more):
        return [tuple(row.values()) for row in self.objects(sql, **more)]

    def view(self, name):
        return next(row for row in self.objects("SHOW QUERIES") if row["name"] == name)

    def settle(self, *views):
        """Waits until the views have read everything."""
        for name in views:
            eventually(lambda: [(status := self.view(name))["lag"], status["error"]], [0, None])

    def url(self, login="analyst"):
        return f"postgresql://{login}@{self.postgres}/klamm"

    def connect(self, login="analyst", **more):
        return psycopg.connect(self.url(login), **{"autocommit": True} | more)
