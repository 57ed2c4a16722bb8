"""The part of the scenario with the schema registry."""

import json
from base64 import b64encode
from dataclasses import replace

from printed import Printed
from processes import Klamm, dev

TOPIC, SUBJECT = "payments", "payments-value"
MONEY = {"type": "record", "name": "Money", "fields": [{"name": "cents", "type": "long"}]}
PAYMENT = {"type": "record", "name": "Payment", "fields": [{"name": "amount", "type": "Money"}]}


def run(klamm: Klamm, printed: Printed) -> None:
    for name, schema in {"money": MONEY, "payment": PAYMENT, "text": "string"}.items():
        (klamm.folder / f"{name}.avsc").write_text(json.dumps(schema))
    with dev(klamm) as other:
        replace(klamm, address=other["bootstrap"]).run("schema", "register", "money", "money.avsc")
        printed.run(klamm, "schema import", other["registry"])
    printed.run(klamm, "schema register", SUBJECT, "payment.avsc", "-r", "Money=money:1")
    printed.run(klamm, "schema check", SUBJECT, "text.avsc", status=1)
    printed.run(klamm, "schema list")
    printed.run(klamm, "schema list", "--deleted")
    printed.run(klamm, "schema show", SUBJECT)
    printed.run(klamm, "schema show", "--id", "2")
    printed.run(klamm, "schema config", SUBJECT)
    printed.run(klamm, "schema mode", SUBJECT)

    value = b"\0" + (2).to_bytes(4, "big") + b"\2"  # the magic byte, the schema's id, and one cent
    record = {"key": "alice", "value_base64": b64encode(value).decode(), "headers": [["shop", "basel"]]}
    klamm.run("topic", "create", TOPIC, "--partitions=1")
    klamm.run("produce", TOPIC, "--json", records=json.dumps(record).encode() + b"\n")
    printed.add("consume --decode --json", klamm.run("consume", TOPIC, "--exit-eof", "--json", "--decode"))
