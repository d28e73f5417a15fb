"""Verifies conf/systemd/kvorum.service, and runs its command with a notification socket like systemd's."""

import configparser
import shlex
import socket

from checking import CONF, PASSWORD, WAIT_SECONDS_MAX, client, ok, run
from containers import Container

USER = "999:999"


def check(network):
    text = (CONF / "systemd/kvorum.service").read_text()
    unit = configparser.ConfigParser(interpolation=None)
    unit.read_string(text)
    service = unit["Service"]
    command = shlex.split(service["ExecStart"])

    # systemd-analyze wants the program to exist.
    copy = network.directory / "kvorum.service"
    copy.write_text(text.replace(command[0], str(network.kvorum)))
    run("systemd-analyze", "verify", "--recursive-errors=no", copy)
    ok("systemd: systemd-analyze accepts the unit")

    settings, path = network.volume("settings", USER), network.directory / "notify"
    (settings / "kvorum.toml").write_text(f'bind = "0.0.0.0"\nrequirepass = "{PASSWORD}"\n')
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
        node.stop()
    ok("systemd: the node serves once it has reported its start, stops on SIGTERM and keeps its data")

    (settings / "kvorum.toml").write_text("no-such-setting = 1\n")
    assert start().process.wait(WAIT_SECONDS_MAX) == int(service["RestartPreventExitStatus"])
    ok("systemd: wrong settings end the node with the status that prevents a restart")
