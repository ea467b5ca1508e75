"""A slow link between two sites: relays Ethernet frames between the TAP devices wan-a and wan-b.

While the file "firewall" exists, site A can only answer connections that site B has opened.
"""

import collections
import contextlib
import fcntl
import os
import select
import struct
import time

ONE_WAY_DELAY_S = 0.04
ETHER_TYPE_IPV4 = b"\x08\x00"

# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TAP = 0x0002
IFF_NO_PI = 0x1000

Delivery = collections.namedtuple("Delivery", "due device frame")


def create_tap(name):
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", name, IFF_TAP | IFF_NO_PI))
    return device


class Firewall:
    def __init__(self):
        # The connections that site B has opened, as (endpoint at A, endpoint at B).
        self.connections = set()

    def admits(self, frame, is_from_a):
        if frame[12:14] != ETHER_TYPE_IPV4:
            return True

        # An endpoint is an address and a port. The offsets assume an IP header without options.
        sender = frame[26:30] + frame[34:36]
        receiver = frame[30:34] + frame[36:38]
        if is_from_a:
            return (sender, receiver) in self.connections or not os.path.exists("firewall")

        self.connections.add((receiver, sender))
        return True


site_a = create_tap(b"wan-a")
site_b = create_tap(b"wan-b")
other_end = {site_a: site_b, site_b: site_a}
firewall = Firewall()
in_flight = collections.deque()
print("ready", flush=True)

while True:
    timeout = max(0, in_flight[0].due - time.monotonic()) if in_flight else None
    readable, _, _ = select.select([site_a, site_b], [], [], timeout)
    for device in readable:
        frame = os.read(device, 65536)
        if firewall.admits(frame, is_from_a=device == site_a):
            in_flight.append(Delivery(time.monotonic() + ONE_WAY_DELAY_S, other_end[device], frame))

    while in_flight and in_flight[0].due <= time.monotonic():
        delivery = in_flight.popleft()
        # The write fails while the link is cut, which drops the frame.
        with contextlib.suppress(OSError):
            os.write(delivery.device, delivery.frame)
