"""A holder of the lock "account". holder_test.go describes its commands."""

import os
import sys
import urllib.error
import urllib.request

import coordd
import psycopg
import pymysql

MYSQL = "MYSQL_SOCKET" in os.environ
READ = "SELECT COALESCE(MAX(amount), 0) FROM balances"
WRITE = "INSERT INTO balances (amount, token, number) VALUES (%s, %s, 0)"
IDLE_TIMEOUT = "SET wait_timeout = 1" if MYSQL else "SET idle_in_transaction_session_timeout = '1s'"


def connect():
    if MYSQL:
        return pymysql.connect(
            unix_socket=os.environ["MYSQL_SOCKET"], user="root", database=os.environ["MYSQL_DATABASE"], autocommit=True
        )
    return psycopg.connect(autocommit=True)


def in_database(hold, verb, amount):
    try:
        with connect() as db, db.cursor() as cursor:
            cursor.execute("BEGIN")
            coordd.fence_transaction(hold, cursor)
            if verb in ("read", "peek"):
                cursor.execute(READ)
                answer = f"200 {cursor.fetchone()[0]}"
            else:
                cursor.execute(WRITE, [int(amount), hold.token])
                answer = "200"
            if verb == "pause":
                cursor.execute(IDLE_TIMEOUT)
                print("paused", flush=True)
                sys.stdin.readline()
            cursor.execute("ROLLBACK" if verb == "peek" else "COMMIT")
            return answer
    except coordd.TokenError as error:
        return "412" if error.reason == "stale" else f"500 {error!r}"
    except coordd.LostError:
        return "410"
    except (psycopg.Error, pymysql.Error) as error:
        return f"500 {error!r}"


def through_replica(token, url, verb, amount):
    headers = {"Authorization": "Bearer example", "Fencing-Token": token, "Request-Number": amount}
    method, body = ("GET", None) if verb == "read" else ("PUT", amount.encode())
    try:
        with urllib.request.urlopen(urllib.request.Request(url, body, headers, method=method)) as response:
            return f"200 {response.read().decode()}".strip()
    except urllib.error.HTTPError as error:
        return str(error.code)


with coordd.Client(ttl=int(os.environ.get("E2E_HOLDER_TTL", 3600))).lock("account") as hold:
    print("holding", flush=True)
    while line := sys.stdin.readline():
        verb, target, amount = line.split()
        if target == "database":
            print(in_database(hold, verb, amount), flush=True)
        else:
            print(through_replica(hold.token, target, verb, amount), flush=True)
