"""The file systems of the cases. Only a file system on an image that this module has created is ever filled or shut down."""
from __future__ import annotations

import errno
import fcntl
import os
import shutil
import struct
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from processes import Failure

IMAGE_BYTES = 320 << 20  # XFS needs 300 MiB.
BLOCK_BYTES = 4096
# ext4, XFS and btrfs share this ioctl. With the flag, they write neither data nor their journal.
SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2


class Unavailable(Exception):
    """The reason why this machine cannot run a case."""


class Disk:
    """A new image with a file system. overlayfs and FUSE lie on top of an ext4."""

    def __init__(self, kind: str, directory: Path) -> None:
        self.kind, self.image, self.base = kind, directory / "image", directory / "base"
        self.is_stacked = kind in ("overlayfs", "fuse")
        self.base_kind = "ext4" if self.is_stacked else kind
        self.root = directory / "top" if self.is_stacked else self.base
        self.ballast = self.base / "ballast"
        with self.image.open("xb") as image:
            image.truncate(IMAGE_BYTES)
        # For so small an image, mkfs.ext4 would choose blocks of 1 KiB.
        set_up(f"mkfs.{self.base_kind}", "-q", *(["-b", str(BLOCK_BYTES)] if self.base_kind == "ext4" else []), self.image)
        self.was_mounted = False

    @contextmanager
    def mounted(self) -> Iterator[None]:
        with ExitStack() as stack:
            try:
                stack.enter_context(mount(self.base, "mount", "-t", self.base_kind, "-o", "loop", self.image))
            except Unavailable as reason:
                raise (Failure(reason) if self.was_mounted else reason) from None
            self.was_mounted = True
            if self.is_stacked:
                lower, upper, work = layers = [self.base / it for it in ("lower", "upper", "work")]
                for layer in layers:
                    layer.mkdir(exist_ok=True)
                self.sync()
                overlay = ["mount", "-t", "overlay", "-o", f"lowerdir={lower},upperdir={upper},workdir={work}", "overlay"]
                stack.enter_context(mount(self.root, *(overlay if self.kind == "overlayfs" else ["bindfs", str(upper)])))
            yield
        # bindfs ends a moment after its unmount. Until then it can keep the image in use, together with the unwritten pages.
        retry(f"{self.image} is still attached", lambda: not set_up("losetup", "--associated", self.image))

    def cut_power(self) -> None:
        """Makes all further writes fail. The unmount then drops everything that has not reached the image."""
        with self.own_base() as descriptor:
            try:
                fcntl.ioctl(descriptor, SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
            except OSError as error:
                raise Unavailable(f"this kernel cannot shut down {self.base_kind}: {error}") from None

    def sync(self) -> None:
        subprocess.run(["sync", "--file-system", self.base], check=True)

    def fill(self) -> None:
        """Syncs, and takes all free space. A sync can release space that was only reserved, so this repeats until nothing fits."""
        with self.own_base(), self.ballast.open("ab", buffering=0) as ballast:
            while True:
                self.sync()
                before = self.ballast.stat().st_size
                # Allocating is quicker than writing, but may leave some blocks.
                for step in (16 << 20, 1 << 20):
                    until_full(lambda: os.posix_fallocate(ballast.fileno(), self.ballast.stat().st_size, step))
                for step in (16 * BLOCK_BYTES, BLOCK_BYTES):
                    until_full(lambda: ballast.write(bytes(step)))
                if self.ballast.stat().st_size == before:
                    return

    @contextmanager
    def own_base(self) -> Iterator[int]:
        """A descriptor of the mount point. Raises `Failure` unless our image is mounted there."""
        descriptor = os.open(self.base, os.O_RDONLY | os.O_DIRECTORY)
        try:
            # btrfs does not report its device in st_dev, so this goes by the id of the mount.
            mount_id = Path(f"/proc/self/fdinfo/{descriptor}").read_text().split("mnt_id:")[1].split()[0]
            line = next(it for it in Path("/proc/self/mountinfo").read_text().splitlines() if it.split()[0] == mount_id)
            device = Path(line.partition(" - ")[2].split()[1]).name
            backing_file = Path("/sys/block", device, "loop/backing_file")
            if not (backing_file.exists() and self.image.samefile(backing_file.read_text().rstrip("\n"))):
                raise Failure(f"{self.base} is on {device}, and not on the image of this case")
            yield descriptor
        finally:
            os.close(descriptor)


@contextmanager
def tmpfs(path: Path, size_mib: int) -> Iterator[None]:
    with mount(path, "mount", "-t", "tmpfs", "-o", f"size={size_mib}m", "tmpfs"):
        yield


def used_percent(path: Path) -> int:
    usage = shutil.disk_usage(path)
    return 100 * usage.used // usage.total


@contextmanager
def mount(path: Path, *command: str | Path) -> Iterator[None]:
    path.mkdir(exist_ok=True)
    set_up(*command, path)
    try:
        yield
    finally:
        retry(f"{path} cannot be unmounted", lambda: subprocess.run(["umount", path], capture_output=True).returncode == 0)


def set_up(*command: str | Path) -> str:
    if not shutil.which(command[0]):
        raise Unavailable(f"{command[0]} is not installed")
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode:
        raise Unavailable(f"{command[0]} ended with code {done.returncode}: {done.stderr}")
    return done.stdout


def retry(complaint: str, succeeds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 20
    while not succeeds():
        if time.monotonic() > deadline:
            raise Failure(complaint)
        time.sleep(0.1)


def until_full(grow: Callable[[], object]) -> None:
    try:
        while True:
            grow()
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
