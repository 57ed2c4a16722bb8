"""Runs scripts/*.txt. After "> " comes a statement, and below it its rows as CSV, or "! " and a part of its error, or "~ " and a part of its rows."""

import pathlib, re

import pytest
from harness import Refused


@pytest.mark.parametrize("script", sorted((pathlib.Path(__file__).parent / "scripts").iterdir()), ids=lambda path: path.stem)
def test_script(broker, script):
    wrong = []
    for block in re.split(r"^> ", script.read_text(), flags=re.M)[1:]:
        sql, *lines = (line for line in block.splitlines() if line and not line.startswith("#"))
        expected = "\n".join(lines)
        try:
            kind, found = "~ ", "\n".join(broker.post(sql, format="csv").read().decode().splitlines()[1:])
        except Refused as error:
            kind, found = "! ", str(error)
        if found != expected and not (expected.startswith(kind) and expected[2:] in found):
            wrong.append(f"> {sql}\n{found}")
    if wrong:
        pytest.fail("\n".join(wrong), pytrace=False)
