"""Makes a TUN device that hands each packet back to the kernel after a delay. Not every kernel has netem.

Usage: delay_line.py DEVICE SECONDS. It prints an empty line when the device exists, and ends when its input is closed.
"""

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque
from contextlib import suppress

# From linux/if_tun.h.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x0001, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x01, 0x02
PACKET_BYTES_MAX = 66_000


def main() -> None:
    name, delay_seconds = sys.argv[1], float(sys.argv[2])
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
    # With these offloads, up to 64 KB of a TCP stream pass as one packet.
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    # Otherwise the delay grows whenever the servers keep all cores busy. Only root may do this.
    with suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    print(flush=True)
    # TCP's windows bound this queue.
    held: deque[tuple[float, bytes]] = deque()
    while True:
        timeout = max(0, held[0][0] - time.monotonic()) if held else None
        readable = select.select([device, sys.stdin], [], [], timeout)[0]
        if sys.stdin in readable:
            return
        if readable:
            held.append((time.monotonic() + delay_seconds, os.read(device, PACKET_BYTES_MAX)))
        while held and held[0][0] <= time.monotonic():
            os.write(device, held.popleft()[1])


if __name__ == "__main__":
    main()
