"""The fixture, as an application uses it. COORDD_CREDENTIALS names another cluster, in which the lock HELD is held."""

import os
import subprocess
import sys
from datetime import datetime, timezone
from pathlib import Path

import app
import pytest

import coordd
from coordd.testing import Server

HELD = os.environ["HELD"]
PATIENT = {"ttl": 600, "timeout": 120}


def is_free(client, name):
    hold = client.lock(name).try_acquire()
    if hold:
        hold.release()
    return bool(hold)


def test_server_cleans_up_after_itself():
    before = os.environ["COORDD_CREDENTIALS"]
    with Server():
        directory = Path(os.environ["COORDD_CREDENTIALS"])
        assert is_free(app.client, HELD)
    assert not directory.exists()
    assert os.environ["COORDD_CREDENTIALS"] == before


def test_default_clients_use_the_server(coordd_server):
    coordd_server.client(**PATIENT).lock("report").acquire()
    with coordd.Client(**PATIENT) as new:
        for client in app.client, app.configured, new:
            assert is_free(client, HELD)
            assert not is_free(client, "report")

    child = f"import coordd; print(coordd.Client(**{PATIENT}).lock('report').try_acquire())"
    assert subprocess.check_output([sys.executable, "-c", child], text=True) == "None\n"


def test_second_server_takes_only_default_clients_and_gives_them_back(coordd_server):
    rival = coordd_server.client(**PATIENT)
    coordd_server.client(**PATIENT).lock("report").acquire()
    with Server():
        assert is_free(app.client, "report")
        assert not is_free(rival, "report")
    assert not is_free(app.client, "report")


@pytest.mark.parametrize("limit", [1, 2])
def test_each_test_begins_empty(coordd_server, limit):
    assert app.client.run_once("job", datetime(2020, 1, 1, tzinfo=timezone.utc), lambda _: None)
    coordd_server.client(**PATIENT).semaphore("uploads", limit=limit, weight=limit, wait=0).acquire()


@pytest.mark.parametrize("kind", ["lock", "semaphore", "lead"])
def test_break_lock(coordd_server, kind):
    options = {"limit": 2} if kind == "semaphore" else {}
    with pytest.raises(coordd.LostError, match="broken"), getattr(app.client, kind)("a/b", **options):
        coordd_server.break_lock("a/b")
    with pytest.raises(coordd.Error, match="nobody holds it"):
        coordd_server.break_lock("a/b")


def test_outage_ends(coordd_server):
    with app.client.lock("survivor"):
        with pytest.raises(coordd.UnavailableError), coordd_server.outage():
            with coordd_server.outage(), pytest.raises(coordd.Error, match="during an outage"):
                coordd_server.break_lock("survivor")
            coordd_server.client(timeout=0.3).leader("boss")
        assert not is_free(coordd_server.client(**PATIENT), "survivor")


def test_failed_start_is_explained(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", f"{tmp_path}")
    with pytest.raises(coordd.Error, match="not on the PATH: install it"):
        Server().start()

    (tmp_path / "coordd").write_text("#!/bin/sh\necho the disk is full >&2; exit 1")
    (tmp_path / "coordd").chmod(0o700)
    with pytest.raises(coordd.Error, match="failed to start.*\nthe disk is full"):
        Server().start()
