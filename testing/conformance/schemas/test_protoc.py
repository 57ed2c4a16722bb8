"""Compares the registry with protoc and Protobuf's Python library, on generated files. PROTO_SEEDS=FIRST:END selects more of them."""

import base64
import json
import os
import pathlib
import random
import re
import tempfile

import grpc_tools
import proto_files
import pytest
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, text_format
from google.protobuf.descriptor import FieldDescriptor
from grpc_tools import protoc

SEEDS = range(*map(int, os.environ.get("PROTO_SEEDS", "0:12").split(":")))
INCLUDE = pathlib.Path(grpc_tools.__file__).parent / "_proto"
TYPE_NAMES = {number: name.removeprefix("TYPE_").lower() for name, number in descriptor_pb2.FieldDescriptorProto.Type.items()}
# The registry deliberately accepts what protoc refuses with these messages; ADR 0058 lists the classes.
TOLERATED = re.compile(
    r"Option .* unknown\. Ensure that|should (be|begin|not)|is resolved to|overlaps with|[Rr]ange end number must be greater"
    r"|is reserved multiple times|has already been used|not an open enum|only be specified for repeated primitive|has no aliases"
    r"|declares support for enum aliases|was already set|has been removed|not visible|Extensions in proto3|ranges are not allowed"
    r"|Unknown enumeration value|conflicts with|json_name is not allowed on extension|\[packed = true\]|Enum value in map"
)


def run_protoc(folder, name):
    """Returns the descriptors of a file and its imports, or else protoc's errors."""
    with tempfile.TemporaryFile("w+", errors="replace") as errors:
        stderr = os.dup(2)
        os.dup2(errors.fileno(), 2)
        status = protoc.main(["protoc", f"-I{folder}", f"-I{INCLUDE}", "--include_imports", "--retain_options", f"-o{folder}/set", name])
        os.dup2(stderr, 2)
        os.close(stderr)
        errors.seek(0)
        if status:
            return None, [line for line in errors.read().splitlines() if "warning:" not in line and not line.startswith(("W0", "WARN"))]
    return descriptor_pb2.FileDescriptorSet.FromString((folder / "set").read_bytes()).file, []


class Registry:
    """Registers files, and converts records, over HTTP."""

    def __init__(self, broker, prefix):
        self.first_texts = {}
        self.broker, self.prefix, self.records = broker, prefix, 0
        self.call("POST", "/api/v1/topics", {"name": prefix, "partitions": 1})

    def call(self, method, path, body=None):
        status, response = self.broker.request(method, path, body)
        assert status < 300, response
        return response

    def register(self, subject, text, imports):
        """Returns the schema's id, or an error. Each import is the subject of that name."""
        references = [{"name": name, "subject": f"{self.prefix}.{name}", "version": 1} for name in imports]
        body = {"schemaType": "PROTOBUF", "schema": text, "references": references}
        _, response = self.broker.request("POST", f"/subjects/{self.prefix}.{subject}/versions", body)
        return response.get("id"), response.get("message")

    def schema(self, subject, form=""):
        return self.call("GET", f"/subjects/{self.prefix}.{subject}/versions/1{form and '?format='}{form}")["schema"]

    def append(self, body, route):
        self.call("POST", f"/api/v1/topics/{self.prefix}/records", body)
        self.records += 1
        return self.call("GET", f"/api/v1/topics/{self.prefix}/partitions/0/records{route}offset={self.records - 1}")["records"][0]

    def decode(self, schema_id, body):
        framed = base64.b64encode(b"\0" + schema_id.to_bytes(4, "big") + body).decode()
        record = self.append({"records": [{"value_base64": framed}]}, "/decoded?")
        assert "value_error" not in record, record
        return record["value"]

    def encode(self, subject, message, value):
        encode = {"value": {"subject": f"{self.prefix}.{subject}", "message": message}}
        record = self.append({"encode": encode, "records": [{"value": value}]}, "?")
        return (base64.b64decode(record["value_base64"]) if "value_base64" in record else record["value"].encode())[5:]


def comparable(pool, encoded):
    """Prints a descriptor with its custom options, without its name, and with each default of a float as the number that it means."""
    file = message_factory.GetMessageClass(pool.FindMessageTypeByName("google.protobuf.FileDescriptorProto")).FromString(encoded)
    file.ClearField("name")
    scopes = [file]
    for scope in scopes:
        scopes += scope.message_type if scope is file else scope.nested_type
        for field in [*scope.extension, *getattr(scope, "field", [])]:
            if field.HasField("default_value") and TYPE_NAMES[field.type] in ("float", "double"):
                field.default_value = f"{float(field.default_value):.{6 if TYPE_NAMES[field.type] == 'float' else 17}g}"
            if field.HasField("default_value") and TYPE_NAMES[field.type] == "bytes":
                field.default_value = field.default_value.encode().decode("unicode_escape").encode("latin-1").hex()
    return re.sub(r"\n *options \{\n *\}", "", text_format.MessageToString(file, descriptor_pool=pool))


def scalar(field, rng):
    kind = TYPE_NAMES[field.type]
    if kind in proto_files.INTEGERS:
        return rng.choice([*proto_files.INTEGERS[kind], 0, 0, 7])
    if kind == "enum":
        return rng.choice([value.number for value in field.enum_type.values] + ([] if field.enum_type.is_closed else [77]))
    return rng.choice({"bool": [True, False], "string": ["", 'é"\n'], "bytes": [b"", b"\xff\0"]}.get(kind, [0.0, -1.5, float("inf")]))


def fill(message, rng, depth=0):
    """Sets all required fields and some others. Well-known types stay empty, because their JSON forms have tests of their own."""
    message.SetInParent()
    descriptor = message.DESCRIPTOR
    if descriptor.full_name.startswith(("google.protobuf.", "google.type.")) and depth:
        return
    for field in [*descriptor.fields, *sorted(descriptor.file.pool.FindAllExtensions(descriptor), key=lambda field: field.number)]:
        if not field.is_required and rng.random() < 0.3 + 0.3 * depth:
            continue
        is_message = field.cpp_type == FieldDescriptor.CPPTYPE_MESSAGE
        if is_message or field.is_repeated:
            value = message.Extensions[field] if field.is_extension else getattr(message, field.name)
        if is_message and field.message_type.GetOptions().map_entry:
            key, item = field.message_type.fields
            if item.message_type:
                fill(value[scalar(key, rng)], rng, depth + 1)
            else:
                value[scalar(key, rng)] = scalar(item, rng)
        elif is_message:
            fill(value.add() if field.is_repeated else value, rng, depth + 1)
        elif field.is_repeated:
            value.extend(scalar(field, rng) for _ in range(3))
        elif field.is_extension:
            message.Extensions[field] = scalar(field, rng)
        else:
            setattr(message, field.name, scalar(field, rng))


def load(descriptors):
    pool = descriptor_pool.DescriptorPool()
    if all(file.name != descriptor_pb2.DESCRIPTOR.name for file in descriptors):
        pool.AddSerializedFile(descriptor_pb2.DESCRIPTOR.serialized_pb)
    for file in descriptors:
        pool.AddSerializedFile(file.SerializeToString())
    return pool


def compare_records(registry, subject, schema_id, pool, file, rng):
    for index, declared in enumerate(file.message_type[:2]):
        name, indexes = f"{file.package}.{declared.name}".lstrip("."), bytes([2, 2 * index] if index else [0])
        kind = message_factory.GetMessageClass(pool.FindMessageTypeByName(name))
        fill(message := kind(), rng)
        value = registry.decode(schema_id, indexes + message.SerializeToString())
        assert json_format.Parse(json.dumps(value), kind(), descriptor_pool=pool) == message
        encoded = registry.encode(subject, name, value).removeprefix(indexes)
        # The order of fields is free. The length shows whether lists are packed, and whether zeros are written.
        assert (kind.FromString(encoded), len(encoded)) == (message, len(message.SerializeToString()))


def compare_file(registry, folder, name, text, imports, seed):
    """Returns whether protoc accepts the file."""
    (folder / name).write_text(text)
    descriptors, errors = run_protoc(folder, name)
    schema_id, error = registry.register(name, text, imports)
    if errors:
        assert error or all(TOLERATED.search(line) for line in errors), f"{errors}\n{text}"
        return False
    assert not error, f"{error}\n{text}"
    pool, file = load(descriptors), descriptors[-1]
    # A mutant that differs only in layout is the same schema, which keeps its first text.
    assert registry.schema(name) == registry.first_texts.setdefault(schema_id, text)
    assert comparable(pool, base64.b64decode(registry.schema(name, "serialized"))) == comparable(pool, file.SerializeToString())
    assert registry.register(name, base64.b64encode(file.SerializeToString()).decode(), imports) == (schema_id, None)
    compare_records(registry, name, schema_id, pool, file, random.Random(seed))
    return True


def compare_seed(registry, folder, seed):
    files = proto_files.generate(seed)
    (folder / "options.proto").write_text(files["options.proto"])
    assert registry.register("options.proto", files["options.proto"], [])[1] is None
    imports = ["options.proto"]
    for name in ["library.proto", "main.proto"]:
        assert compare_file(registry, folder, name, files[name], imports, seed), "the generator's file is invalid"
        imports.append(name)
    for number in range(4):
        compare_file(
            registry, folder, f"mutant{number}.proto", proto_files.mutate(files["main.proto"], 4 * seed + number), imports[:2], seed
        )


@pytest.mark.parametrize("seed", SEEDS)
def test_generated_files_mean_the_same_as_in_protoc(broker, tmp_path, seed):
    compare_seed(Registry(broker, f"protoc{seed}"), tmp_path, seed)


def test_built_in_files_have_all_fields_of_those_in_protoc(broker, tmp_path):
    names = sorted(path.relative_to(INCLUDE).as_posix() for path in INCLUDE.rglob("*.proto"))
    imports = "".join(f'import "{name}"; ' for name in names)
    types = ["FileDescriptorProto", "compiler.CodeGeneratorResponse", "Api", "Type", "Enum", "FeatureSetDefaults"]
    fields = "".join(f"google.protobuf.{kind} f{number} = {number}; " for number, kind in enumerate(types, 1))
    text = f'edition = "2024"; {imports} message All {{ {fields} }}'
    (tmp_path / "all.proto").write_text(text)
    descriptors, _ = run_protoc(tmp_path, "all.proto")
    pool, registry = load(descriptors), Registry(broker, "built-in")
    schema_id, error = registry.register("all.proto", text, [])
    assert error is None
    message = message_factory.GetMessageClass(pool.FindMessageTypeByName("All"))()
    for seed in range(3):
        for field in message.DESCRIPTOR.fields:
            fill(getattr(message, field.name), random.Random(seed))
    message.f1.MergeFromString(next(file for file in descriptors if file.name.endswith("descriptor.proto")).SerializeToString())
    encoded = registry.encode("all.proto", "All", registry.decode(schema_id, b"\0" + message.SerializeToString()))
    assert type(message).FromString(encoded[1:]) == message


def test_confluents_serializer_registers_an_edition(broker, tmp_path):
    (tmp_path / "label.proto").write_text('syntax = "proto3"; package post; message Label { string text = 1; }')
    (tmp_path / "parcel.proto").write_text(
        """edition = "2024"; package post; import "label.proto";
        export message Parcel { int32 grams = 1; Label label = 2 [features.message_encoding = DELIMITED]; }"""
    )
    kind = message_factory.GetMessageClass(load(run_protoc(tmp_path, "parcel.proto")[0]).FindMessageTypeByName("post.Parcel"))
    parcel, context = kind(grams=0, label={"text": "fragile"}), SerializationContext("parcels", MessageField.VALUE, [])
    framed = ProtobufSerializer(kind, broker.registry())(parcel, context)
    assert ProtobufDeserializer(kind, schema_registry_client=broker.registry())(framed, context) == parcel
    assert Registry(broker, "parcels").decode(int.from_bytes(framed[1:5], "big"), framed[5:]) == {"grams": 0, "label": {"text": "fragile"}}
