"""Hosts with IPv4 and IPv6 on a switch, built from Linux namespaces."""

import os
import subprocess
import sys
from dataclasses import dataclass

ISOLATED = "CHITCHAT_SOAK_ISOLATED"
MAIN_SWITCH = "switch0"
# Has no link to the main one.
OTHER_SWITCH = "switch1"


def ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True)


def enter() -> None:
    """Starts this program again in new namespaces, so that all hosts and agents end with it."""
    if ISOLATED not in os.environ:
        os.environ[ISOLATED] = "1"
        flags = ["--user", "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"]
        os.execvp("unshare", ["unshare", *flags, sys.executable, *sys.orig_argv[1:]])
    # `ip netns` keeps its names there.
    subprocess.run(["mount", "-t", "tmpfs", "soak", "/run"], check=True)
    for switch in (MAIN_SWITCH, OTHER_SWITCH):
        ip(f"link add {switch} up type bridge mcast_snooping 0")


@dataclass(frozen=True)
class Host:
    number: int

    @property
    def name(self) -> str:
        return f"host{self.number}"

    @property
    def ipv4(self) -> str:
        return f"10.77.0.{self.number}"

    def create(self) -> None:
        ip(f"netns add {self.name}")
        ip(f"link add {self.name} up type veth peer name eth0 netns {self.name}")
        ip(f"-n {self.name} address add {self.ipv4}/24 dev eth0")
        ip(f"-n {self.name} address add fd77::{self.number}/64 dev eth0 nodad")
        ip(f"-n {self.name} link set lo up")
        ip(f"-n {self.name} link set eth0 up")
        self.plug_into(MAIN_SWITCH)

    def plug_into(self, switch: str) -> None:
        ip(f"link set {self.name} master {switch}")

    def block_udp(self, action: str) -> None:
        """Lets the host's firewall `drop` or `reject` the datagrams that arrive."""
        self.nft("add table inet soak")
        self.nft("add chain inet soak input { type filter hook input priority 0; }")
        self.nft(f"add rule inet soak input meta l4proto udp {action}")

    def unblock_udp(self) -> None:
        self.nft("delete table inet soak")

    def nft(self, command: str) -> None:
        ip(f"netns exec {self.name} nft {command}")
