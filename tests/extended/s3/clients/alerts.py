"""A chat hears of a killed storage node, of its return, and of a cluster without a leader."""

import json

from receiver import Receiver
from steps import run, wait_until

chat, phone = Receiver(), Receiver()
run("dfs-cli settings set heartbeat_interval_ms=300ms suspect_after_ms=1s dead_after_ms=3s")
run(f"dfs-cli notify add chat {chat.url} --allow-http --alerts slack")
run(f"dfs-cli notify add phone {phone.url} --allow-http --alerts text")


def heard(text):
    return sum(text in json.loads(body)["text"] for body in chat.bodies())


run("dfs-cli cluster kill storage-1")
wait_until(lambda: heard("warning: storage-1 is"))

# The next leader reports the loss of this one, and the end of the problem that this one has reported.
nodes = json.loads(run("dfs-cli nodes --json"))["metadata"]
leader, first, second = (node["name"] for node in sorted(nodes, key=lambda node: not node["leader"]))
run(f"dfs-cli cluster kill {leader}")
wait_until(lambda: heard(f"not replicating or not voting: {leader}"))
run("dfs-cli cluster restart storage-1")
wait_until(lambda: heard("resolved: storage_nodes_degraded storage-1"))

run(f"dfs-cli cluster kill {first}")
wait_until(lambda: heard(f"{second} finds no leader"))
run(f"dfs-cli cluster restart {first}")
wait_until(lambda: heard(f"{second} has a leader again"))

# A busy machine causes true alerts of its own, so only the simulator counts the messages.
wait_until(lambda: any(body.startswith("dfs cluster") and "finds no leader" in body for body in phone.bodies()))
