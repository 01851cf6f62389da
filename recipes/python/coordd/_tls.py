"""TLS with the CAs and the certificate of a folder of credentials."""

from __future__ import annotations

import http.client
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from copy import copy
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from ._folder import File, parse_cas
from ._native import Address, NativeTLSSocket

SocketT = TypeVar("SocketT", ssl.SSLSocket, NativeTLSSocket)

_SERVER_NAME = "coordd"  # Every member with a secret has it, so it also works through tunnels and load balancers.


class _Certificate:
    """The client's own certificate, in the files tls.crt and tls.key."""

    def __init__(self, folder: Path) -> None:
        self._files = File(folder / "tls.crt", str), File(folder / "tls.key", str)
        self._seen = self._content()
        self.load(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))

    def has_changed(self) -> bool:
        """Report whether the files differ from those at the last call."""
        before, self._seen = self._seen, self._content()
        return before != self._seen

    def load(self, context: ssl.SSLContext) -> None:
        cert, key = (file.path for file in self._files)
        try:
            context.load_cert_chain(cert, key, password="")  # Without a password, OpenSSL would ask for one.
        except ssl.SSLError as error:
            raise ValueError(f"{cert}: it must have a certificate for the key in {key.name}: {error}") from None

    def _content(self) -> list[str]:
        return [file.value() for file in self._files]


class Trust:
    """Accepts the certificates that a file's CAs have signed for the name coordd, or for the host of the endpoint."""

    def __init__(self, path: Path) -> None:
        self._path = path
        has_certificate = all(path.with_name(name).exists() for name in ("tls.crt", "tls.key"))
        self._certificate = _Certificate(path.parent) if has_certificate else None
        self._any_host = File(path, partial(self._new_context, check_hostname=False))
        self._same_host = File(path, partial(self._new_context, check_hostname=True))
        self._unnamed: set[Address] = set()  # The certificates at these addresses lack _SERVER_NAME.

    def _new_context(self, cas: str, *, check_hostname: bool) -> ssl.SSLContext:
        context = parse_cas(cas, path=self._path, check_hostname=check_hostname)
        if self._certificate:
            self._certificate.load(context)
        return context

    def reset(self) -> None:
        """Make new contexts. Those from before a patch by gevent or eventlet cannot wrap the patched sockets."""
        self._any_host.reparse()
        self._same_host.reparse()

    def copy(self) -> Trust:
        """Return one with contexts of its own. Unlike a new one, it works while the files are being replaced."""
        other = copy(self)
        other._certificate = copy(self._certificate)
        other._any_host, other._same_host = copy(self._any_host), copy(self._same_host)
        with suppress(OSError, ValueError):
            other.reset()
        return other

    def connect(
        self,
        handshake: Callable[[ssl.SSLContext, str, Address, float | None], SocketT],
        address: Address,
        timeout: float | None,
    ) -> SocketT:
        """Return a verified connection. Python can match a host only in a handshake, so that may take a second one."""
        if self._certificate and self._certificate.has_changed():
            with suppress(OSError, ValueError):  # Only one of the two files may be new yet.
                self.reset()

        try:
            if address not in self._unnamed:
                context = self._any_host.value()
                name = _SERVER_NAME if _trusts_secret(context) else address[0]
                connection = handshake(context, name, address, timeout)
                certificate: dict[str, Any] = connection.getpeercert() or {}
                if ("DNS", _SERVER_NAME) in certificate.get("subjectAltName", ()):
                    return connection
                connection.close()
                self._unnamed.add(address)
            return handshake(self._same_host.value(), address[0], address, timeout)
        except ssl.SSLCertVerificationError as error:
            self._unnamed.discard(address)
            error.strerror = (
                f"{self._path} does not accept its certificate ({error.verify_message}): it belongs to another cluster,"
                " or the secret has changed and the directory needs the new ca.pem"
            )
            raise


def _trusts_secret(context: ssl.SSLContext) -> bool:
    """Report whether a CA is that of a secret. A member that also has --cert-file chooses by the name asked for."""
    cas: list[dict[str, Any]] = context.get_ca_certs()
    return any(value.startswith("coordd clients ") for ca in cas for part in ca["subject"] for _, value in part)


def _handshake(context: ssl.SSLContext, name: str, address: Address, timeout: float | None) -> ssl.SSLSocket:
    with socket.create_connection(address, timeout) as plain:  # wrap_socket takes over its descriptor.
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return context.wrap_socket(plain, server_hostname=name)


class TrustedConnection(http.client.HTTPConnection):
    """HTTPS to a server that a Trust accepts."""

    default_port = http.client.HTTPS_PORT

    def __init__(self, netloc: str, trust: Trust) -> None:
        super().__init__(netloc)
        self._trust = trust

    def connect(self) -> None:
        self.sock = self._trust.connect(_handshake, (self.host, self.port), self.timeout)
