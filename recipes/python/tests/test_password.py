"""The wait for a renewed password, on a fake clock. CREDENTIALS names a credentials folder."""

import os
import unittest
from typing import Any
from unittest import mock

import coordd

REFUSAL = coordd.RefusedError("etcdserver: authentication failed, invalid user ID or password", 3)


class PasswordTest(unittest.TestCase):
    def setUp(self) -> None:
        self.time = 100.0
        self.member = mock.Mock()
        for module in "_password", "_transport":
            patch = mock.patch(f"coordd.{module}.now", lambda: self.time)
            patch.start()
            self.addCleanup(patch.stop)

    def connect(self, **options: Any) -> None:
        self.transport = coordd.Client(credentials=os.environ["CREDENTIALS"], **options)._core.transport

    def log_in(self) -> None:
        self.member.post.side_effect = [{"token": "valid"}]
        self.transport._log_in(self.member, self.time)
        self.member.reset_mock()

    def waits_after_refusal(self) -> bool:
        self.member.post.side_effect = REFUSAL
        with self.assertRaises(coordd.RefusedError) as raised:
            self.transport._log_in(self.member, self.time)
        return self.transport.password_grace.may_pass(raised.exception)

    def test_first_login_is_final(self) -> None:
        self.connect()
        self.assertFalse(self.waits_after_refusal())

    def test_given_password_cannot_change(self) -> None:
        self.connect(password="fixed")
        self.log_in()
        self.assertFalse(self.waits_after_refusal())

    def test_each_rotation_gets_30_seconds_and_as_many_logins(self) -> None:
        self.connect()
        for _ in range(2):
            self.log_in()
            began = self.time
            while self.waits_after_refusal() and self.time < began + 60:
                self.time += 0.25
            self.assertEqual((self.time - began, self.member.post.call_count), (30, 31))
            self.time += 1
