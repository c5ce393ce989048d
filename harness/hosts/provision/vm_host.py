"""Creates a lab host as a qemu virtual machine that boots an image. Standard library only.

Its first disk is a copy-on-write layer over the image. Its second disk is a tar archive of the host's own files. The
image's init script (`images`) unpacks that archive, sets up the network, and becomes sshd.
"""

from __future__ import annotations

import io
import os
import socket
import subprocess
import tarfile
import time

from onethrone.harness.hosts.provision import linux

READY_DEADLINE_S = 600.0
"""Seconds until every sshd has to answer. Without KVM a boot takes seconds of a core, which may be busy."""
KVM_OUTPUT_S = 10.0
"""If a kernel has printed nothing after this many seconds, we assume that KVM does not work here."""
MEMORY_MB = 512
KERNEL = (
    "root=/dev/nvme0n1 rootwait rw devtmpfs.mount=1 console=ttyS0 net.ifnames=0 panic=1"
    " quiet loglevel=4 init=/sbin/onethrone-init mitigations=off cryptomgr.notests no_timer_check norandmaps"
)
"""With `norandmaps` a program has the same addresses at each start, so qemu translates its code only once.

Do not raise `nvme_core.io_timeout` from its 30 s. We have seen a read from qemu's NVMe disk never complete during a
boot, and only that timeout makes the kernel look for the lost completion, or retry.
"""
EMULATED = ("-accel", "tcg,tb-size=256", "-cpu", "Nehalem")
"""The oldest processor with x86-64-v2, which some programs need. Newer instructions are slow to emulate."""


def prepare(directory: str, image: str) -> None:
    """Locks the image against removal, and mounts /proc for the lab's PID namespace."""
    linux.lock_image(image)
    linux.mount("proc", "/proc", "proc", linux.MS_NOSUID | linux.MS_NODEV | linux.MS_NOEXEC)


def make(directory: str, number: int, network: str, report: socket.socket, image: str) -> None:
    """Boots host `n<number>` on the lab's network, and reports it as ready once its sshd answers. Raises OSError."""
    name, host_dir = f"n{number}", os.path.join(directory, "hosts", f"n{number}")
    _pack(host_dir, f"HOST={name}\nADDRESS={network}.{number}/24\n")
    layer = [
        "qemu-img",
        "create",
        "-q",
        "-f",
        "qcow2",
        "-F",
        "raw",
        "-b",
        f"{image}/disk.img",
        f"{host_dir}/disk.qcow2",
    ]
    subprocess.run(layer, check=True, timeout=60)
    linux.ip(
        [
            f"addr replace {network}.254/24 dev br0",
            f"tuntap add dev {name} mode tap",
            f"link set {name} master br0 up",
        ]
    )
    pid = _boot(name, host_dir, number, image)
    until = time.monotonic() + READY_DEADLINE_S
    while not _sshd_answers(f"{network}.{number}"):
        if time.monotonic() > until or not os.path.exists(f"/proc/{pid}"):
            raise OSError(f"the virtual machine did not boot: {_log_tail(host_dir)}")
        time.sleep(0.1)
    linux.report_ready(report, name, pid)


def _pack(host_dir: str, facts: str) -> None:
    """Writes own.tar, the second disk, with the host's SSH files, its /etc/hosts, and `facts` as /etc/onethrone."""
    with tarfile.open(f"{host_dir}/own.tar", "w") as archive:
        for here, there in (("ssh", "etc/ssh"), ("etc/hosts", "etc/hosts")):
            archive.add(f"{host_dir}/{here}", there, filter=_owned_by_root)
        member = tarfile.TarInfo("etc/onethrone")
        member.size = len(facts)
        archive.addfile(member, io.BytesIO(facts.encode()))


def _owned_by_root(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Makes root the owner of a tar member, and returns the member."""
    member.uid = member.gid = 0
    member.uname = member.gname = "root"
    return member


def _boot(name: str, host_dir: str, number: int, image: str) -> int:
    """Starts qemu for a host, and returns its PID. Tries KVM first, and falls back to software emulation."""
    initrd = ("-initrd", f"{image}/initrd.img") if os.path.exists(f"{image}/initrd.img") else ()
    command = [
        *f"qemu-system-x86_64 -name {name} -machine q35 -m {MEMORY_MB} -nodefaults -display none".split(),
        *("-kernel", f"{image}/vmlinuz", "-append", KERNEL),
        *initrd,
        *("-drive", f"file={host_dir}/disk.qcow2,if=none,id=root", "-device", "nvme,drive=root,serial=root"),
        *("-drive", f"file={host_dir}/own.tar,if=virtio,format=raw,readonly=on"),
        *("-netdev", f"tap,id=net,ifname={name},script=no,downscript=no"),
        *(
            "-device",
            f"virtio-net-pci,netdev=net,romfile=,mac=02:00:0a:2a:00:{number:02x}",
            "-device",
            "virtio-rng-pci",
        ),
        *("-serial", f"file:{host_dir}/console.log", "-qmp", f"unix:{host_dir}/qmp,server=on,wait=off"),
    ]
    with open(f"{host_dir}/qemu.log", "ab") as log:
        if os.access("/dev/kvm", os.R_OK | os.W_OK):
            process = subprocess.Popen([*command, "-accel", "kvm", "-cpu", "host"], stdout=log, stderr=log)
            until = time.monotonic() + KVM_OUTPUT_S
            while time.monotonic() < until and process.poll() is None:
                if os.path.exists(f"{host_dir}/console.log") and os.path.getsize(f"{host_dir}/console.log"):
                    return process.pid
                time.sleep(0.05)
            process.kill()
            process.wait()
        return subprocess.Popen([*command, *EMULATED], stdout=log, stderr=log).pid


def _sshd_answers(address: str) -> bool:
    """Returns True if port 22 at this address sends an SSH banner."""
    try:
        with socket.create_connection((address, 22), timeout=5) as connection:
            return connection.recv(4) == b"SSH-"
    except OSError:
        return False


def _log_tail(host_dir: str) -> str:
    """Returns the ends of the qemu and console logs as one line, for an error message."""
    output = ""
    for name in ("qemu.log", "console.log"):
        if os.path.exists(f"{host_dir}/{name}"):
            with open(f"{host_dir}/{name}", errors="replace") as file:
                output += file.read()[-300:]
    return " ".join(output.split()) or "no output"
