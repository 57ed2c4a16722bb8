"""For each interface: a sample, edits of it that break users with the message that names the break, and edits that only add."""

import json
from collections.abc import Callable

import crds
import dev_controls
import go_api
import helm
import help_text
import java_api
import openapi
import proto
import pytest
import python_api
import shapes
import typescript
from optional import without_optional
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

NODE = """export type Config = string | number;
export interface Options { topics?: readonly string[]; }
export class ControlError extends Error { readonly status: number; }
export function start(options?: Options, config?: Config): Promise<void>;"""

CRD = """spec:
  group: klamm.io
  names: {kind: Topic, plural: topics, singular: topic, shortNames: [kt]}
  scope: Namespaced
  versions:
  - name: v1
    served: true
    subresources: {status: {}}
    additionalPrinterColumns: [{name: Ready, type: string}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [cluster]
            x-kubernetes-validations: [{rule: self.cluster == oldSelf.cluster, message: it is fixed}]
            properties:
              cluster: {type: string, maxLength: 40}
              partitions: {type: integer, maximum: 100, nullable: true}
              deletion: {type: string, enum: [Keep, Delete], default: Keep}
              config: {type: object, additionalProperties: {x-kubernetes-int-or-string: true}}
          status: {type: object, properties: {ready: {type: boolean}}}
"""

# values.yaml, the templates, and values.schema.json.
FIRST_CHART = """replicas: 3
disk: { size: 20Gi }
resources: { limits: { memory: 1Gi } }
=== {{ .Values.disk.size }} ==="""
CHART = """{} ===
{{- define "klamm.forms" -}}
replicas: any
tls: { secret: a string }
env: a list of maps
antiAffinity: required, preferred or none
{{- end -}}
=== {"type": "object", "properties": {"replicas": {"type": ["integer", "string"], "minimum": 0}}}"""

PYTHON = """
__all__ = ["Cluster", "Fault", "StartError"]
Config = dict[str, str]
class StartError(Exception): ...
@dataclass(frozen=True)
class Fault:
    hits: int
class Cluster:
    def __init__(self, *, brokers: int = 1, config: Config | None = None) -> None:
        self.bootstrap: str = start()
        self._process = None
    def move(self, topic: str, partition: int = 0) -> int: ...
    def _call(self): ...
@pytest.fixture
def klamm(request) -> Iterator[Cluster]: ...
def pytest_configure(config):
    config.addinivalue_line("markers", "klamm(brokers): options")
"""

GO = """package klammtest
const AllBrokers = 0
type Options struct { Brokers int; Topics []string; hidden bool }
type Cluster struct{}
type process struct{}
func New(options Options) (*Cluster, error) { return nil, nil }
func (c *Cluster) Move(topic string, from, to int) error { return nil }
func (p *process) Stop() {}
"""

JAVA = """package klamm.testing;
public class Cluster implements AutoCloseable {
    public record Broker(int id) {}
    public enum State { RUNNING, STOPPED }
    @Target({ElementType.TYPE, ElementType.METHOD})
    public @interface With { int brokers() default 1; }
    public static Cluster start(String... topics) { return null; }
    public int drop(int broker) { return 0; }
    void internal() {}
}
"""

DEV = """[{"bootstrap": "a:1", "pid": 7}, [["POST /faults", {"api": "Fetch"}, 200, {"id": 1}]]]"""


def chart(text: str) -> Snapshot:
    return helm.values(*(part.strip() for part in text.split("===")))


def first_chart(text: str) -> Snapshot:
    return chart(text)


def node(text: str) -> Snapshot:
    return typescript.declarations(text)


def controls(text: str) -> Snapshot:
    return dev_controls.promises(*json.loads(text))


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
SPEC, CLUSTER = "klamm.io/v1 Topic $.spec", "klamm.testing.Cluster"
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
    node: (NODE, [
        ("function start", "function launch", "module.start: removed"),
        ("string | number", "string", "Config: accepted number or string, now string"),
        ("readonly string[]", "string[]", "Options.topics: accepted readonly string[], now string[]"),
        (" extends Error", "", "ControlError: was class extends Error, now class"),
        ("string | number", "string | number | boolean", None),
    ]),
    crds.definitions: (CRD, [
        ("name: v1", "name: v2", "klamm.io/v1 Topic: removed"),
        ("served: true", "served: false", "klamm.io/v1 Topic: removed"),
        ("Namespaced", "Cluster", "klamm.io/v1 Topic: accepted Namespaced, now Cluster"),
        ("[kt]", "[]", "klamm.io/v1 Topic as kt: removed"),
        ("{status: {}}", "{}", "klamm.io/v1 Topic subresource status: removed"),
        ("name: Ready", "name: State", "klamm.io/v1 Topic column Ready: removed"),
        ("partitions:", "count:", f"{SPEC}.partitions: removed"),
        (", nullable: true", "", f"{SPEC}.partitions: accepted integer or null, now integer"),
        ("maximum: 100", "maximum: 10", f"{SPEC}.partitions: accepted -inf to 100, now -inf to 10"),
        ("maxLength: 40", "maxLength: 20", f"{SPEC}.cluster length: accepted 0 to 40, now 0 to 20"),
        ("x-kubernetes-int-or-string: true", "type: string", f"{SPEC}.config.*: accepted integer or string, now string"),
        ("[Keep, Delete]", "[Keep]", f"{SPEC}.deletion = Delete: removed"),
        ("default: Keep", "default: Delete", f"{SPEC}.deletion default: was 'Keep', now 'Delete'"),
        ("[cluster]", "[cluster, partitions]", f"{SPEC}.partitions: newly required"),
        ("fixed}", "fixed}, {rule: has(self.config)}", f"{SPEC} has the rule has(self.config): newly required"),
        ("fixed}", "fixed}, {rule: '!has(self.config) || false'}", f"{SPEC} has the rule !has(self.config) || false: newly required"),
        ("fixed}", "fixed}, {rule: '!has(self.tier) || false'}", None),
        ("type: boolean", "type: string", "klamm.io/v1 Topic $.status.ready: was boolean, now string"),
        ("maxLength: 40", "maxLength: 63", None),
        ("[Keep, Delete]", "[Keep, Delete, Orphan]", None),
        ("it is fixed", "it can't change", None),
        ("              config:", "              tier: {type: object, required: [size]}\n              config:", None),
    ]),
    first_chart: (FIRST_CHART, [
        ("size: 20Gi", "bytes: 20Gi", "disk.size: removed"),
        ("replicas: 3", "replicas: [3]", "replicas: accepted integer, now array"),
        ("memory: 1Gi", "cpu: 1", None),
    ]),
    chart: (CHART, [
        ("secret: a string", "name: a string", "tls.secret: removed"),
        ("secret: a string", "secret: a map", "tls.secret: accepted string, now object"),
        ("replicas: any", "replicas: a string", "replicas: accepted any, now string"),
        ("of maps", "of maps with a name", "env is a list of maps with a name: newly required"),
        ("required, preferred", "required", "antiAffinity: accepted none or preferred or required, now none or required"),
        ('["integer", "string"]', '"integer"', "schema $.replicas: accepted integer or string, now integer"),
        ('"minimum": 0', '"minimum": 3', "schema $.replicas: accepted 0 to inf, now 3 to inf"),
        ('"object", ', '"object", "required": ["tls"], ', "schema $.tls: newly required"),
        ('"properties": {', '"properties": {"env": {"maxItems": 1}, ', "schema $.env has maxItems 1: newly required"),
        ("secret: a string", "secret: any, key: a string", None),
        ('"replicas": {"type": ["integer", "string"], "minimum": 0}', "", None),
    ]),
    python_api.declarations: (PYTHON, [
        ('"Fault", ', "", "Fault: removed"),
        ("(Exception)", "", "StartError extends Exception: removed"),
        ("hits: int", "hits: str", "Fault.hits: was int, now str"),
        ("hits: int", "hits: int\n    api: str", "Fault(api): newly required"),
        ("brokers: int = 1", "count: int = 1", "Cluster(brokers): removed"),
        ("brokers: int = 1", "brokers: int", "Cluster(brokers): newly required"),
        ("dict[str, str]", "list[str]", "Cluster(config): accepted None or dict[str, str], now None or list[str]"),
        ("self.bootstrap", "self.servers", "Cluster.bootstrap: removed"),
        ("def move", "def _move", "Cluster.move: removed"),
        ("topic: str, ", "topic: str, *, ", "Cluster.move parameter 2: removed"),
        ("-> int", "-> int | None", "Cluster.move result: was int, now None or int"),
        ("@pytest.fixture\n", "", "pytest fixture klamm: removed"),
        ('"klamm(', '"kafka(', "pytest marker klamm: removed"),
        ("partition: int = 0", "partition: int | None = 0, wait: bool = True", None),
        ("def _call", "def _send", None),
        ("self._process", "self._child", None),
    ]),
    go_api.declarations: (GO, [
        ("package klammtest", "package klamm", "package klammtest: removed"),
        ("const All", "var All", "AllBrokers: was const, now var"),
        ("Brokers int", "Count int", "Options.Brokers: removed"),
        ("[]string", "string", "Options.Topics: was []string, now string"),
        ("func New", "func open", "New: removed"),
        ("(*Cluster, error)", "*Cluster", "New: was func(Options) (*Cluster, error), now func(Options) (*Cluster)"),
        ("from, to int", "to int", "(*Cluster).Move: was func(string, int, int) (error), now func(string, int) (error)"),
        ("from, to int", "source int, target int", None),
        ("hidden bool", "Binary string", None),
        ("Stop()", "Kill()", None),
    ]),
    java_api.declarations: (JAVA, [
        ("klamm.testing", "klamm.junit", f"{CLUSTER}: removed"),
        (" implements AutoCloseable", "", f"{CLUSTER} is a AutoCloseable: removed"),
        ("public class", "public final class", f"{CLUSTER} is not extended: newly required"),
        ("(int id)", "(int id, String rack)", f"new {CLUSTER}.Broker(int): removed"),
        (", STOPPED", "", f"{CLUSTER}.State.STOPPED: removed"),
        (", ElementType.METHOD", "", f"{CLUSTER}.With has ElementType.METHOD: removed"),
        (" default 1", "", f"{CLUSTER}.With.brokers: newly required"),
        ("int brokers", "long brokers", f"{CLUSTER}.With.brokers: accepted int, now long"),
        ("String...", "String[]", f"{CLUSTER}.start(String...): removed"),
        ("public static", "public", f"{CLUSTER}.start(String...): was static Cluster, now Cluster"),
        ("public int drop", "int drop", f"{CLUSTER}.drop(int): removed"),
        ("int broker)", "int broker) throws IOException", f"{CLUSTER}.drop(int): was int, now int throws IOException"),
        ("int broker)", "int id)", None),
        ("void internal() {}", "public int drop() { return 0; }", None),
        ("default 1;", "default 1; boolean shared() default false;", None),
    ]),
    controls: (DEV, [
        ('"bootstrap"', '"servers"', "ready line: $.bootstrap: removed"),
        ('"pid": 7', '"pid": "7"', "ready line: $.pid: was integer, now string"),
        ('200, {"id": 1}', '400, {"error": "unknown field"}', 'POST /faults {"api": "Fetch"}: was status 200, now status 400'),
        ('"id": 1', '"id": "1"', "POST /faults 200: $.id: was integer, now string"),
        ('"pid": 7', '"pid": 7, "grpc": null', None),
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


def test_default_binary_is_exempt_from_sql_only() -> None:
    optional = ["klamm sql", "klamm sql --db", "klamm --postgres", "klamm serve --postgres"]
    others = ["klamm restore --without-sql", "klamm serve", "klamm serve --postgres-url", "klamm sqlite"]
    released = Snapshot(inputs={subject: set() for subject in optional + others})
    assert breaks(without_optional("flags", released), Snapshot()) == sorted(f"{subject}: removed" for subject in others)


def test_damaged_snapshot_is_refused() -> None:
    with pytest.raises(ValueError, match="not a line of a snapshot"):
        load("klamm topic input\n")
