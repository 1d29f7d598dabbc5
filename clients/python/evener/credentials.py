"""The certificate authority (CA) that a client trusts, and its token."""

from __future__ import annotations

import os
import re
import ssl
from pathlib import Path

_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[\w\s+/=]+-----END CERTIFICATE-----", re.ASCII)
_CA_HINT = "`ca` or EVENER_CA must name a copy of tls/ca.pem in the data directory of a node"
_TOKEN_HINT = "use the line that `evener token create` prints"


def are_given(ca: object, token: str | None) -> bool:
    """Returns whether the arguments or the environment have a CA or a token."""
    variables = ("EVENER_CA", "EVENER_TOKEN", "EVENER_TOKEN_FILE")
    return ca is not None or token is not None or any(os.environ.get(name) for name in variables)


def load_ca(ca: str | os.PathLike[str] | bytes | None) -> bytes | None:
    """Returns the CAs in a file or in PEM bytes: by default those in EVENER_CA, or else those of the machine."""
    if ca is None:
        ca = os.environ.get("EVENER_CA") or ssl.get_default_verify_paths().cafile
    if ca is None:
        return None
    name, content = ("the CA", ca) if isinstance(ca, bytes) else (f"the CA file {ca}", Path(ca).read_bytes())
    certificates = _CERTIFICATE.findall(_text(name, content, _CA_HINT))
    if not certificates:
        raise ValueError(f"{name} has no certificate in PEM format; {_CA_HINT}")
    return "".join(f"{line.strip()}\n" for pem in certificates for line in pem.splitlines() if line.strip()).encode()


def load_token(token: str | None) -> str | None:
    """Returns the token: by default EVENER_TOKEN, or else the content of EVENER_TOKEN_FILE."""
    if token is None:
        token = os.environ.get("EVENER_TOKEN") or None
    if token is not None:
        name, content = "the token", token.encode(errors="surrogateescape")
    elif path := os.environ.get("EVENER_TOKEN_FILE"):
        name, content = f"the token file {path}", Path(path).read_bytes()
    else:
        return None
    token = _text(name, content, _TOKEN_HINT)
    if not re.fullmatch("[!-~]+", token):
        raise ValueError(f"{name} is not a single word of ASCII characters; {_TOKEN_HINT}")
    return token


def handshake_failure(details: str) -> tuple[str, str] | None:
    """Returns the error code and the hint if gRPC could not connect because of TLS."""
    if "WRONG_VERSION_NUMBER" in details:
        return "EV0741", "it does not speak TLS: start the node with --secure, or use http://"
    if re.search("CERTIFICATE_VERIFY_FAILED|is not in peer certificate|Hostname Verification", details):
        return "EV0740", f"the certificate must be current and name this host, and {_CA_HINT}"
    return None


def _text(name: str, content: bytes, hint: str) -> str:
    if content.startswith((b"\xff\xfe", b"\xfe\xff")) or b"\0" in content[:2]:
        raise ValueError(f"{name} is encoded in UTF-16; save it as UTF-8")
    text = content.decode("utf-8-sig", "replace").strip()
    if not text:
        raise ValueError(f"{name} is empty; {hint}")
    return text
