"""A program that lives on a mount: resident.py MOUNT NAME BIND.

It enters a mount namespace, binds the directory NAME of MOUNT to BIND, and keeps everything
open that a program can. For each line on standard input it uses all of it and prints "ok".
Meanwhile threads repeat calls that fail if one is lost or applied twice.
"""

import ctypes
import fcntl
import mmap
import os
import sqlite3
import sys
import threading
import time
import zlib
from collections.abc import Callable

CLONE_NEWNS, MS_BIND, MS_REC, MS_PRIVATE, MNT_DETACH = 0x20000, 0x1000, 0x4000, 0x40000, 2


def enter_namespace(source: str, target: str) -> None:
    """Make target the only mount of a test that this process has."""
    libc = ctypes.CDLL(None, use_errno=True)
    if (
        libc.unshare(CLONE_NEWNS)
        or libc.mount(None, b"/", None, MS_REC | MS_PRIVATE, None)
        or libc.mount(source.encode(), target.encode(), None, MS_BIND, None)
    ):
        raise OSError(ctypes.get_errno(), "enter a mount namespace")
    with open("/proc/self/mountinfo") as table:
        for line in table.read().splitlines():  # all at once, for it changes
            place, device = line.split()[4], line.split(" - ")[1]
            if place not in ("/", target) and (device.startswith("fuse") or "/dev/loop" in device):
                libc.umount2(place.encode(), MNT_DETACH)


class Worker(threading.Thread):
    """Repeats a step, and ends the process if that fails."""

    def __init__(self, step: Callable[[int], None]) -> None:
        super().__init__(daemon=True)
        self.step, self.steps = step, 0
        self.start()

    def run(self) -> None:
        try:
            while True:
                self.step(self.steps)
                self.steps += 1
                time.sleep(0.001)
        except (OSError, AssertionError, sqlite3.Error) as error:
            print(self.step.__name__, repr(error), flush=True)
            os._exit(1)


def change_names(n: int) -> None:
    os.mkdir(f"d{n}")
    os.close(os.open(f"d{n}/a", os.O_CREAT | os.O_EXCL))
    os.rename(f"d{n}/a", f"d{n}/b")
    os.unlink(f"d{n}/b")
    os.rmdir(f"d{n}")


def shared_steps(mount: str, name: str) -> list[Callable[[int], None]]:
    """Return steps on files that the programs of all mounts use."""
    top = os.open(mount, os.O_DIRECTORY)
    counters = os.open("counters", os.O_CREAT | os.O_RDWR, dir_fd=top)
    os.posix_fallocate(counters, 0, 4096)
    counts, slot = memoryview(mmap.mmap(counters, 4096)).cast("I"), zlib.crc32(name.encode()) % 1024
    tail = os.open("shared.log", os.O_CREAT, dir_fd=top)
    unread = bytearray()
    lines: dict[str, int] = {}

    def count_in_mapping(n: int) -> None:
        fcntl.flock(counters, fcntl.LOCK_EX)
        assert counts[slot] == n, (counts[slot], n)
        counts[slot] += 1
        fcntl.flock(counters, fcntl.LOCK_UN)
        time.sleep(0.02)

    def follow_log(n: int) -> None:
        writer = os.open("shared.log", os.O_WRONLY | os.O_APPEND, dir_fd=top)
        os.write(writer, f"{name} {n}\n".encode())
        os.close(writer)
        *whole, unread[:] = (unread + os.read(tail, 1 << 20)).split(b"\n")
        for line in whole:
            author, _, number = line.decode().partition(" ")
            assert number == str(lines.get(author, 0)), (line, lines)
            lines[author] = int(number) + 1
        time.sleep(0.05)

    def replace_file(n: int) -> None:
        flags = os.O_CREAT | os.O_EXCL | os.O_WRONLY
        with open(os.open(f"{name}.new", flags, dir_fd=top), "w") as new:
            new.write(f"{name} {n}\n" * 1000)
        os.rename(f"{name}.new", "replaced", src_dir_fd=top, dst_dir_fd=top)
        with open(os.open("replaced", os.O_RDONLY, dir_fd=top)) as current:
            whole = current.readlines()
        assert len(whole) == 1000 and len(set(whole)) == 1, (len(whole), set(whole))
        time.sleep(0.1)

    return [count_in_mapping, follow_log, replace_file]


def main() -> None:
    mount, name, bind = sys.argv[1:]
    os.mkdir(f"{mount}/{name}")
    queue, turn = (os.open(f"{mount}/{lock}", os.O_CREAT) for lock in ("queue", "turn"))
    shared = sqlite3.connect(f"{mount}/shared.db", isolation_level=None, check_same_thread=False)

    def in_turn(*statements: str) -> list:
        """Run statements on the database of all programs. SQLite alone would let one starve."""
        fcntl.flock(queue, fcntl.LOCK_EX)
        fcntl.flock(turn, fcntl.LOCK_EX)
        fcntl.flock(queue, fcntl.LOCK_UN)
        rows = [shared.execute(statement).fetchall() for statement in statements]
        fcntl.flock(turn, fcntl.LOCK_UN)
        time.sleep(0.02)
        return rows[-1]

    in_turn(
        "pragma journal_mode=memory",  # the path will be gone from the namespace
        "pragma synchronous=off",
        f"create table {name} as select 0 as n",
    )
    steps = shared_steps(mount, name)
    enter_namespace(f"{mount}/{name}", bind)
    os.chdir(bind)
    named, unlinked, log = (
        os.open(path, os.O_CREAT | os.O_RDWR | flags)
        for path, flags in (("named", 0), ("unlinked", 0), ("log", os.O_APPEND))
    )
    os.unlink("unlinked")
    temporary = os.open(".", os.O_TMPFILE | os.O_RDWR)
    os.ftruncate(named, 8192)
    mapping = mmap.mmap(named, 8192)
    fcntl.flock(named, fcntl.LOCK_EX)
    own = sqlite3.connect("own.db", isolation_level=None)
    own.execute("pragma synchronous=off")
    own.execute("create table rounds(n)")
    own.execute("begin exclusive")

    def append(n: int) -> None:
        os.write(log, b"x")
        assert os.fstat(log).st_size == n + 1

    def count(n: int) -> None:
        assert in_turn(f"update {name} set n = n + 1", f"select n from {name}") == [(n + 1,)]

    workers = [Worker(step) for step in (change_names, append, count, *steps)]
    before = b""
    for n, _ in enumerate(sys.stdin):
        now = bytes([n + 1]) * 5000
        for fd in (unlinked, temporary):
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
            assert os.pread(fd, 9000, 0) == before
            assert os.fstat(fd).st_nlink == 0
            os.pwrite(fd, now, 0)
        mapping.flush()
        with open(f"{bind}/named", "rb") as file:
            assert file.read(len(before)) == before
        mapping[:5000] = before = now
        assert os.getcwd() == bind and "named" in os.listdir(".")
        own.execute("commit")
        assert own.execute("select count(*) from rounds").fetchall() == [(n,)]
        own.execute("begin exclusive")
        own.execute("insert into rounds values (?)", (n,))
        for worker in workers:
            goal = worker.steps + 2
            while worker.steps < goal:
                time.sleep(0.005)
        print("ok", flush=True)


main()
