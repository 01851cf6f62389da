"""TLS with the CAs of a folder of credentials."""

import http.client
import socket
import ssl
from functools import partial
from pathlib import Path
from typing import Any

from ._folder import File, parse_cas

_SERVER_NAME = "coordd"  # Every member with a secret has it, so it also works through tunnels and load balancers.


class Trust:
    """Accepts the certificates that a file's CAs have signed for the name coordd, or for the host of the endpoint."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._any_host = File(path, partial(parse_cas, path=path, check_hostname=False))
        self._same_host = File(path, partial(parse_cas, path=path, check_hostname=True))
        self._unnamed: set[tuple[str, int]] = set()  # The certificates at these addresses lack _SERVER_NAME.

    def reset(self) -> None:
        """Make new contexts. Those from before a patch by gevent or eventlet cannot wrap the patched sockets."""
        self._any_host.reparse()
        self._same_host.reparse()

    def connect(self, address: tuple[str, int], timeout: float | None) -> ssl.SSLSocket:
        """Return a verified connection. Python can match a host only in a handshake, so that may take a second one."""
        try:
            if address not in self._unnamed:
                context = self._any_host.value()
                name = _SERVER_NAME if _trusts_secret(context) else address[0]
                connection = _handshake(context, name, address, timeout)
                certificate: dict[str, Any] = connection.getpeercert() or {}
                if ("DNS", _SERVER_NAME) in certificate.get("subjectAltName", ()):
                    return connection
                connection.close()
                self._unnamed.add(address)
            return _handshake(self._same_host.value(), address[0], address, timeout)
        except ssl.SSLCertVerificationError as error:
            self._unnamed.discard(address)
            error.strerror = (
                f"{self._path} does not accept its certificate ({error.verify_message}): it belongs to another cluster,"
                " or the secret has changed and the folder needs the new ca.pem"
            )
            raise


def _trusts_secret(context: ssl.SSLContext) -> bool:
    """Report whether a CA is that of a secret. A member that also has --cert-file chooses by the name asked for."""
    cas: list[dict[str, Any]] = context.get_ca_certs()
    return any(value.startswith("coordd clients ") for ca in cas for part in ca["subject"] for _, value in part)


def _handshake(context: ssl.SSLContext, name: str, address: tuple[str, int], timeout: float | None) -> ssl.SSLSocket:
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
        self.sock = self._trust.connect((self.host, self.port), self.timeout)
