"""A broker of Klamm or of Apache Kafka, for the benchmarks in Python, and what it uses of the machine."""

import os, pathlib, shutil, subprocess, sys, tempfile

ROOT = pathlib.Path(__file__).resolve().parent.parent
TARGET = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
CACHE = pathlib.Path(os.environ.get("KLAMM_CACHE", pathlib.Path.home() / ".cache/klamm"))
JVM = ("-Xmx1G -Xms1G -server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 "
       "-XX:+ExplicitGCInvokesConcurrent -Djava.awt.headless=true")


def with_clients():
    """Goes on in the Python that has the clients, which it installs."""
    python = CACHE / "python/bin/python"
    if pathlib.Path(sys.prefix) != python.parent.parent:
        subprocess.run([ROOT / "testing/conformance/setup", "python", "oracle"], check=True)
        os.execv(python, [python, *sys.argv])


def build(*more):
    """Builds the broker, and what else is named for cargo. With --no-build, what is there is taken as it is."""
    if "--no-build" not in sys.argv:
        subprocess.run(["cargo", "build", "--release", "-p", "klamm", *more], cwd=ROOT, check=True)


class Broker:
    """`kind` is klamm, kafka, or kafka-flush: that syncs each write. `listeners` come beside the first one, which is PLAINTEXT."""

    def __init__(self, kind, configs, listeners=()):
        self.kind, self.folder = kind, pathlib.Path(tempfile.mkdtemp(prefix="klamm-bench-"))
        if kind == "klamm":
            listen = ",".join(["PLAINTEXT://127.0.0.1:0", *listeners])
            command = [TARGET / "release/klamm", "serve", "--listen", listen, "--http", "", "--data", self.folder / "data"]
            command += [word for config in configs for word in ("-c", config)]
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
            self.pid, self.address = self.process.pid, self.process.stdout.readline().split()[4].split(",")[0]
            return
        flush = ["log.flush.interval.messages=1"] if kind == "kafka-flush" else []
        self.environment = os.environ | {
            "KLAMM_ORACLE_DIR": str(self.folder / "kafka"), "KLAMM_ORACLE_JVM": JVM,
            "KLAMM_ORACLE_PROPERTIES": "\n".join([*configs, *flush]), "KLAMM_ORACLE_LISTENERS": ",".join(listeners)}
        self.address = self.oracle("start")
        self.pid = int((self.folder / "kafka/pid").read_text())

    def oracle(self, word):
        told = subprocess.run([ROOT / "testing/conformance/oracle/kafka", word], env=self.environment, check=True, stdout=subprocess.PIPE, text=True)
        return told.stdout.strip()

    def cpu(self):
        fields = pathlib.Path(f"/proc/{self.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory(self):
        return int(pathlib.Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE") / 1e6

    def stop(self):
        if self.kind == "klamm":
            self.process.terminate()
            self.process.wait(20)
        else:
            self.oracle("stop")
        shutil.rmtree(self.folder, ignore_errors=True)
