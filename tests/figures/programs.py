"""Builds the programs that are measured, and starts the servers that they need."""

import json
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from bench import HOST, Bench, Failed, found, listens, run
from stores import start_postgres

TOP = Path(__file__).resolve().parents[2]

#: Examples and the worker's package enable the features for tests, which the binary must not have. They therefore share
#: little with its build, and get one build together.
OTHER_PROGRAMS = "-p evener-tests -p evener-mongodb -F examples --bin programs --example mongodb_append_rate"
#: The place of each program in the folder of a build, and the arguments of cargo for it.
BUILDS = {
    "evener": "-p evener-cli --features {all}",
    "examples/mongodb_append_rate": OTHER_PROGRAMS,
    "programs": OTHER_PROGRAMS,
}


def find(program: str, binary: Path | None) -> Path:
    """Builds a program, or returns the one beside a given binary."""
    if binary is None:
        commit = run("git", "rev-parse", "HEAD", cwd=TOP).strip()
        command = [*build_command(program).split(), "--message-format", "json-render-diagnostics"]
        output = subprocess.check_output(command, cwd=TOP, env=os.environ | {"EVENER_COMMIT": commit}, text=True)
        built = filter(None, (json.loads(line).get("executable") for line in output.splitlines()))
        return next(path for path in map(Path, built) if path.match(program))
    path = binary if program == "evener" else binary.parent / program
    if not path.is_file():
        raise Failed(f"{path} is missing; omit --binary, or build it with `{build_command(program)}`")
    return path


def build_command(program: str) -> str:
    # `deploy/release/build` checks that these are all features.
    features = found(r"--features (\S+)", (TOP / "deploy/Dockerfile").read_text())
    return f"cargo build --profile dist --locked {BUILDS[program].format(all=features)}"


@dataclass
class Setup:
    """What the commands of a section get. Its servers last as long as `bench`."""

    bench: Bench
    variables: dict[str, str]
    servers: list[str]


def postgres(setup: Setup) -> None:
    programs, port = start_postgres(setup.bench)
    setup.variables["POSTGRES"] = f"postgres://postgres@{HOST}:{port}/postgres"
    setup.servers.append("PostgreSQL " + found(r"SQL\) ([\d.]+)", run(programs / "postgres", "--version")))


def mongodb(setup: Setup) -> None:
    bench, port = setup.bench, setup.bench.port()
    (bench.folder / "mongodb").mkdir()
    server = bench.start(*f"mongod --bind_ip {HOST} --port {port} --dbpath mongodb --nounixsocket --replSet rs".split())

    def ask(call: str) -> str:
        admin = f"pymongo.MongoClient('{HOST}', {port}, directConnection=True).admin"
        return run(sys.executable, "-c", f"import pymongo; print({admin}.{call})").strip()

    bench.until(lambda: listens(port), server)
    ask(f"command('replSetInitiate', dict(_id='rs', members=[dict(_id=0, host='{HOST}:{port}')]))")
    bench.until(lambda: ask("command('hello')['isWritablePrimary']") == "True", server)
    setup.variables["MONGODB"] = f"mongodb://{HOST}:{port}/figures"
    setup.servers.append("MongoDB " + found(r"db version v([\d.]+)", run("mongod", "--version")))


def minio(setup: Setup) -> None:
    """Only checks for the program, because the scripts of the archive start it."""
    if not shutil.which("minio"):
        raise Failed("minio is not on PATH; run .ci/install")


def typescript(setup: Setup) -> None:
    """Builds a copy of the client. The worker lies inside that package, and so can import it by its name."""
    source, folder = TOP / "clients/typescript", setup.bench.folder / "typescript"
    shutil.copytree(source, folder, ignore=shutil.ignore_patterns("node_modules", "dist", "generated", "tests"))
    driver = json.loads((source / "tests/package.json").read_text())["devDependencies"]["pg"]
    run("npm", "install", "--ignore-scripts", "--include=dev", "--no-audit", "--no-fund", f"pg@{driver}", cwd=folder)
    run("npm", "run", "build", cwd=folder)
    setup.variables["TYPESCRIPT"] = str(shutil.copy(TOP / "tests/workers/worker.mjs", folder))
