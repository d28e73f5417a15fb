"""Verifies the units in conf/systemd, and runs their commands, with a notification socket like systemd's."""

import configparser
import os
import re
import shlex
import socket
import subprocess
from string import Template

from checking import CONF, PASSWORD, ROOT, WAIT_SECONDS_MAX, client, ok, run
from containers import Container, Network

USER = "999:999"


def verified(network: Network, name: str) -> configparser.ConfigParser:
    text = (CONF / "systemd" / name).read_text()
    # systemd-analyze wants the program to exist.
    copy = network.directory / name
    copy.write_text(text.replace("ExecStart=kvorum", f"ExecStart={network.kvorum}"))
    run("systemd-analyze", "verify", "--recursive-errors=no", copy)
    ok(f"systemd: systemd-analyze accepts {name}")
    unit = configparser.ConfigParser(interpolation=None)
    unit.read_string(text)
    return unit


def check_backups(network: Network, node: Container) -> None:
    service = verified(network, "kvorum-backup.service")["Service"]
    verified(network, "kvorum-backup.timer")
    variables = dict(word.split("=") for word in service["Environment"].split())
    variables |= {"NODE": f"{node.address}:6379", "KEEP": "1"}
    command = Template(service["ExecStart"]).substitute(variables).split()
    backups = network.volume("backups", USER, int(service["StateDirectoryMode"], 8))
    mounts = {f"/var/lib/{service['StateDirectory']}": backups}

    def back_up(password: str) -> int:
        job = Container(network, "backup", command, {"KVORUM_REQUIREPASS": password}, USER, mounts)
        return job.process.wait(WAIT_SECONDS_MAX)

    assert back_up(PASSWORD) == 0
    old = next(backups.iterdir()).rename(backups / "kvorum-20010101T000000Z.rdb")
    assert back_up("wrong") == 1 and list(backups.iterdir()) == [old]
    assert back_up(PASSWORD) == 0
    (new,) = backups.iterdir()
    assert new != old and b"starts" in new.read_bytes()
    ok("systemd: a good backup replaces the oldest, and a failed one deletes nothing")


def settings_of_manual(first_key: str) -> str:
    manual = (ROOT / "docs/operate/deployment.md").read_text()
    (settings,) = re.findall(f"```toml\n({first_key} = .*?)```", manual, re.DOTALL)
    return str(settings)


def check_proxy(network: Network, node: Container, supervisor: socket.socket) -> None:
    service = verified(network, "kvorum-proxy.service")["Service"]
    settings = network.volume("proxy-settings", USER)
    text = re.sub(r"\[.*\]", f'["{node.address}:6379"]', settings_of_manual("join"))
    (settings / "password").write_text(PASSWORD + "\n")
    (settings / "proxy.toml").write_text(text + 'bind = "0.0.0.0"\n')
    mounts = {"/etc/kvorum": settings, "/run/notify": network.directory / "notify"}
    command = shlex.split(service["ExecStart"])
    proxy = Container(network, "proxy", command, {"NOTIFY_SOCKET": "/run/notify"}, USER, mounts)
    assert service["Type"] == "notify" and b"READY=1" in supervisor.recv(4096)
    assert client(proxy.address, 6379).get("starts") == "2"
    proxy.stop()
    ok("systemd: a proxy with the manual's settings serves once it has reported its start")


def check_hidden_units(network: Network) -> None:
    units, ours = network.volume("units", USER), {unit.name for unit in (CONF / "systemd").iterdir()}
    for name in [*ours, "kvorum-exporter.service", "kvorum.service.bak"]:
        (units / name).touch()
    mounts = {"/etc/systemd/system": units, "/etc/kvorum": network.volume("no-settings", USER)}
    mounts["/postinst"] = CONF / "package/debian/postinst"
    script = Container(network, "postinst", ["sh", "/postinst", "configure", "0.4.0-1"], {}, USER, mounts)
    assert script.process.wait(WAIT_SECONDS_MAX) == 0
    assert set(re.findall(r"([^/]+) hides", (network.directory / "postinst.log").read_text())) == ours
    ok("systemd: the package warns of the units that hide its own, and of no others")


def check_wait_for_clock(network: Network) -> None:
    node = verified(network, "kvorum.service")["Unit"]
    assert all("kvorum-clock.service" in node[key].split() for key in ("Wants", "After"))
    command = verified(network, "kvorum-clock.service")["Service"]["ExecStart"]
    assert command.startswith("-timeout 60 ")
    programs = network.directory / "clock"
    programs.mkdir()
    answers = programs / "answers"
    # Each call gives the first line of the file as its answer, and removes that line.
    (programs / "timedatectl").write_text(f"#!/bin/sh\nhead -n 1 {answers} | tr , '\\n'\nsed -i 1d {answers}\n")
    (programs / "timedatectl").chmod(0o755)

    def wait(seconds: int, *states: str) -> tuple[int, list[str]]:
        answers.write_text("".join(f"{state}\n" for state in states))
        words = shlex.split(command[1:].replace("60", str(seconds)))
        status = subprocess.run(words, env={"PATH": f"{programs}:{os.environ['PATH']}"}, check=False).returncode
        return status, answers.read_text().split()

    unset = "CanNTP=yes,NTP=yes,NTPSynchronized=no"
    assert wait(60, unset, unset, "NTP=yes,NTPSynchronized=yes", "unread") == (0, ["unread"])
    assert wait(60, "CanNTP=no,NTP=no,NTPSynchronized=no", "unread") == (0, ["unread"])
    assert wait(2, *[unset] * 9)[0] == 124
    ok("systemd: a node waits for NTP, but not without an NTP service, and not for ever")


def check(network):
    check_hidden_units(network)
    check_wait_for_clock(network)
    service = verified(network, "kvorum.service")["Service"]
    command = shlex.split(service["ExecStart"])

    settings, path = network.volume("settings", USER), network.directory / "notify"
    alone = re.sub("(bind|initial-cluster) = .*", "", settings_of_manual("bind"))
    (settings / "password").write_text(PASSWORD + "\n")
    (settings / "kvorum.toml").write_text(alone + 'bind = "0.0.0.0"\nannounce-host = "machine"\n')
    supervisor = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    supervisor.bind(str(path))
    supervisor.settimeout(WAIT_SECONDS_MAX)
    path.chmod(0o666)
    state = network.volume("state", USER, int(service["StateDirectoryMode"], 8))
    mounts = {service["ReadWritePaths"]: settings, f"/var/lib/{service['StateDirectory']}": state, "/run/notify": path}

    def start():
        return Container(network, "machine", command, {"NOTIFY_SOCKET": "/run/notify"}, USER, mounts)

    for starts in (1, 2):
        node = start()
        assert service["Type"] == "notify" and b"READY=1" in supervisor.recv(4096)
        assert client(node.address, 6379).incr("starts") == starts
        assert client(node.address, 6379).info()["redis_mode"] == "standalone"
        if starts == 2:
            check_proxy(network, node, supervisor)
            check_backups(network, node)
        node.stop()
    ok("systemd: the node serves once it has reported its start, stops on SIGTERM and keeps its data")

    (settings / "kvorum.toml").write_text("no-such-setting = 1\n")
    assert start().process.wait(WAIT_SECONDS_MAX) == int(service["RestartPreventExitStatus"])
    ok("systemd: wrong settings end the node with the status that prevents a restart")
