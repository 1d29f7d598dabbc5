"""PostgreSQL and PgBouncer as child processes. They listen only on sockets in their folders."""

import os
import shutil
import signal
import subprocess
import tempfile
import threading
from functools import cache
from pathlib import Path

import psycopg

from .processes import ENVIRONMENT, TIMEOUT, spawn, wait

#: Both servers refuse to run as root, so `nobody` runs them then.
OWNER = {"user": 65534, "group": 65534} if os.geteuid() == 0 else {}
#: The port only names the socket.
PORT = 5432
SETTINGS = {
    "listen_addresses": "",
    "port": PORT,
    "max_connections": 200,
    "wal_keep_size": "64MB",
    # These save time.
    "fsync": "off",
    "autovacuum": "off",
    "shared_buffers": "16MB",
    "deadlock_timeout": "50ms",
}
POOLER_SETTINGS = """[databases]
* = host={server} port={port} user=evener
[pgbouncer]
unix_socket_dir = {folder}
listen_port = {port}
auth_type = any
pool_mode = transaction
default_pool_size = 4
max_client_conn = 400
server_login_retry = 1
ignore_startup_parameters = extra_float_digits
"""

_initializing = threading.Lock()


class Server:
    def __init__(self, command, folder, log):
        self.folder, self._is_postgres = folder, Path(command[0]).name == "postgres"
        with log.open("a") as output:
            self._process = spawn(command, cwd=folder, stdout=output, stderr=output, **OWNER)

        def is_ready():
            assert self._process.poll() is None, f"{command[0]} has exited:\n{log.read_text()[-2000:]}"
            try:
                return self.execute("SELECT 1")
            except psycopg.OperationalError:
                return False

        wait(f"{command[0]} is ready", is_ready)

    def execute(self, statement, database="postgres"):
        with psycopg.connect(url(self.folder, database), autocommit=True) as connection:
            # A standby refuses serializable transactions, and on a primary they could make those of workers fail.
            if self._is_postgres:
                connection.execute("SET default_transaction_isolation = 'read committed'")
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else None

    def configure(self, name, value):
        self.execute(f"ALTER SYSTEM SET {name} = '{value}'")
        self.execute("SELECT pg_reload_conf()")

    def stop(self):
        """Ends PostgreSQL and all its sessions at once, as a crash does."""
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait()

    def kill(self):
        self._process.kill()
        self._process.wait()


def primary(folder, log):
    with _initializing:
        template = _template()
    run("cp", "-Rp", template.name, folder)
    return _postgres(folder, log)


def standby(of, folder, log):
    run("pg_basebackup", "-d", url(of.folder), "-D", folder, "-R", "--checkpoint=fast", "--no-sync", "--no-manifest")
    (folder / f".s.PGSQL.{PORT}.lock").unlink()
    return _postgres(folder, log)


def pooler(server, folder, log):
    """Starts PgBouncer in transaction mode, for the server whose socket is in the folder `server`."""
    settings = folder / "pgbouncer.ini"
    settings.write_text(POOLER_SETTINGS.format(server=server, folder=folder, port=PORT))
    settings.chmod(0o644)
    return Server([_program("pgbouncer"), settings], folder, log)


def url(folder, database="postgres"):
    return f"postgres://evener@localhost:{PORT}/{database}?host={folder}"


def temporary_folder():
    """Returns a `TemporaryDirectory` that the servers can write to."""
    folder = tempfile.TemporaryDirectory(prefix="evener-postgres-")
    if OWNER:
        shutil.chown(folder.name, **OWNER)
    return folder


def run(program, *arguments):
    command = [_program(program), *arguments]
    done = subprocess.run(command, cwd="/", capture_output=True, text=True, timeout=TIMEOUT, env=ENVIRONMENT, **OWNER)
    assert done.returncode == 0, f"{command} failed:\n{done.stderr}"
    return done.stdout


def _postgres(folder, log):
    settings = [f"--{name}={value}" for name, value in SETTINGS.items()]
    return Server([_program("postgres"), "-D", folder, "-k", folder, *settings], folder, log)


@cache
def _template():
    folder = temporary_folder()
    run("initdb", "--auth=trust", "-U", "evener", "--no-sync", "--no-locale", "-EUTF8", "--wal-segsize=1", folder.name)
    return folder


def _program(name):
    # Debian's folders are not in the PATH of a normal user.
    folders = [*sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True), *os.get_exec_path(), "/usr/sbin"]
    found = shutil.which(name, path=os.pathsep.join(map(str, folders)))
    assert found, f"{name} is not installed: run `apt install postgresql pgbouncer`, or add its folder to PATH"
    return found
