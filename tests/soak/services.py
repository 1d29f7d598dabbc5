"""MinIO and RabbitMQ, from the folder of `.ci/install`. Both listen only on loopback."""

import json
import secrets
from pathlib import Path

from control import wait
from processes import HOST, Processes, reserve_port

MINIO = "bin/minio"
RABBITMQ = "rabbitmq/lib/rabbitmq/sbin/rabbitmq-server"
ARCHIVE, BACKUPS = "archive", "backups"
QUEUE = "deposits"


def start_minio(processes: Processes, tools: Path) -> None:
    """Starts the server with its buckets, and points all later processes at it."""
    address, password = f"{HOST}:{reserve_port()}", secrets.token_hex(12)
    for bucket in (ARCHIVE, BACKUPS):
        (processes.folder / "minio" / bucket).mkdir(parents=True)
    variables = {"MINIO_ROOT_USER": "soak", "MINIO_ROOT_PASSWORD": password}
    variables |= dict.fromkeys(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"], "off")
    server = processes.start("minio", tools / MINIO, "server", "--address", address, "minio", variables=variables)
    processes.variables |= {"AWS_ACCESS_KEY_ID": "soak", "AWS_SECRET_ACCESS_KEY": password}
    processes.variables |= dict.fromkeys(["AWS_ENDPOINT", "AWS_METADATA_ENDPOINT"], f"http://{address}")
    wait("MinIO is ready", lambda: f"API: http://{address}" in server.output())


def start_rabbitmq(processes: Processes, tools: Path) -> str:
    """Starts the broker with its queue, and returns its URL."""
    folder, address, password = processes.folder / "rabbitmq", f"{HOST}:{reserve_port()}", secrets.token_hex(12)
    definitions = {
        "vhosts": [{"name": "/"}],
        "users": [{"name": "soak", "password": password, "tags": ""}],
        "permissions": [{"user": "soak", "vhost": "/", "configure": ".", "read": ".", "write": "."}],
        "queues": [{"name": QUEUE, "vhost": "/", "durable": True, "auto_delete": False, "arguments": {}}],
    }
    folder.mkdir()
    (folder / "definitions.json").write_text(json.dumps(definitions))
    (folder / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = {address}\nload_definitions = {folder}/definitions.json\n"
    )
    (folder / "plugins").write_text("[].")
    variables = {
        "PATH": f"{tools}/rabbitmq/bin:{processes.variables['PATH']}",
        "ERL_EPMD_ADDRESS": HOST,
        "ERL_EPMD_PORT": str(reserve_port()),
        "RABBITMQ_DIST_PORT": str(reserve_port()),
        "RABBITMQ_NODENAME": "soak@localhost",
        # Without a port mapper of ours, Erlang would start one that outlives the run.
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1} +S 1",
        "RABBITMQ_CONFIG_FILE": f"{folder}/rabbitmq.conf",
        "RABBITMQ_ENABLED_PLUGINS_FILE": f"{folder}/plugins",
        "RABBITMQ_MNESIA_BASE": f"{folder}/data",
        "RABBITMQ_LOG_BASE": str(folder),
        "RABBITMQ_LOGS": "-",
    }
    processes.start("epmd", tools / "rabbitmq/bin/epmd", variables=variables)
    broker = processes.start("rabbitmq", tools / RABBITMQ, variables=variables)
    wait("RabbitMQ is ready", lambda: "started TCP listener" in broker.output())
    return f"amqp://soak:{password}@{address}"
