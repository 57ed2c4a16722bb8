"""For each interface: a sample, edits of it that break users with the message that names the break, and edits that only add."""

import json
from collections.abc import Callable

import help_text
import openapi
import proto
import pytest
import shapes
import typescript
from snapshot import Snapshot, breaks, dump, load

HELP = """Usage: klamm [OPTIONS] --class <CLASS> <TOPIC> [FILE]...

Commands:
  list  List topics

Arguments:
  <TOPIC>    The topic
  [FILE]...  Files

Options:
  -p, --partitions <N>  How many; see
                        --class
      --class <CLASS>   Where [possible values: disk,
                        memory]
      --force           Do not ask
  -s, --server [<URL>]  A server
  -o, --output <OUTPUT>
          Possible values:
          - table: Columns
          - json:  JSON
"""

KEYS = """
Configuration keys

  node.id  [empty]  KLAMM_NODE_ID
      This broker's id.
      a whole number from 0 to 9223372036854775807, or empty

  mechanisms  [PLAIN]
  KLAMM_MECHANISMS
      How clients log in.
      some of PLAIN, OAUTHBEARER, with commas between

  listener.name.NAME.KEY  KLAMM_LISTENER_NAME_…
      One of these keys for one listener:
      ssl.key.location
"""

LISTING = '[{"topic": "a", "end": 1, "rack": null, "isr": [1]}, {"topic": "b", "end": 2, "rack": null, "isr": []}]'

METRICS = """# TYPE reads counter
reads_total{store="s3",result="hit"} 1
# TYPE open gauge
open 2
"""

OPENAPI = """{"paths": {"/topics": {"post": {"operationId": "create",
  "parameters": [{"name": "limit", "in": "query", "required": false, "schema": {"type": "integer", "maximum": 1000}}],
  "requestBody": {"content": {"json": {"schema": {"$ref": "#/components/schemas/New"}}}},
  "responses": {"201": {"content": {"json": {"schema": {"$ref": "#/components/schemas/Topic"}}}}}}}},
"components": {"schemas": {
  "New": {"type": "object", "required": ["name"], "properties": {"name": {"type": "string"}, "count": {"type": ["integer", "null"]},
    "to": {"oneOf": [{"type": "string", "enum": ["begin", "end"]}, {"type": "object", "required": ["time"]}]}}},
  "Topic": {"type": "object", "required": ["id"], "properties": {"id": {"type": "integer", "format": "int32"},
    "forks": {"type": "array", "items": {"$ref": "#/components/schemas/Topic"}}}}}}}"""

PROTO = """syntax = "proto3"; package klamm.v1;
service Broker { rpc Consume(Request) returns (stream Request); }
message Request {
  string topic = 1; // its name
  oneof start { bool earliest = 2; }
  map<string, string> configs = 3;
  enum Kind { PLAIN = 0; }
}"""

WEB = """export interface Options { table?: string; }
export interface Result { columns: { name: string }[]; }
export class Db {
  static open(name?: string): Promise<Db>;
  /** Adds rows. */
  insert(rows: object[] | string, options?: Options): Promise<Result>;
}"""


def flags(text: str) -> Snapshot:
    return help_text.commands(lambda path: "Usage: klamm list\n" if path else text)


def keys(text: str) -> Snapshot:
    return help_text.keys_and_variables(text)[0]


def variables(text: str) -> Snapshot:
    return help_text.keys_and_variables(text)[1]


def listing(text: str) -> Snapshot:
    snapshot = Snapshot()
    shapes.add_json(snapshot, "$", json.loads(text))
    return snapshot


def routes(text: str) -> Snapshot:
    return openapi.routes(json.loads(text))


BODY, ANSWER = "POST /topics body json $", "POST /topics 201 json $"
# The text to replace, its replacement, and one of the messages; None if users notice nothing.
Edit = tuple[str, str, str | None]
SAMPLES: dict[Callable[[str], Snapshot], tuple[str, list[Edit]]] = {
    flags: (HELP, [
        ("  list  List", "  show  List", "klamm list: removed"),
        ("      --force           Do not ask\n", "", "klamm --force: removed"),
        ("-p, --partitions", "    --partitions", "klamm -p: removed"),
        ("-p, --partitions <N>", "    --partitions <N>  x\n  -p, --port <N>", "klamm -p: accepted --partitions, now --port"),
        ("--force    ", "--force <X>", "klamm --force: accepted no value, now one value"),
        ("[<URL>]", "<URL>", "klamm --server: accepted no value or one value, now one value"),
        ("disk,\n                        memory]", "disk]", "klamm --class = memory: removed"),
        ("          - json:  JSON\n", "", "klamm --output = json: removed"),
        ("A server", "[possible values: a]", "klamm --server is one of its listed values: newly required"),
        ("[OPTIONS]", "[OPTIONS] --partitions <N>", "klamm --partitions: newly required"),
        ("[OPTIONS]", "[OPTIONS] <--force|--server>", "klamm with one of a group of arguments: newly required"),
        ("  [FILE]...  Files", "  <FILE>...  Files", "klamm argument 2: newly required"),
        ("  [FILE]...  Files", "  [FILE]  Files", "klamm argument 2: accepted one value or several values, now one value"),
        ("      --force ", "      --quiet  Say less\n  -f, --force ", None),
        ("memory]", "memory, tape]", None),
        (" --class <CLASS> <TOPIC>", " <TOPIC>", None),
        ("The topic", "Another description", None),
    ]),
    keys: (KEYS, [
        ("  node.id  ", "  broker.id  ", "node.id: removed"),
        ("a whole number", "bytes", "node.id: accepted a whole number or empty, now bytes or empty"),
        (", or empty", "", "node.id: accepted a whole number or empty, now a whole number"),
        ("5807", "5806", "node.id: accepted 0 to 9223372036854775807, now 0 to 9223372036854775806"),
        ("PLAIN, OAUTHBEARER", "PLAIN", "mechanisms: accepted OAUTHBEARER or PLAIN or a list, now PLAIN or a list"),
        ("ssl.key.location", "ssl.key", "listener.name.NAME.ssl.key.location: removed"),
        ("from 0", "from -1", None),
        ("some of PLAIN, OAUTHBEARER, with commas between", "a comma-separated list of PLAIN, GSSAPI, OAUTHBEARER", None),
    ]),
    variables: (KEYS, [
        ("KLAMM_MECHANISMS", "KLAMM_SASL", "KLAMM_MECHANISMS: removed"),
        ("  node.id  ", "  broker.id  ", "KLAMM_NODE_ID: accepted node.id, now broker.id"),
    ]),
    listing: (LISTING, [
        ('"end"', '"last"', "$[].end: removed"),
        ('"end": 1', '"end": "1"', "$[].end: was integer, now integer or string"),
        ('"end": 1', '"end": 1.0', "$[].end: was integer, now integer or number"),
        ('"topic": "a"', '"topic": null', "$[].topic: was string, now null or string"),
        ("[1]", '["1"]', "$[].isr[]: was integer, now string"),
        (LISTING, f'{{"topics": {LISTING}}}', "$: was array, now object"),
        ('"rack": null', '"rack": "east", "leader": 1', None),
    ]),
    shapes.metrics: (METRICS, [
        ("open", "open_files", "open: removed"),
        ("gauge", "counter", "open (family): was gauge, now counter"),
        ("reads_total", "reads", "reads_total: removed"),
        ('store="s3",', "", "reads_total{store}: removed"),
        ('"hit"', '"found"', 'reads_total{result="hit"}: removed'),
        ('store="s3"', 'store="gs",shard="1"', None),
    ]),
    routes: (OPENAPI, [
        ('"/topics"', '"/subjects"', "POST /topics: removed"),
        ('"post"', '"put"', "POST /topics: removed"),
        ('"create"', '"make"', "POST /topics operationId: was create, now make"),
        ('"201"', '"200"', "POST /topics 201: removed"),
        ('"limit"', '"max"', "POST /topics query limit: removed"),
        ('"required": false', '"required": true', "POST /topics query limit: newly required"),
        ('"parameters": [', '"parameters": [{"name": "a", "in": "header", "required": true}, ', "POST /topics header a: newly required"),
        ('"maximum": 1000', '"maximum": 10', "POST /topics query limit: accepted -inf to 1000, now -inf to 10"),
        ('"requestBody": {', '"requestBody": {"required": true, ', "POST /topics body: newly required"),
        ('["name"]', '["name", "count"]', f"{BODY}.count: newly required"),
        ('["integer", "null"]', '"integer"', f"{BODY}.count: accepted integer or null, now integer"),
        ('{"type": "string"}', '{"type": "string", "maxLength": 9}', f"{BODY}.name has maxLength 9: newly required"),
        ('["begin", "end"]', '["begin"]', f"{BODY}.to = end: removed"),
        ('["time"]', '["time", "zone"]', f"{BODY}.to(time): removed"),
        ('"int32"', '"int64"', f"{ANSWER}.id: was integer(int32), now integer(int64)"),
        ('["id"]', "[]", f"{ANSWER}.id is always present: removed"),
        ("New", "NewTopic", "schema New: removed"),
        ('["id"]', '["id", "forks"]', None),
        ('["name"]', "[]", None),
        ('"count": {', '"more": {"type": "object", "required": ["key"]}, "count": {', None),
        ('"oneOf": [', '"oneOf": [{"type": "object", "required": ["offset"]}, ', None),
        ('"paths": {', '"paths": {"/a": {"get": {"parameters": [{"name": "a", "in": "query", "required": true}]}}, ', None),
    ]),
    proto.definitions: (PROTO, [
        ("topic = 1", "topic = 4", "Request.topic: was string = 1, now string = 4"),
        ("topic = 1", "name = 1", "Request.topic: removed"),
        ("string topic", "bytes topic", "Request.topic: was string = 1, now bytes = 1"),
        ("string topic", "repeated string topic", "Request.topic: was string = 1, now repeated string = 1"),
        ("oneof start { bool earliest = 2; }", "bool earliest = 2;", "Request.earliest: was bool = 2 in oneof start, now bool = 2"),
        ("string, string", "string, bytes", "Request.configs: was map<string, string> = 3, now map<string, bytes> = 3"),
        ("PLAIN = 0", "PLAIN = 1", "Request.Kind.PLAIN: was = 0, now = 1"),
        ("stream ", "", "Broker.Consume: was (Request) returns (stream Request), now (Request) returns (Request)"),
        ("klamm.v1", "klamm.v2", "package: was klamm.v1, now klamm.v2"),
        ("string topic = 1;", "string topic = 1 [deprecated = true]; int32 more = 9;", None),
    ]),
    typescript.declarations: (WEB, [
        ("class Db", "class Database", "Db: removed"),
        ("static open", "open", "Db.static open: removed"),
        ("Promise<Db>", "Db", "Db.static open result: was Promise<Db>, now Db"),
        ("name?: string)", "name: string)", "Db.static open parameter 1: newly required"),
        ("object[] | string", "object[]", "Db.insert parameter 1: accepted object[] or string, now object[]"),
        ("table?: string;", "table?: string; broker: string;", "Options.broker: newly required"),
        ("{ name: string }", "{ name: number }", "Result.columns.name: was string, now number"),
        ("columns:", "columns?:", "Result.columns is always present: removed"),
        ("name?: string)", "name?: string | URL, mode?: number)", None),
        ("{ name: string }", "{ name: string; type: string }", None),
        ("table?: string;", "table?: string; broker?: string;", None),
    ]),
}  # fmt: skip


@pytest.mark.parametrize(("read", "old", "new", "message"), [(read, *edit) for read, (_, edits) in SAMPLES.items() for edit in edits])
def test_edit(read: Callable[[str], Snapshot], old: str, new: str, message: str | None) -> None:
    sample = SAMPLES[read][0]
    assert old in sample
    released = load(dump(read(sample)))
    assert breaks(released, read(sample)) == []
    found = breaks(released, read(sample.replace(old, new)))
    assert message in found if message else found == []


def test_damaged_snapshot_is_refused() -> None:
    with pytest.raises(ValueError, match="not a line of a snapshot"):
        load("klamm topic input\n")
