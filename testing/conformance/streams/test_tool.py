"""kafka-streams-groups.sh."""

import json
import re
import subprocess
from pathlib import Path

import pytest
from clusters import numbered
from klamm_harness import eventually


@pytest.fixture(scope="module")
def tools(target):
    command = [Path(__file__).parent.parent / "client", "java-tools", target.address]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield process
        process.kill()


@pytest.fixture
def tool(tools, group):
    """Runs the tool, and returns its lines with single spaces. G stands for the group's id, in both directions."""

    def run(arguments):
        command = {"do": "tool", "tool": "streams-groups", "args": arguments.replace("G", group.id).split()}
        print(json.dumps(command), file=tools.stdin, flush=True)
        output = json.loads(tools.stdout.readline())["out"]
        return [" ".join(line.split()) for line in output.replace(group.id, "G").splitlines() if line.strip()]

    return run


@pytest.fixture
def member(target, group):
    """The only member of a stateful group. It has committed 3 of the 10 records of partition 0."""
    group.make_stateful()
    for topic in [group.repartition, group.changelog]:
        target.create(topic, 4)
    target.produce(group.source, numbered(10))
    member = group.join("a")
    assert group.commit("a", member.epoch, offset=3) == 0
    return member


def test_list_and_describe(target, group, member, tool):
    assert "G Stable" in tool("--list --state Stable")
    assert "G Stable" not in tool("--list --state Empty")
    _, state = tool("--describe --group G --state --verbose")
    assert re.fullmatch(rf"G {target.coordinator(group.id)} \(\d\) sticky Stable 2 2 1", state)
    tasks = "ACTIVE: 0:[0,1,2,3]; 1:[0,1,2,3];"
    assert tool("--describe --group G --members --verbose")[1:] == [f"G 2 0 a streams 2 a streams-tests {tasks} TARGET-{tasks}"]
    idle = [f"G {topic} {partition} - - 0 0" for topic in ["G-in", "G-r-repartition"] for partition in range(4)]
    assert sorted(tool("--describe --group G --verbose")[1:]) == ["G G-in 0 3 - 10 7", *idle[1:]]
    assert tool("--describe --group G --topology") == ["Error: No topology description is stored for streams group 'G'."]
    member.leave()
    assert tool("--describe --group G --state")[0] == "Error: Streams group 'G' has no active members."


def test_reset_offsets(group, member, tool):
    reset = "--reset-offsets --group G --all-input-topics --to-latest --execute"
    assert tool(reset)[0] == "Error: Assignments can only be reset if the group 'G' is inactive, but the current state is Stable."
    member.leave()
    assert tool("--reset-offsets --group G --input-topic G-in:0 --shift-by 2 --dry-run")[1:] == ["G G-in 0 5"]
    assert group.offsets() == {(group.source, 0): 3}
    assert tool(reset)[1:] == ["G G-in 0 10"]
    assert (group.offsets(), group.state()) == ({(group.source, 0): 10}, "Empty")


def test_delete_offsets(group, member, tool):
    assert "GroupSubscribedToTopicException" in tool("--delete-offsets --group G --input-topic G-in")[-1]
    member.leave()
    assert tool("--delete-offsets --group G --all-input-topics")[2:] == ["G-in 0 Successful"]
    assert group.offsets() == {}


def test_delete_with_internal_topics(target, group, member, tool):
    assert "GroupNotEmptyException" in tool("--delete --group G")[-1]
    member.leave()
    assert tool("--delete --group G --delete-all-internal-topics")[0] == "Deletion of requested streams groups ('G') was successful."
    eventually(lambda: [target.partitions(each) for each in [group.source, group.repartition, group.changelog]], [4, 0, 0])
    assert "GroupIdNotFoundException" in tool("--describe --group G")[0]
