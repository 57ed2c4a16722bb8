"""Moves a live Apache Kafka to three Klamm brokers on their own disks, with kills on the way, and judges the result.

  KLAMM_BIN=target/release/klamm testing/migration/run --seed 1

Without KLAMM_BIN it builds the broker. The seed chooses the kills and the records; timing is left to the machine.
docs/internals/proof.md has the method. The exit status is 1 if the migration failed; the logs then stay."""

import argparse
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import checks
import workload
from brokers import subjects, tools
from brokers.cluster import launch
from brokers.errors import BenchError
from brokers.processes import ENVIRONMENT, run
from checks import require, require_equal
from sides import DEADLINE_S, Failure, Side, wait_for
from workload import APPLICATION, COMPACTED, GROUPS, INPUTS, REPARTITION, Ledger, Member, Worker

KAFKA_JVM = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx512m"]
COMMON = ["auto.create.topics.enable=false", "group.initial.rebalance.delay.ms=0", "log.cleaner.backoff.ms=2000"]
KAFKA = [
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    "transaction.state.log.replication.factor=1",
    "transaction.state.log.min.isr=1",
    # After a restart, clients get to end their transactions first. With 1 s, a timeout once met the application's commit, and Kafka
    # never returned the application's offsets again.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=15000",
    # Compaction leaves the active segment alone.
    "log.roll.ms=20000",
    "log.cleaner.min.cleanable.ratio=0.01",
    "log.cleaner.dedupe.buffer.size=4194304",
    # After a kill, Kafka goes back to the log starts that it has saved.
    "log.flush.start.offset.checkpoint.interval.ms=200",
    # A killed broker can't register again until its session has ended.
    "broker.session.timeout.ms=6000",
    "broker.heartbeat.interval.ms=500",
]
# Small files, so that restarts also begin at checkpoints.
KLAMM = ["klamm.journal.file.bytes=1MiB"]
THROTTLE = "256KiB"
KILLS_IN_PROMOTE = 3
DOWN_S_MAX = 4
# Groups without members, which have an offset in this partition: one is rewound at the source, one is deleted there, and one is also used
# on Klamm too early.
IDLE_PARTITION = ("history", 0)
REWOUND, RETIRED, EARLY = "replay", "retired", "early-reader"
# The topic that is deleted at the source, and the one that a client creates on Klamm before the mirror does.
DELETED_TOPIC, TAKEN_TOPIC = "obsolete", "taken"
ACCEPT = ("--accept", f"group:{RETIRED}")
BEGAN = time.monotonic()


def say(text: str) -> None:
    print(f"{time.monotonic() - BEGAN:4.0f} s  {text}", flush=True)


def victims(kills: int, rng: random.Random) -> list[str]:
    """Those before the promotion: a fifth of all kills hit Kafka, and a fifth Klamm's controller. Any broker may be the controller, too."""
    chosen = ["Kafka", "controller"] * (kills // 5)
    chosen += ["any"] * (kills - KILLS_IN_PROMOTE - len(chosen))
    return rng.sample(chosen, len(chosen))


class Migration:
    """Starts both clusters. All processes end with `stack`."""

    def __init__(self, stack: ExitStack, binary: Path, folder: Path, seed: int) -> None:
        self.stack, self.binary, self.folder, self.seed, self.rng = stack, binary, folder, seed, random.Random(seed)
        self.ledger, self.kills, self.verdict = Ledger(), Counter[str](), list[str]()
        class_path = (tools.CACHE / "oracle/classpath").read_text().strip()
        kafka = subjects.kafka("Kafka", subjects.KAFKA_VERSION, class_path, False, COMMON + KAFKA, KAFKA_JVM)
        self.source = stack.enter_context(launch(kafka, 1, None, folder / "kafka"))
        klamm = subjects.klamm("Klamm", binary, COMMON + KLAMM, with_http=True)
        self.target = stack.enter_context(launch(klamm, 3, None, folder / "klamm"))
        for cluster in (self.source, self.target):
            for broker in cluster.brokers:
                stack.callback(shutil.copy, broker.log, folder / f"{broker.log.parent.name}-{broker.log.name}")
            cluster.wait_for_listeners()
        self.kafka, self.klamm = Side("Kafka", self.source.bootstrap), Side("Klamm", self.target.bootstrap)

    def command(self, *words: str) -> list[str | Path]:
        return [self.binary, "mirror", *words, "-b", self.klamm.bootstrap]

    def mirror(self, *words: str) -> Any:
        return json.loads(run(self.command(*words, "-o", "json"), ENVIRONMENT))

    def status(self) -> Any:
        self.target.check()
        (status,) = self.mirror("status")
        failed = [topic for topic in status["topics"] if topic["state"] == "failed"]
        require(not failed, f"the mirror gave up: {failed}")
        return status

    def start_clients(self, side: Side) -> None:
        self.producers = workload.producers(side, self.ledger, self.seed)
        self.members = [Member(side, group) for group in GROUPS]
        self.application = Worker(partial(workload.count_words, side, self.folder))
        for worker in (*self.producers, *(member.worker for member in self.members)):
            self.stack.callback(worker.stopping.set)
        self.stack.callback(self.application.stop)

    def wait_for_counts(self, side: Side) -> None:
        before = side.committed(APPLICATION)
        wait_for(f"the application commits on {side.name}", lambda: side.committed(APPLICATION) != before, 1)

    def trim_audit(self) -> None:
        starts = self.kafka.starts("audit")
        self.kafka.trim({partition: (starts[partition] + end) // 2 for partition, end in self.kafka.ends("audit").items()})

    def compacted_away(self, side: Side) -> int:
        ends = side.ends("profiles")
        return checks.compacted_away(side.read("read_uncommitted", "profiles"), ends)

    def controller(self) -> int:
        return int(wait_for("Klamm has a controller", lambda: max(self.klamm.metadata().controller_id, 0)))

    def kill(self, victim: str, when: str, controller: int | None = None) -> None:
        """kill -9, and a start after a while. A short while leaves the broker its shards; in a long one, the others take them."""
        number, down_s = self.rng.randint(1, 3), self.rng.uniform(0, DOWN_S_MAX)
        if victim == "Kafka":
            cluster, number, name = self.source, 1, "Kafka"
        else:
            controller = controller or self.controller()
            cluster, number = self.target, controller if victim == "controller" else number
            name = "Klamm's controller" if number == controller else "another Klamm broker"
        cluster.check()
        cluster.brokers[number - 1].kill()
        self.kills[name] += 1
        say(f"kill {self.kills.total()}: {name} (broker {number}) for {down_s:.1f} s, {when}")
        time.sleep(down_s)
        cluster.brokers[number - 1].start()
        cluster.wait_for_listeners()

    def wait_for_copies(self) -> None:
        """So each kill hits a mirror that works."""
        before = sum(self.klamm.ends().values())
        wait_for("the mirror copies", lambda: self.status() and sum(self.klamm.ends().values()) > before)

    def prepare(self) -> None:
        for topic, (partitions, config) in workload.TOPICS.items():
            self.kafka.create(topic, partitions, config)
        workload.fill(self.kafka, "history", workload.BACKLOG_RECORDS, self.rng)
        for topic in (DELETED_TOPIC, TAKEN_TOPIC):
            self.kafka.create(topic, 1, {})
            workload.fill(self.kafka, topic, 100, self.rng)
        for group in (REWOUND, RETIRED, EARLY):
            self.kafka.commit(group, IDLE_PARTITION, 90)
        self.start_clients(self.kafka)
        self.wait_for_counts(self.kafka)
        self.gaps_at_start = wait_for("Kafka compacts", lambda: max(self.compacted_away(self.kafka), 0), 1)
        self.trim_audit()
        wait_for("Klamm has three brokers", lambda: len(self.klamm.metadata().brokers) == 3)
        self.klamm.create(TAKEN_TOPIC, 1, {})
        say(f"Kafka is live, and has compacted {self.gaps_at_start:,} records of profiles away")

    def copy_under_kills(self, kills: int) -> None:
        plan = self.mirror("start", "--from", self.kafka.bootstrap, "--throttle", THROTTLE)
        say(f"the mirror starts with {len(plan['topics'])} topics and {plan['groups']} groups; warnings: {plan['warnings']}")
        chosen = victims(kills, self.rng)
        for index, victim in enumerate(chosen):
            if index == len(chosen) // 2:
                say("a new topic and a new partition at the source; the throttle is lifted")
                self.kafka.create("late", 2, {})
                workload.fill(self.kafka, "late", 100, self.rng)
                self.kafka.grow("audit", 3)
                self.mirror("start", "--from", self.kafka.bootstrap)
            self.wait_for_copies()
            lag = self.status()["lag"]
            time.sleep(self.rng.uniform(0, 1))
            self.kill(victim, f"at a lag of {'unknown size' if lag is None else lag}")
            if victim == "Kafka":
                self.wait_for_counts(self.kafka)
            self.trim_audit()
        self.mirror("start", "--from", self.kafka.bootstrap)

    def diverge(self) -> None:
        """A rewind that no controller sees happen, deletions at the source, and an early consumer."""
        for group in (REWOUND, RETIRED, EARLY):
            wait_for(f"the offset of {group} is copied", partial(self.has_offset, group, 90))
        self.klamm.commit(EARLY, IDLE_PARTITION, 95)
        for broker in self.target.brokers:
            broker.kill()
        self.kafka.commit(REWOUND, IDLE_PARTITION, 10)
        self.kafka.delete_group(RETIRED)
        self.kafka.delete(DELETED_TOPIC)
        for broker in self.target.brokers:
            broker.start()
        self.target.wait_for_listeners()
        wait_for("the rewind is copied", partial(self.has_offset, REWOUND, 10))
        say("while all of Klamm was down, Kafka rewound a group, and deleted a group and a topic")

    def has_offset(self, group: str, offset: int) -> bool:
        return self.klamm.committed(group) == {IDLE_PARTITION: offset}

    def resolve_differences(self) -> None:
        """Both gates must name each difference. All but one are then resolved, and that one is accepted."""
        expected = {f"topic:{DELETED_TOPIC}", f"topic:{TAKEN_TOPIC}", f"group:{RETIRED}", f"group:{EARLY}"}

        def is_refused(gate: str) -> bool:
            done = subprocess.run(self.command(gate, "-o", "json"), env=ENVIRONMENT, capture_output=True, text=True, check=False)
            require(done.returncode == 1, f"{gate} ended with status {done.returncode}: {done.stdout}{done.stderr}")
            return bool(done.stdout) and {each["name"] for each in json.loads(done.stdout)["discrepancies"]} == expected

        for gate in ("verify", "promote"):
            wait_for(f"{gate} names exactly {sorted(expected)}", partial(is_refused, gate))
        self.verdict.append(f"verify and promote refused {', '.join(sorted(expected))}")
        for topic in (DELETED_TOPIC, TAKEN_TOPIC):
            self.klamm.delete(topic)
        self.klamm.commit(EARLY, IDLE_PARTITION, 90)

    def stop_clients(self) -> None:
        """The readers stop first, so that input is left over in each partition."""
        ends = self.kafka.ends(*INPUTS)
        wait_for("the consumers catch up on Kafka", lambda: all(member.has_reached(ends) for member in self.members))
        self.application.stop()
        for member in self.members:
            member.finish()
        self.kafka.wait_for_input(30, *INPUTS)
        for producer in self.producers:
            producer.stop()
        self.kafka.wait_until_decided()
        say("the clients have stopped")

    def verify(self, when: str) -> None:
        found = self.mirror("verify", *ACCEPT)
        require(found["records"] and not found["differences"] and not found["lag"], f"verify {when}: {found}")
        self.verdict.append(f"klamm mirror verify {when}: {found['records']:,} records in {found['partitions']} partitions, no difference")
        say(self.verdict[-1])

    def promote_under_kills(self) -> None:
        """The idle consumers hold the promotion up for two kills. The third comes as soon as a topic has changed its state."""
        with (self.folder / "promote.log").open("w") as log:
            command = self.command("promote", *ACCEPT, "--wait", f"{DEADLINE_S}s")
            promote = self.stack.enter_context(subprocess.Popen(command, env=ENVIRONMENT, stdout=log, stderr=log))
        self.stack.callback(promote.kill)

        def output() -> str:
            return (self.folder / "promote.log").read_text().strip()

        def states(broker: int) -> set[str]:
            """By REST, because the command takes longer to start than topics stay in the state promoting. Empty without a response."""
            has_failed = promote.poll()
            require(not has_failed, f"promote ended with status {promote.returncode}: {output()}")
            command = self.target.brokers[broker - 1].command
            with suppress(OSError):
                status = json.loads(subjects.http_get(f"http://{command[command.index('--http') + 1]}/api/v1/mirrors/default"))
                return {topic["state"] for topic in status["topics"]}
            return set()

        for victim in ("controller", "any"):
            time.sleep(self.rng.uniform(0.5, 3))
            seen = wait_for("the mirror's status", lambda: states(self.controller()))
            require(seen == {"mirroring"} and promote.poll() is None, f"promote did not wait for the groups' members: {output()}")
            self.kill(victim, "while promote waits")
            self.klamm.ends()
        for member in self.members:
            member.worker.stop()
        controller = self.controller()
        seen = wait_for("the promotion begins", lambda: states(controller) - {"mirroring"}, 0.002)
        self.kill("controller", f"with topics {' and '.join(sorted(seen))}", controller)
        self.verdict.append(f"the last kill came when the topics were {' and '.join(sorted(seen))}")
        require(promote.wait(2 * DEADLINE_S) == 0, f"promote ended with status {promote.returncode}: {output()}")
        status = self.status()
        require({each["state"] for each in (status, *status["topics"])} == {"promoted"}, f"not all is promoted: {status}")
        say("all topics are promoted")

    def compare(self) -> None:
        kafka, klamm = self.kafka, self.klamm
        require_equal("end offsets", kafka.ends(), klamm.ends())
        starts = [{each: start for each, start in side.starts().items() if each[0] not in COMPACTED} for side in (kafka, klamm)]
        require_equal("log starts", *starts)
        for group in (*GROUPS, APPLICATION, REWOUND, EARLY):
            require_equal(f"offsets of {group}", kafka.committed_with_metadata(group), klamm.committed_with_metadata(group))
        trimmed = sum(start > 0 for start in starts[0].values())
        require(trimmed and (REPARTITION, 0) in starts[0], "the source has no log that starts above zero, or no repartition topic")
        self.verdict.append(f"ends, starts ({trimmed} above zero) and the offsets of {len(GROUPS) + 3} groups are equal")
        read = {isolation: (kafka.read(isolation), klamm.read(isolation)) for isolation in ("read_uncommitted", "read_committed")}
        self.verdict += [checks.equal_logs(isolation, *logs) for isolation, logs in read.items()]
        everything, committed = (logs[1] for logs in read.values())
        require(checks.size(everything, "lines") > checks.size(committed, "lines"), "no aborted record was copied")
        gaps = [self.compacted_away(side) for side in (kafka, klamm)]
        require(gaps[0] > self.gaps_at_start, "Kafka did not compact while it was mirrored")
        self.verdict.append(f"compacted topics end in the same state; of profiles, Kafka dropped {gaps[0]:,} records and Klamm {gaps[1]:,}")
        left = checks.words(committed).total() - checks.size(committed, "counts")
        require(left > 0, "the application left no input")
        self.verdict.append(f"left over for the application: {left:,} words")
        say("both sides are equal")

    def go_on(self) -> None:
        """Kafka is gone from here on."""
        self.mirror("stop")
        self.source.brokers[0].kill()
        on_kafka, acknowledged = self.members, len(self.ledger.acknowledged)
        self.start_clients(self.klamm)
        self.wait_for_counts(self.klamm)
        self.klamm.wait_for_input(60, *INPUTS)
        for producer in self.producers:
            producer.stop()
        self.wait_for_readers()
        self.application.stop()
        for member in self.members:
            member.worker.stop()
        self.target.check()
        committed = self.klamm.read("read_committed", *INPUTS, "counts")
        self.verdict.append(f"acknowledged by Klamm after the promotion: {len(self.ledger.acknowledged) - acknowledged:,} records")
        self.verdict += [checks.kept_promises(self.ledger, committed), checks.counted_once(committed)]
        for before, after in zip(on_kafka, self.members, strict=True):
            self.verdict.append(checks.went_on(before.group, before.delivered, after.delivered, committed))

    def wait_for_readers(self) -> None:
        """Waits until the consumers and both stages of the application have committed all their input."""

        def last_offsets(*topics: str) -> dict[tuple[str, int], int]:
            self.klamm.wait_until_decided(*topics)
            return {partition: max(log, default=-1) for partition, log in self.klamm.read("read_committed", *topics).items()}

        def has_committed(topic: str) -> bool:
            offsets = self.klamm.committed(APPLICATION)
            return all(offsets.get(partition, 0) > last for partition, last in last_offsets(topic).items())

        for topic in ("lines", REPARTITION):
            wait_for(f"the application has read {topic}", partial(has_committed, topic), 1)
        self.klamm.wait_until_decided("counts")
        last = last_offsets("orders", "payments")
        wait_for("the consumers catch up on Klamm", lambda: all(member.has_reached(last) for member in self.members))

    def run(self, kills: int) -> list[str]:
        self.prepare()
        self.copy_under_kills(kills)
        self.stop_clients()
        self.diverge()
        self.resolve_differences()
        self.mirror("status", "--wait", f"{DEADLINE_S}s")
        self.verify("before the promotion")
        self.promote_under_kills()
        self.verify("after the promotion")
        self.compare()
        self.go_on()
        victims = ", ".join(f"{count} of {name}" for name, count in sorted(self.kills.items()))
        return [f"{self.kills.total()} kills: {victims}", *self.verdict]


def main() -> int:
    parser = argparse.ArgumentParser("testing/migration/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--seed", type=int, default=1, metavar="N", help="(default: %(default)s)")
    add("--kills", type=int, default=20, metavar="N", help=f"the last {KILLS_IN_PROMOTE} are during the promotion (default: %(default)s)")
    add("--folder", type=Path, metavar="DIR", help="where data and logs go (default: $TMPDIR)")
    arguments = parser.parse_args()
    if arguments.kills < 5:
        parser.error("--kills must be at least 5")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder = Path(tempfile.mkdtemp(prefix="klamm-migration-", dir=arguments.folder)).resolve()
    try:
        binary = tools.executable(Path(named)) if (named := os.environ.get("KLAMM_BIN")) else tools.klamm(build=True)
        with ExitStack() as stack:
            verdict = Migration(stack, binary, folder, arguments.seed).run(arguments.kills)
    except (Failure, BenchError, OSError, subprocess.TimeoutExpired, KeyboardInterrupt) as error:
        say(f"FAILED, with seed {arguments.seed}: {str(error) or 'interrupted'}\nThe logs are in {folder}")
        return 1
    shutil.rmtree(folder)
    say("\n- ".join([f"PASSED, with seed {arguments.seed}", *verdict]))
    return 0


if __name__ == "__main__":
    sys.exit(main())
