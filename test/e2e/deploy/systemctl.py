#!/usr/bin/env python3
"""Stands for systemd where none runs: does what the installed unit files say, as far as the guide needs it."""
import os
import shlex
import signal
import socket
import subprocess
import sys
import time

UNITS = "/etc/systemd/system"
STATE = os.environ["MACHINE"]
PATH = os.environ["PATH"]


def read(unit):
    found = {}
    with open(os.path.join(UNITS, unit)) as lines:
        for line in lines:
            if "=" in line and not line.startswith("#"):
                name, value = line.rstrip("\n").split("=", 1)
                found.setdefault(name, []).append(value)
    return found


def words(line):
    return shlex.split(line.replace("%%", "%").replace("$$", "$"))


def environment(unit):
    env = {"PATH": PATH}
    for file in unit.get("EnvironmentFile", []):
        if file.startswith("-") and not os.path.exists(file[1:]):
            continue
        with open(file.removeprefix("-")) as lines:
            env.update(line.strip().split("=", 1) for line in lines if "=" in line)
    env.update(each.split("=", 1) for each in unit.get("Environment", []))
    return env


def start(name):
    unit = read(name)
    for directory in unit.get("StateDirectory", []):
        os.makedirs(os.path.join("/var/lib", directory), mode=0o700, exist_ok=True)
    env = environment(unit)
    if unit["Type"] == ["oneshot"]:
        for line in unit["ExecStart"] + unit.get("ExecStartPost", []):
            subprocess.run(words(line), env=env, check=True)
        return
    address = os.path.join(STATE, "notify")
    if os.path.exists(address):
        os.remove(address)
    notified = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    notified.bind(address)
    notified.settimeout(60)
    env["NOTIFY_SOCKET"] = address
    with open(os.path.join(STATE, "log"), "a") as log:
        child = subprocess.Popen(
            words(unit["ExecStart"][0]), env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    with open(os.path.join(STATE, name), "w") as file:
        file.write(str(child.pid))
    # `systemd-notify` waits until its message was taken: the barrier is a descriptor that is closed then.
    heard = b""
    while b"READY=1" not in heard or b"BARRIER=1" not in heard:
        message, descriptors, _, _ = socket.recv_fds(notified, 4096, 1)
        heard += message
        for descriptor in descriptors:
            os.close(descriptor)


def stop(name):
    with open(os.path.join(STATE, name)) as file:
        pid = int(file.read())
    os.kill(pid, signal.SIGTERM)
    # It is not this process's child. Without an owner, the first process of the machine collects it.
    while os.path.exists(f"/proc/{pid}") and " Z " not in open(f"/proc/{pid}/stat").read():
        time.sleep(0.02)


verb, *names = [word for word in sys.argv[1:] if not word.startswith("--")]
for each in names:
    if each.endswith(".timer"):
        read(each)
        continue
    service = each if each.endswith(".service") else f"{each}.service"
    if verb in ("stop", "restart", "disable"):
        stop(service)
    if verb in ("start", "restart", "enable"):
        start(service)
