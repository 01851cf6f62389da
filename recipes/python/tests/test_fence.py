"""The check of tokens. e2e/languages runs this, with the path of recipes/fence/vectors.json in VECTORS."""

import json
import os
import pickle
import unittest
from dataclasses import astuple
from pathlib import Path

from coordd import Guard, Token, TokenError

VECTORS = json.loads(Path(os.environ["VECTORS"]).read_bytes())


def token_of(revision: int, resource: str = "/r") -> str:
    return f"f1:000000000000cafe:0:x:{revision}::{resource}:q/{revision}"


def result_of(guard: Guard, token: str) -> str:
    try:
        with guard.admit(token):
            return "ok"
    except TokenError as error:
        return str(pickle.loads(pickle.dumps(error)).reason)


class FenceTest(unittest.TestCase):
    def test_tokens(self) -> None:
        for v in VECTORS["tokens"]:
            token = Token.parse(v["text"])
            numbers = (v["cluster"], int(v["epoch"]), v["mode"] == "s", int(v["revision"]))
            self.assertEqual(astuple(token), (*numbers, v["slot"], v["resource"], v["key"]))
            self.assertEqual(token.sort_key, v["sort_key"])

    def test_malformed(self) -> None:
        for text in [*VECTORS["malformed"], None]:
            self.assertEqual(result_of(Guard("/r"), text), "malformed", text)

    def test_names(self) -> None:
        for v in VECTORS["names"]:
            self.assertEqual(result_of(Guard(v["name"]), token_of(1, v["resource"])), "ok", v)

    def test_refusal_names_the_resource_as_it_was_given(self) -> None:
        with self.assertRaisesRegex(TokenError, r"not for /job\(1\)$"), Guard("/job(1)").admit(token_of(1)):
            pass

    def test_checks(self) -> None:
        for v in VECTORS["checks"]:
            first = Token.parse(v["steps"][0]["token"])
            guard = Guard(first.resource, slots=[first.slot])
            got = [result_of(guard, step["token"]) for step in v["steps"]]
            self.assertEqual(got, [step["result"] for step in v["steps"]], v["name"])

    def test_made_up_token_locks_nobody_out(self) -> None:
        asked = []

        def confirm(token: str) -> bool:
            asked.append(token)
            return token != token_of(999)

        guard = Guard("/r", confirm=confirm)
        got = [result_of(guard, token_of(revision)) for revision in (5, 999, 5, 6, 5)]
        self.assertEqual(got, ["ok", "stale", "ok", "ok", "stale"])
        self.assertEqual(asked, [token_of(5), token_of(999), token_of(6)])

    def test_holder_writes_while_a_higher_token_is_being_confirmed(self) -> None:
        guard: Guard = Guard("/r", confirm=lambda token: token == token_of(1) or result_of(guard, token_of(1)) == "ok")
        self.assertEqual([result_of(guard, token_of(revision)) for revision in (1, 2, 1)], ["ok", "ok", "stale"])

    def test_only_true_confirms(self) -> None:
        guard = Guard("/r", confirm=lambda _: object())  # type: ignore[arg-type, return-value]  # like a coroutine
        self.assertEqual(result_of(guard, token_of(1)), "stale")
