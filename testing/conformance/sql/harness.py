"""A klamm with SQL as a child process, and the ways into it. The tests and bench/sql use it."""

import base64, json, os, pathlib, random, re, socket, subprocess, sys, urllib.error, urllib.request

import psycopg

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "harness"))  # bench/sql puts only this folder on the path
from klamm_harness import eventually

CACHE = pathlib.Path(os.environ.get("KLAMM_CACHE", pathlib.Path.home() / ".cache/klamm"))
KLAMM = os.environ.get("KLAMM_BIN", f"{os.environ.get('CARGO_TARGET_DIR', pathlib.Path(__file__).parents[3] / 'target')}/full/debug/klamm")
CLEAN = {name: value for name, value in os.environ.items() if not name.startswith(("KLAMM_", "AWS_", "PG"))}
WAIT_SECONDS = 90


class Refused(Exception):
    """The status of an answer, and its error."""


def claim_port():
    """As free_port in testing/support: the system gives no such port away during a restart, and its UDP twin keeps other tests off."""
    for port in random.sample(range(12000, 13000), 1000):
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind(("127.0.0.1", port))
            socket.create_server(("127.0.0.1", port)).close()
            return claim
        except OSError:
            claim.close()
    raise OSError("no port is free")


class Broker:
    def __init__(self, folder, *configs, environment=None):
        self.folder, self.environment, self.login = folder, CLEAN | (environment or {}), None
        self.configs = dict.fromkeys(["listen", "http", "postgres"], "127.0.0.1:0") | dict(config.split("=", 1) for config in configs)
        self.claim = claim_port()
        self.configs["listen"] = self.configs["listen"].replace("127.0.0.1:0", f"127.0.0.1:{self.claim.getsockname()[1]}")
        folder.mkdir(exist_ok=True)
        self.start()

    def start(self):
        settings = [f"--set={key}={value}" for key, value in self.configs.items()]
        with open(self.folder / "log", "a") as log:
            self.process = subprocess.Popen([KLAMM, "serve", *settings], cwd=self.folder, env=self.environment, stdout=subprocess.PIPE, stderr=log)
        assert self.process.stdout.readline(), self.log()
        started = [line for line in self.log().splitlines() if "broker started" in line][-1]
        self.address, self.http, self.postgres = (re.search(rf'{name}="?([\d.:]+)', started)[1] for name in ["address", "http", "postgres"])

    def kill(self):
        self.process.kill()
        self.process.wait()

    def restart(self):
        """kill -9, and a start on the same port for Kafka's clients."""
        self.kill()
        self.start()

    def log(self):
        return (self.folder / "log").read_text()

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
