"""The pytest plugin."""

import socket

import pytest

from evener import Client, Event
from evener.testing import Node


def test_a_node_is_empty_and_leaves_nothing_behind(monkeypatch):
    monkeypatch.setenv("EVENER_SECURE", "true")
    with Node() as node, Client(node.url) as client:
        assert client.append(Event("t")).first == 0
    assert not node.log.parent.exists()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", int(node.url.rpartition(":")[2])))


def test_a_node_that_does_not_start_shows_its_log():
    with pytest.raises(RuntimeError, match="--no-such-option"):
        Node("--no-such-option")


def script(path, name):
    """Writes a program that only logs its name, which the error of `Node` then shows."""
    path.parent.mkdir(parents=True)
    path.write_text(f"#!/bin/sh\necho {name} >&2\n")
    path.chmod(0o755)
    return path


def test_the_program_of_the_wheel_comes_after_the_variable_and_before_the_path(tmp_path, monkeypatch):
    def assert_starts(name):
        with pytest.raises(RuntimeError, match=f"ends with:\n{name}"):
            Node()

    info = tmp_path / "venv/lib/site-packages/evener_cli-1.0.dist-info"
    info.mkdir(parents=True)
    (info / "METADATA").write_text("Name: evener-cli\nVersion: 1.0\n")
    (info / "RECORD").write_text("../../bin/evener,,\n")
    of_wheel = script(tmp_path / "venv/bin/evener", "wheel")
    monkeypatch.syspath_prepend(info.parent)
    monkeypatch.setenv("PATH", str(script(tmp_path / "path/evener", "path").parent))
    monkeypatch.setenv("EVENER_BINARY", str(script(tmp_path / "variable/evener", "variable")))
    assert_starts("variable")
    monkeypatch.delenv("EVENER_BINARY")
    assert_starts("wheel")
    of_wheel.unlink()
    assert_starts("path")


def test_without_a_binary_only_the_tests_that_need_a_node_fail(pytester, monkeypatch):
    monkeypatch.delenv("EVENER_BINARY", raising=False)
    monkeypatch.setenv("PATH", str(pytester.path))
    pytester.makepyfile("""
        import sys
        def test_other(): assert not {"evener", "grpc"} & set(sys.modules)
        def test_node(evener_client): pass
    """)
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=1, errors=1)
    result.stdout.fnmatch_lines(["*set EVENER_BINARY*PATH*"])
