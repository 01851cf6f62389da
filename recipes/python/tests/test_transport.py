"""Failures of members. ANSWERS names a file of responses, each with the code of its refusal, or null for an outage."""

import json
import os
import unittest
from collections.abc import Callable
from pathlib import Path
from unittest import mock

import coordd
from coordd._answers import JSON, decode


def call(member: Callable[..., JSON], takes: float = 0) -> None:
    """Make a call whose tries go to a function, without pauses."""
    transport = coordd.Client("127.0.0.1:1", ttl=600, timeout=600)._core.transport
    with mock.patch.object(transport, "_try", member), mock.patch("coordd._transport.time"):
        transport.call("holds/verify", {}, 600, takes)


def refusal_after(status: int, body: str) -> int | None:
    responses = iter([(status, body.encode()), (200, b"{}")])
    try:
        call(lambda *_: decode(*next(responses)))
    except coordd.RefusedError as refusal:
        return refusal.code
    return None


class TransportTest(unittest.TestCase):
    def test_answers(self) -> None:
        for case in json.loads(Path(os.environ["ANSWERS"]).read_bytes()):
            self.assertEqual(refusal_after(case["status"], case["body"]), case["refusal"], case)

    def test_silent_connection_is_left_soon_however_long_the_outage(self) -> None:
        for takes in 0, 5:
            member = mock.Mock(side_effect=[*[TimeoutError] * 10, {}])
            with mock.patch("coordd._transport.now", return_value=100):
                call(member, takes)
            self.assertLess(max(each.args[-1] for each in member.call_args_list), 110)
