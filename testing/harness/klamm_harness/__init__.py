"""What all Python suites share: brokers and clusters as child processes, their ports, other servers, and waiting for conditions.

It imports only the standard library, because the suites have different environments. `../suite.sh` puts it on the path.
"""

from .broker import Broker, BrokerProcess, check_logs, start_together
from .launcher import Launcher
from .oracle import ORACLE, start_oracle
from .ports import PORTS, claim_address, claim_given_address, claim_port
from .postgres import Postgres
from .processes import BUILT, CACHE, ENVIRONMENT, KLAMM, PASSWORD, run, spawn, temporary, wait_for_line, wait_until_ready
from .s3 import S3, S3_CREDENTIALS
from .waiting import DEADLINE_S, WaitTimeout, eventually, poll, wait_for

__all__ = [
    "BUILT",
    "Broker",
    "BrokerProcess",
    "CACHE",
    "DEADLINE_S",
    "ENVIRONMENT",
    "KLAMM",
    "Launcher",
    "ORACLE",
    "PASSWORD",
    "PORTS",
    "Postgres",
    "S3",
    "S3_CREDENTIALS",
    "WaitTimeout",
    "check_logs",
    "claim_address",
    "claim_given_address",
    "claim_port",
    "eventually",
    "poll",
    "run",
    "spawn",
    "start_oracle",
    "start_together",
    "temporary",
    "wait_for",
    "wait_for_line",
    "wait_until_ready",
]
